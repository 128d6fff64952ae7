"""Takes objects apart that the native module does not know, and puts them together again.

Such an object becomes a record: the name of its class, the names of its fields, and their values. Reading one imports nothing, and
calls only classes that are made for data or were registered.
"""

import dataclasses
import enum
import operator
import pickle
import sys
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

T = TypeVar("T")
Encoder = tuple[str | None, Callable[[Any], Any]]
Decoder = Callable[..., Any]


def _datetime_text(value: datetime) -> str:
    zone = f"[{value.tzinfo.key}]" if isinstance(value.tzinfo, ZoneInfo) else ""
    return value.isoformat() + zone


def _datetime_of(text: str) -> datetime:
    moment, _, zone = text.partition("[")
    value = datetime.fromisoformat(moment)
    return value.astimezone(ZoneInfo(zone[:-1])) if zone else value


def _array_parts(array: Any) -> tuple[str, tuple[int, ...], bytes]:
    if array.dtype.hasobject or array.dtype.names:
        raise TypeError("a NumPy array of objects or records cannot be encoded. Call tolist()")
    array = array.astype(array.dtype.newbyteorder("<"), copy=False)
    return array.dtype.str, array.shape, array.tobytes()


def _array_of(dtype: str, shape: tuple[int, ...], data: bytes) -> Any:
    import numpy

    return numpy.frombuffer(data, dtype).reshape(shape).copy()


# Types that one plain value stands for. The native module knows the names `int` and `datetime`.
_VALUES: list[tuple[type, str, Callable[[Any], Any], Decoder]] = [
    (int, "int", str, int),
    (datetime, "datetime", _datetime_text, _datetime_of),
    (date, "date", date.isoformat, date.fromisoformat),
    (time, "time", time.isoformat, time.fromisoformat),
    (timedelta, "timedelta", lambda span: span // timedelta(microseconds=1), lambda micros: timedelta(microseconds=micros)),
    (Decimal, "decimal", str, Decimal),
    (UUID, "uuid", str, UUID),
    (frozenset, "frozenset", set, frozenset),
    (bytearray, "bytearray", bytes, bytearray),
]
_ARRAY = "ndarray\0dtype\0shape\0data"
# Subclasses of these come back as the plain type: a Counter as a dict.
_PLAIN: list[tuple[type, Callable[[Any], Any]]] = [
    (str, lambda text: str.__str__(text)),
    (int, int.__int__),
    (float, float.__float__),
    (bytes, bytes),
    (tuple, tuple),
    (list, list),
    (set, set),
    (dict, dict),
]

# By module and name. A notebook that defines a class again replaces it here.
_classes: dict[str, type] = {}
_registered: dict[str, Decoder] = {}


def name_of(cls: type) -> str:
    # Multiprocessing gives the main module another name.
    return f"{cls.__module__.replace('__mp_main__', '__main__')}:{cls.__qualname__}"


def fields_of(cls: type) -> tuple[str, ...] | None:
    """Returns the fields of a dataclass, a NamedTuple, or a class of pydantic or msgspec."""
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return tuple(cls._fields)
    if hasattr(cls, "model_construct") and hasattr(cls, "model_fields"):
        return tuple(cls.model_fields)
    return getattr(cls, "__struct_fields__", None)


def names_of(cls: type) -> str:
    """Returns the names of the records of a class, and remembers the class for reading them."""
    name = name_of(cls)
    if _classes.get(name) is not cls:
        _classes[name] = cls
        _forget_decoders()
    return "\0".join([name, *(fields_of(cls) or ())])


def _alone(part: Callable[[Any], Any]) -> Callable[[Any], tuple[Any]]:
    return lambda value: (part(value),)


class _Encoders(dict[type, Encoder]):
    def __missing__(self, cls: type) -> Encoder:
        self[cls] = self._find(cls)
        return self[cls]

    @staticmethod
    def _find(cls: type) -> Encoder:
        fields = fields_of(cls)
        if issubclass(cls, enum.Enum):
            # A combination of flags has no name.
            return names_of(cls), _alone(operator.attrgetter("value" if issubclass(cls, enum.Flag) else "name"))
        if fields is not None:
            if len(fields) > 1:
                return names_of(cls), operator.attrgetter(*fields)
            return names_of(cls), _alone(operator.attrgetter(*fields) if fields else lambda _: None)
        if cls.__module__ == "numpy":
            return (_ARRAY, _array_parts) if cls.__name__ == "ndarray" else (None, operator.methodcaller("item"))
        for known, name, part, _ in _VALUES:
            if issubclass(cls, known) and (known is not int or cls is int):
                return name, _alone(part)
        for known, plain in _PLAIN:
            if issubclass(cls, known):
                return None, plain
        name = cls.__qualname__
        way_out = "Make it a list" if hasattr(cls, "__next__") else f"Use a dataclass, or call millpond.register({name}, ...)"
        raise TypeError(f"an object of type {name} cannot be encoded. {way_out}")


def _in_its_module(name: str) -> type | None:
    module, _, path = name.partition(":")
    found: Any = sys.modules.get(module)
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found if isinstance(found, type) else None


def forget_replaced_classes() -> None:
    """A notebook may have defined a class again since the last start."""
    _classes.update({name: _in_its_module(name) or cls for name, cls in _classes.items()})
    _forget_decoders()


def _forget_decoders() -> None:
    DECODERS.clear()
    OLD_DECODERS.clear()


class Stored(SimpleNamespace):
    """The fields of an object whose class has changed. It may be in a set."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(tuple(vars(self).values()))


def find_class(name: str) -> type | None:
    if found := _classes.get(name) or _in_its_module(name):
        return found
    # The class has moved to another module.
    moved = [cls for known, cls in list(_classes.items()) if known.partition(":")[2] == name.partition(":")[2]]
    return moved[0] if len(moved) == 1 else None


def _constructor(cls: Any, fields: tuple[str, ...]) -> Decoder:
    """Like pickle, this calls no `__init__` of a dataclass: the values were checked when the object was made."""
    if issubclass(cls, tuple):
        return lambda *values: tuple.__new__(cls, values[: len(fields)])
    if not dataclasses.is_dataclass(cls):
        make = getattr(cls, "model_construct", cls)
        return lambda *values: make(**dict(zip(fields, values, strict=False)))

    def construct(*values: Any) -> Any:
        made = object.__new__(cls)  # type: ignore[arg-type]
        for field, value in zip(fields, values, strict=False):
            object.__setattr__(made, field, value)
        return made

    return construct


class _Decoders(dict[str, Decoder]):
    def __init__(self, accepts_changed: bool) -> None:
        self.accepts_changed = accepts_changed

    def __missing__(self, names: str) -> Decoder:
        self[names] = found = self._find(names)
        return found

    def _find(self, names: str) -> Decoder:
        built_in = {name: make for _, name, _, make in _VALUES} | {_ARRAY: _array_of} | _registered
        if names in built_in:
            return built_in[names]
        name, *stored = names.split("\0")
        cls = find_class(name)
        if cls is not None and issubclass(cls, enum.Enum):
            if issubclass(cls, enum.Flag):
                return cls
            members = cls.__members__
            return (lambda member: members.get(member, member)) if self.accepts_changed else members.__getitem__
        fields = None if cls is None else fields_of(cls)
        if fields == tuple(stored):
            return _constructor(cls, tuple(stored))
        if self.accepts_changed:
            return lambda *values: Stored(**dict(zip(stored, values, strict=False))) if stored else values[0]
        was = f"{name.partition(':')[2]}({', '.join(stored)})"
        if cls is None or fields is None:
            raise TypeError(
                f"a stored value is a {was} of module {name.partition(':')[0]}, which this program does not know. "
                "Import the class, or pass it to millpond.register"
            )
        raise TypeError(
            f"a stored value is a {was}, but the class is now {cls.__qualname__}({', '.join(fields)}). "
            "Go back, or call .schema(2, migrate) on the operator with this state"
        )


ENCODERS = _Encoders()
DECODERS = _Decoders(accepts_changed=False)
OLD_DECODERS = _Decoders(accepts_changed=True)


def register(cls: type[T], *, encode: Callable[[T], Any] | None = None, decode: Callable[[Any], T] | None = None) -> type[T]:
    """Lets objects of a class be records, keys and states. Returns the class.

    `encode` returns a value that Millpond can encode, the same one for equal objects. `decode` makes the object from it. A dataclass
    needs neither, and needs this call only if it is defined inside a function and no annotation of the pipeline names it.

    >>> from fractions import Fraction
    >>> register(Fraction, encode=Fraction.as_integer_ratio, decode=lambda ratio: Fraction(*ratio))
    <class 'fractions.Fraction'>
    """
    if (encode is None) != (decode is None):
        raise TypeError("register needs both encode and decode, or neither")
    if encode is None or decode is None:
        ENCODERS[cls]
        return cls
    name = name_of(cls)
    ENCODERS[cls], _registered[name] = (name, _alone(encode)), decode
    _forget_decoders()
    return cls


def pickled(cls: type[T]) -> type[T]:
    """Lets objects of a class be states, through `pickle`. Returns the class.

    Whoever can write to the application's directory can then run code in this process. Equal objects can have different pickles, so
    keep them out of keys and sinks.

    >>> import random
    >>> pickled(random.Random)
    <class 'random.Random'>
    """
    return register(cls, encode=pickle.dumps, decode=pickle.loads)
