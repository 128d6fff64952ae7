"""Keeps a pickled state as an object between the records that its key has in one batch."""

import itertools
from collections.abc import Callable
from typing import Any

from millpond import _codec
from millpond.errors import _Held

# Maximum number of objects of one operator. Further states are pickled for each record.
_LIMIT = 1000
_LEVELS = 3
# Where the state is after a call, as in coming.rs. An object is lost if it may have changed without `update`.
_STORED, _HELD, _LOST = range(3)


def _has_pickle(state: Any, levels: int = _LEVELS) -> bool:
    if type(state) in _codec.PICKLED:
        return True
    fields = (getattr(state, name, None) for name in _codec.fields_of(type(state)) or ())
    parts = state.values() if isinstance(state, dict) else state if isinstance(state, tuple | list) else fields
    return levels > 1 and any(_has_pickle(part, levels - 1) for part in parts)


def holding(call: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a result of `with_state`. The engine has a number in place of the state, until the last record of the key."""
    objects: dict[int, Any] = {}
    numbers, always_updates = itertools.count(), True

    def run(key: Any, value: Any, state: Any, occasion: list[Any]) -> Any:
        nonlocal always_updates
        was_held = type(state) is _Held
        result, changed, timers = call(key, value, objects.pop(state.number) if was_held else state, occasion)
        if was_held and not changed:
            always_updates = False
            return result, changed, timers, _LOST
        can_hold = always_updates and occasion[-1] and changed and changed[0] is not None and len(objects) < _LIMIT
        if can_hold and (was_held or _has_pickle(changed[0])):
            objects[number := next(numbers)] = changed[0]
            return result, [_Held(number)], timers, _HELD
        return result, changed, timers, _STORED

    return run
