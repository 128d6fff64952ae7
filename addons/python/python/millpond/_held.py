"""Keeps a pickled state as an object between the records that its key has in one batch."""

import itertools
from collections.abc import Callable
from datetime import date, time, timedelta
from enum import Enum
from numbers import Number
from typing import Any
from uuid import UUID

from millpond import _codec
from millpond._functions import State
from millpond.errors import _Held

# Maximum number of objects of one operator. Further states are pickled for each record.
_LIMIT = 1000
_LEVELS = 3
_IMMUTABLE = (type(None), Number, str, bytes, date, time, timedelta, UUID, Enum, frozenset)
# Where the state is after a call, as in coming.rs. An object is lost if it may have changed without `update`.
_STORED, _HELD, _LOST = range(3)


def _mutable_parts(state: Any, levels: int = _LEVELS) -> list[Any]:
    """Returns the objects in a state that can change. A new object stands for those that are nested too deeply."""
    if type(state) in _codec.PICKLED:
        return [state]
    if isinstance(state, _IMMUTABLE):
        return []
    if levels == 0:
        return [object()]
    fields = (getattr(state, name, None) for name in _codec.fields_of(type(state)) or ())
    parts = state.values() if isinstance(state, dict) else state if isinstance(state, tuple | list) else fields
    own = [] if isinstance(state, tuple) or levels == _LEVELS else [state]
    return own + [inner for part in parts for inner in _mutable_parts(part, levels - 1)]


def _is_private(state: Any, decoded: list[Any]) -> bool:
    """Returns whether a state has only parts that were decoded for it, each once. Others may be shared, and need a copy."""
    parts = _mutable_parts(state)
    return len({*map(id, parts)} & {*map(id, decoded)}) == len(parts) and any(type(part) in _codec.PICKLED for part in parts)


def holding(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps the function of `map_with_state`. The engine has a number in place of the state, until the last record of the key."""
    objects: dict[int, Any] = {}
    numbers, always_updates = itertools.count(), True

    def run(key: Any, value: Any, state: State[Any], has_more: bool) -> tuple[Any, int]:
        nonlocal always_updates
        if was_held := type(held := state.get()) is _Held:
            state._state = objects.pop(held.number)
        decoded = _mutable_parts(state.get()) if always_updates and has_more else []
        result = function(key, value, state)
        if was_held and not state._changed:
            always_updates = False
            return result, _LOST
        if decoded and state._changed and len(objects) < _LIMIT and _is_private(state.get(), decoded):
            objects[number := next(numbers)] = state.get()
            state.update(_Held(number))
            return result, _HELD
        return result, _STORED

    return run
