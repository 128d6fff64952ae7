"""Keeps a pickled state as an object between the records that its key has in one batch."""

import itertools
from collections.abc import Callable
from typing import Any

from millpond import _codec
from millpond.errors import _Held

# Maximum number of objects of one operator. Further states are pickled for each record.
_LIMIT = 1000
_LEVELS = 3


def _has_pickle(state: Any, levels: int = _LEVELS) -> bool:
    if type(state) in _codec.PICKLED:
        return True
    fields = (getattr(state, name, None) for name in _codec.fields_of(type(state)) or ())
    parts = state.values() if isinstance(state, dict) else state if isinstance(state, tuple | list) else fields
    return levels > 1 and any(_has_pickle(part, levels - 1) for part in parts)


def holding(call: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a result of `with_state`. The engine has a number in place of the state, until the last record of the key."""
    objects: dict[int, Any] = {}
    numbers = itertools.count()

    def run(key: Any, value: Any, state: Any, occasion: list[Any]) -> Any:
        held = [objects.pop(state.number)] if type(state) is _Held else []
        result, changed, timers = call(key, value, held[0] if held else state, occasion)
        changed = changed or held
        if occasion[-1] and changed and changed[0] is not None and len(objects) < _LIMIT and (held or _has_pickle(changed[0])):
            objects[number := next(numbers)] = changed[0]
            changed = [_Held(number)]
        return result, changed, timers

    return run
