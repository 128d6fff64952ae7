"""Takes objects apart that the native module does not know, and puts them together again.

Such an object becomes a record: the name of its class, the names of its fields, and their values. Reading one imports nothing, and
calls only classes that are made for data or were registered.
"""

import contextlib
import contextvars
import copy
import dataclasses
import enum
import functools
import importlib
import ipaddress
import operator
import pickle
import sys
import traceback
from collections import deque
from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import PurePath
from types import SimpleNamespace
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from millpond import _details, _millpond
from millpond._details import Stored

Encoder = tuple[str | None, Callable[[Any], Any], _details.Finder | None]
Decoder = Callable[..., Any]


def _datetime_text(value: datetime) -> str:
    zone = f"[{value.tzinfo.key}]" if isinstance(value.tzinfo, ZoneInfo) else ""
    return value.isoformat() + zone


def in_named_zone(text: str) -> datetime:
    """Reads a time that the name of its zone follows in brackets. The native module calls it."""
    moment, _, zone = text.partition("[")
    value = datetime.fromisoformat(moment)
    # A zone that was read from a file has no name.
    if zone in ("", "None]"):
        return value
    # A conversion would move a time that the clocks have skipped.
    for fold in (0, 1):
        if (local := value.replace(tzinfo=ZoneInfo(zone[:-1]), fold=fold)).utcoffset() == value.utcoffset():
            return local
    return value.astimezone(ZoneInfo(zone[:-1]))


def _stored_datetime(text: str) -> Any:
    """The missing time of pandas is a `datetime` too."""
    return importlib.import_module("pandas").NaT if text == "NaT" else _millpond.datetime_of(text)


def _array_parts(array: Any) -> tuple[str, tuple[int, ...], bytes]:
    if array.dtype.hasobject or array.dtype.names:
        raise TypeError("a NumPy array of objects or records cannot be encoded. Call tolist()")
    array = array.astype(array.dtype.newbyteorder("<"), copy=False)
    return array.dtype.str, array.shape, array.tobytes()


def _array_of(dtype: str, shape: tuple[int, ...], data: bytes) -> Any:
    import numpy

    return numpy.frombuffer(data, dtype).reshape(shape).copy()


def _numpy_time(value: Any) -> Any:
    """Cuts a time to Python's microseconds. Months, and years beyond 9999, become text."""
    plain = value.item()
    if isinstance(plain, int) and value.dtype.name.endswith(("[ns]", "[ps]", "[fs]", "[as]")):
        return value.astype(f"{type(value).__name__}[us]").item()
    return str(value) if isinstance(plain, int) else plain


# Types that one plain value stands for. The native module knows the names `int` and `datetime`.
_VALUES: list[tuple[type, str, Callable[[Any], Any], Decoder]] = [
    (int, "int", str, int),
    (datetime, "datetime", _datetime_text, _stored_datetime),
    (date, "date", date.isoformat, date.fromisoformat),
    (time, "time", time.isoformat, time.fromisoformat),
    (timedelta, "timedelta", lambda span: span // timedelta(microseconds=1), lambda micros: timedelta(microseconds=micros)),
    (Decimal, "decimal", Decimal.__str__, Decimal),
    (UUID, "uuid", str, UUID),
    (frozenset, "frozenset", set, frozenset),
    (bytearray, "bytearray", bytes, bytearray),
]
_ARRAY = "ndarray\0dtype\0shape\0data"
_DETAILED = "detailed\0details\0value"
_STORED = "stored\0fields\0others"
_ADDRESSES = (ipaddress.IPv4Address, ipaddress.IPv6Address, ipaddress.IPv4Network, ipaddress.IPv6Network)
# An object of a subclass of these is stored as the plain value, with its class among the details.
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
generation = 0
"""Grows with each start, and with each class that is seen for the first time."""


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


def defaults_of(cls: Any) -> dict[str, Callable[[dict[str, Any]], Any]]:
    """Returns the fields that have a default, each with a function from the other fields to that default."""

    def of_pydantic(field: Any, others: dict[str, Any]) -> Any:
        if getattr(field, "default_factory_takes_validated_data", False):
            return field.default_factory(others)
        return field.get_default(call_default_factory=True)

    def of_field(default: Any, factory: Any, _: object) -> Any:
        return default if factory is missing else factory()

    missing = dataclasses.MISSING
    if declared := pydantic_fields(cls):
        return {name: functools.partial(of_pydantic, field) for name, field in declared.items() if not field.is_required()}
    if issubclass(cls, tuple):
        return {name: functools.partial(of_field, one, missing) for name, one in getattr(cls, "_field_defaults", {}).items()}
    if dataclasses.is_dataclass(cls):
        found = [(field.name, field.default, field.default_factory) for field in dataclasses.fields(cls)]
    else:
        # `msgspec.structs.fields` fails for an annotation that cannot be resolved.
        missing, defaults = (
            sys.modules["msgspec"].NODEFAULT,
            zip(cls.__struct_fields__[::-1], cls.__struct_defaults__[::-1], strict=False),
        )
        found = [(name, one, one.factory if type(one).__name__ == "Factory" else missing) for name, one in defaults]
    return {name: functools.partial(of_field, *both) for name, *both in found if any(one is not missing for one in both)}


def pydantic_fields(cls: Any) -> dict[str, Any]:
    return getattr(cls, "model_fields", None) or getattr(cls, "__pydantic_fields__", {})


def is_text_class(cls: Any) -> bool:
    """Returns whether the objects of a class are stored as their `str`."""
    urls = getattr(sys.modules.get("pydantic.networks"), "AnyUrl", ())
    return isinstance(cls, type) and issubclass(cls, (PurePath, _ADDRESSES, urls))


def is_unset(cls: Any) -> bool:
    return "msgspec" in sys.modules and cls is sys.modules["msgspec"].UnsetType


def registered_decoder(cls: type) -> Decoder | None:
    return _registered.get(name_of(cls))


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
        if issubclass(cls, enum.Flag):
            # A combination of flags has no name.
            return names_of(cls), _alone(operator.attrgetter("value")), _details.of_flags
        if issubclass(cls, enum.Enum):
            return names_of(cls), _alone(_details.name_of_member), None
        if fields is not None:
            parts = operator.attrgetter(*fields) if fields else lambda _: None
            return names_of(cls), parts if len(fields) > 1 else _alone(parts), _details.of_records(cls, fields)
        if cls.__module__ == "numpy":
            if cls.__name__ in ("datetime64", "timedelta64"):
                return None, _numpy_time, _details.of_numpy_time
            return (_ARRAY, _array_parts, None) if cls.__name__ == "ndarray" else (None, operator.methodcaller("item"), None)
        for known, name, part, _ in _VALUES:
            if issubclass(cls, known) and (known is not int or cls is int):
                own = _details.of_time if cls is time else None
                return name, _alone(part), own if cls is known else _details.of_subclass(cls, names_of(cls))
        for known, plain in _PLAIN:
            if issubclass(cls, known):
                return None, plain, _details.of_subclass(cls, names_of(cls))
        if issubclass(cls, deque):
            return None, list, _details.of_subclass(cls, names_of(cls))
        if is_text_class(cls) or is_unset(cls):
            return names_of(cls), _alone((lambda _: None) if is_unset(cls) else str), None
        name = cls.__qualname__
        way_out = "Make it a list" if hasattr(cls, "__next__") else f"Use a dataclass, or call millpond.register({name}, ...)"
        if cls.__module__ == "millpond.collections":
            way_out = "Copy it with list() or dict()"
        raise TypeError(f"an object of type {name} cannot be encoded. {way_out}")


class _OldEncoders:
    """Also takes what one migration passes to the next."""

    def __getitem__(self, cls: type) -> Encoder:
        if cls in (Stored, SimpleNamespace):
            return _STORED, lambda value: (vars(value), getattr(value, "__others__", {})), None
        return ENCODERS[cls]


def _stored(fields: dict[str, Any], others: dict[str, Any]) -> Stored:
    made = Stored(**fields)
    made.__others__ = others
    return made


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
    global generation
    generation += 1
    DECODERS.clear()
    OLD_DECODERS.clear()


def all_classes() -> Iterator[type]:
    pending, seen = [object], set()
    while pending:
        if id(cls := pending.pop()) not in seen:
            yield cls
            seen.add(id(cls))
            pending += type.__subclasses__(cls)


def _anywhere(name: str) -> type | None:
    """Finds a class that no module has under its name, such as one that a function defines."""
    for cls in all_classes():
        if cls.__qualname__ == name.partition(":")[2] and name_of(cls) == name:
            return _classes.setdefault(name, cls)
    return None


def find_class(name: str) -> type | None:
    if found := _classes.get(name) or _in_its_module(name):
        return found
    # The class has moved to another module.
    moved = [cls for known, cls in list(_classes.items()) if known.partition(":")[2] == name.partition(":")[2]]
    return moved[0] if len(moved) == 1 else _anywhere(name)


def set_fields(made: Any, values: dict[str, Any]) -> None:
    """Sets fields without validation, also those of a frozen object."""
    assign = sys.modules["msgspec"].structs.force_setattr if hasattr(made, "__struct_fields__") else object.__setattr__
    for name, value in values.items():
        assign(made, name, value)


def _refused_object(cls: type, error: Exception) -> Any:
    """Returns the object whose hook has raised an error. msgspec has no way to make one without calling the hook."""
    for frame, _ in list(traceback.walk_tb(error.__traceback__))[1:]:
        for one in frame.f_locals.values():
            if type(one) is cls:
                return one
    raise error


def _is_plain_model(cls: Any) -> bool:
    """Returns whether pydantic's `model_construct` would only set the fields. Private attributes come with a hook."""
    is_inherited = getattr(getattr(cls, "model_construct", None), "__module__", "") == "pydantic.main"
    return (
        is_inherited
        and cls.__new__ is object.__new__
        and not (cls.__pydantic_post_init__ or cls.__pydantic_root_model__ or cls.model_config.get("extra") == "allow")
    )


def _constructor_of_library(cls: Any, fields: tuple[str, ...]) -> Decoder:
    """Both libraries call a hook of the class for each new object. It must not change the fields a second time."""
    make, hook = getattr(cls, "model_construct", cls), getattr(cls, "model_post_init", getattr(cls, "__post_init__", None))
    has_hook = hook is not None and not hook.__module__.startswith("pydantic.")
    has_crossed_names = any(field.alias in fields and field.alias != name for name, field in pydantic_fields(cls).items())

    if _is_plain_model(cls) and not has_crossed_names:
        return _millpond.Constructor(cls, object.__new__, fields, is_model=True)

    def construct(*values: Any) -> Any:
        named = dict(zip(fields, values, strict=False))
        if not (has_hook or has_crossed_names):
            return make(**named)
        given = named
        # A copy calls the hooks of the objects inside.
        with contextlib.suppress(Exception):
            given = copy.deepcopy(named)
        try:
            made = make(**given)
        except Exception as error:
            # The hook refuses what the program has assigned since, or its own result.
            made = _refused_object(cls, error)
        set_fields(made, named)
        return made

    return construct


def _with_defaults(cls: type, fields: tuple[str, ...], stored: list[str]) -> Decoder:
    """Reads objects that were stored with fewer fields, or with another order."""
    construct, defaults, added = constructor(cls, fields), defaults_of(cls), [name for name in fields if name not in stored]

    def convert(*values: Any) -> Any:
        if not stored and values != (None,):
            raise TypeError(f"a stored {cls.__qualname__} has no fields, but the class has some now. Go back, or call .schema")
        named = dict(zip(stored, values, strict=False))
        for name in added:
            named[name] = defaults[name](named)
        made = construct(*map(named.get, fields))
        getattr(made, "__pydantic_fields_set__", set()).difference_update(added)
        return made

    return convert


def constructor(cls: Any, fields: tuple[str, ...]) -> Decoder:
    """Like pickle, this calls no `__init__` of a dataclass: the values were checked when the object was made."""
    if issubclass(cls, tuple):
        return _millpond.Constructor(cls, tuple.__new__, fields)
    is_dataclass = bool(dataclasses.is_dataclass(cls))
    return _millpond.Constructor(cls, _details.allocator(cls), fields) if is_dataclass else _constructor_of_library(cls, fields)


def _or_as_stored(decode: Decoder, stored: Any) -> Any:
    """Gives a migration the plain value of an object that cannot be made again."""
    try:
        return decode(stored)
    except Exception:
        return stored


class _Decoders(dict[str, Decoder]):
    def __init__(self, accepts_changed: bool) -> None:
        self.accepts_changed = accepts_changed

    def __missing__(self, names: str) -> Decoder:
        found = self._find(names)
        if self.accepts_changed and "\0" not in names:
            found = functools.partial(_or_as_stored, found)
        self[names] = found
        return found

    def _find(self, names: str) -> Decoder:
        built_in = {name: make for _, name, _, make in _VALUES} | {_ARRAY: _array_of} | _registered
        built_in |= {_DETAILED: functools.partial(_details.restore, find_class, self.accepts_changed), _STORED: _stored}
        if names in built_in:
            return built_in[names]
        name, *stored = names.split("\0")
        cls = find_class(name)
        if cls is not None and is_text_class(cls):
            return cls
        if is_unset(cls):
            return lambda _: sys.modules["msgspec"].UNSET
        if cls is not None and issubclass(cls, enum.Enum) and not stored:
            return cls if issubclass(cls, enum.Flag) else functools.partial(_details.member, cls)
        fields = None if cls is None else fields_of(cls)
        if fields == tuple(stored):
            return constructor(cls, tuple(stored))
        if self.accepts_changed:
            return lambda *values: Stored(**dict(zip(stored, values, strict=False))) if stored else values[0]
        was = f"{name.partition(':')[2]}({', '.join(stored)})"
        if cls is None or fields is None:
            raise TypeError(
                f"a stored value is a {was} of module {name.partition(':')[0]}, which this program does not know. "
                "Import the class, or pass it to millpond.register"
            )
        if set(stored) <= set(fields) <= {*stored, *defaults_of(cls)}:
            return _with_defaults(cls, fields, stored)
        raise TypeError(
            f"a stored value is a {was}, but the class is now {cls.__qualname__}({', '.join(fields)}). "
            "Keep the old fields and give new ones a default, or call .schema(2, migrate) on the operator with this state. "
            "If it is a pushed record, run the old program and stop it gracefully first"
        )


ENCODERS = _Encoders()
OLD_ENCODERS = _OldEncoders()
DECODERS = _Decoders(accepts_changed=False)
OLD_DECODERS = _Decoders(accepts_changed=True)


_is_trying = contextvars.ContextVar("is_trying", default=False)


def _tried(encode: Callable[[Any], Any], decode: Decoder, value: object) -> Any:
    """Encodes an object, and makes sure that it can be read again."""
    plain = encode(value)
    if _is_trying.get():
        return plain
    outermost = _is_trying.set(True)
    try:
        # `decode` gets a copy, as after a restart.
        stored = _millpond.encode(plain)
        try:
            decode(_millpond.decode(stored))
        except Exception as error:
            raise TypeError(
                f"an object of type {type(value).__qualname__} could not be read again: decoding it raises {type(error).__name__}. "
                "Give millpond.register a `decode` that takes what `encode` returns"
            ) from error
    finally:
        _is_trying.reset(outermost)
    return plain


def register[T](cls: type[T], *, encode: Callable[[T], Any] | None = None, decode: Callable[[Any], T] | None = None) -> type[T]:
    """Lets objects of a class be records, keys and states. Returns the class.

    `encode` returns a value that Millpond can encode, the same one for equal objects. `decode` makes the object from it, and
    is tried whenever an object is encoded.

    A dataclass needs neither, and needs this call only if it has moved to another module and no annotation of the pipeline names it.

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
    ENCODERS[cls], _registered[name] = (name, _alone(functools.partial(_tried, encode, decode)), None), decode
    _forget_decoders()
    return cls


PICKLED: set[type] = set()


def pickled[T](cls: type[T]) -> type[T]:
    """Lets objects of a class be states, through `pickle`. Returns the class.

    Whoever can write to the application's directory can then run code in this process. Equal objects can have different pickles, so
    keep them out of keys and sinks.

    >>> import random
    >>> pickled(random.Random)
    <class 'random.Random'>
    """
    PICKLED.add(cls)
    return register(cls, encode=pickle.dumps, decode=pickle.loads)
