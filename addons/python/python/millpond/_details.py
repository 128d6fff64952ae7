"""What an object has besides its fields or its plain value: a subclass, other attributes, the factory of a `defaultdict`.

Details are a dict that is stored in front of the value. crates/engine/FORMAT.md lists its entries. Keys and sinks get the value alone.
"""

import enum
import functools
import operator
import threading
import types
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Hashable, Mapping
from datetime import time
from decimal import Decimal
from typing import Any, NoReturn
from zoneinfo import ZoneInfo

from millpond import _millpond

Details = dict[str, Any]
Finder = Callable[[Any], Details | None]

DEPTH_LIMIT = 32
"""Maximum number of objects that contain each other through attributes that are no fields."""
_WHERE = "between operators and between batches"
_IMMUTABLE = (str, int, float, bytes, tuple, frozenset, Decimal)
_FILL: dict[type, Callable[[Any, Any], object]] = {
    OrderedDict: lambda made, value: [OrderedDict.__setitem__(made, *entry) for entry in value.items()],
    defaultdict: dict.update,
    dict: dict.update,
    deque: deque.extend,
    list: list.extend,
    set: set.update,
    bytearray: bytearray.extend,
}


class Stored(types.SimpleNamespace):
    """The fields of an object whose class has changed. It may be in a set."""

    # The attributes that were no fields. They stay out of `vars`, which a migration may pass to a constructor.
    __slots__ = ("__others__",)

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(tuple(vars(self).values()))

    def __getattr__(self, name: str) -> Any:
        if not name.startswith("__") and name in getattr(self, "__others__", ()):
            return self.__others__[name]
        raise AttributeError(f"the stored object has no attribute {name!r}. Its fields are: {', '.join(vars(self))}")


class _Owners(threading.local):
    """The objects whose details this thread is encoding."""

    def __init__(self) -> None:
        self.ids: list[int] = []

    def encode(self, owner: object, value: object) -> bytes:
        if len(self.ids) == DEPTH_LIMIT:
            raise RecursionError(f"more than {DEPTH_LIMIT} objects contain each other through attributes. Make these fields")
        self.ids.append(id(owner))
        try:
            return _millpond.encode(value)
        finally:
            self.ids.pop()

    def check(self, owner: object) -> None:
        if id(owner) in self.ids:
            raise ValueError("it contains itself")


_owners = _Owners()


def _stop(message: str) -> NoReturn:
    # That module imports the codec.
    from millpond.errors import ConfigurationError

    raise ConfigurationError(message) from None


def _encoded(owner: object, attributes: Mapping[str, Any]) -> dict[str, bytes]:
    _owners.check(owner)
    kept = {}
    for name, value in attributes.items():
        try:
            kept[name] = _owners.encode(owner, value)
        except TypeError, ValueError:
            part, kind = f"{type(owner).__qualname__}.{name}", type(value).__qualname__
            _stop(
                f"{part} would be lost {_WHERE}, because its {kind} cannot be encoded. "
                "Keep it outside the object, or pass the class to millpond.register with encode and decode"
            )
    return kept


def _other_slots(cls: type, known: Collection[str]) -> list[str]:
    members = (entry for base in cls.__mro__ if "__slots__" in vars(base) for entry in vars(base).items())
    slots = [name for name, one in members if type(one) is types.MemberDescriptorType and name not in known and name[:2] != "__"]
    if issubclass(cls, BaseException) and "args" not in known:
        slots.append("args")
    return slots


def _other_attributes(cls: type, fields: tuple[str, ...]) -> Callable[[Any], dict[str, Any]]:
    known, has_dict, slots = frozenset(fields), cls.__dictoffset__ != 0, _other_slots(cls, fields)

    def attributes(value: Any) -> dict[str, Any]:
        found = {name: getattr(value, name) for name in slots if hasattr(value, name)} if slots else {}
        if has_dict and not known.issuperset(value.__dict__):
            found |= {name: one for name, one in value.__dict__.items() if name not in known and name[:2] != "__"}
        return found

    return attributes


def of_records(cls: type, fields: tuple[str, ...]) -> Finder | None:
    attributes = _other_attributes(cls, fields)

    def of_record(value: Any) -> Details | None:
        found = attributes(value)
        return {"attributes": _encoded(value, found)} if found else None

    def of_model(value: Any) -> Details | None:
        details = of_record(value) or {}
        if value.__pydantic_private__:
            details["private"] = _encoded(value, value.__pydantic_private__)
        if value.__pydantic_extra__:
            details["extra"] = value.__pydantic_extra__
        if not value.__pydantic_fields_set__.issuperset(fields):
            details["unset"] = set(fields) - value.__pydantic_fields_set__
        return details or None

    def of_collection(value: Any) -> Details | None:
        return (of_record(value) or {}) | {"content": next((one for one in (dict, set) if isinstance(value, one)), list)(value)}

    is_model = hasattr(cls, "model_construct")
    if not is_model and _base_of(cls) in _FILL:
        return of_collection
    find = of_model if is_model else of_record
    if _other_slots(cls, fields):
        return find
    return _millpond.Finder(fields, is_model, find) if cls.__dictoffset__ else None


def allocator(cls: Any) -> Callable[[Any], Any]:
    """Returns the `__new__` of the built-in class on which a dataclass stands."""
    if not issubclass(cls, (BaseException, *_FILL)):
        return object.__new__
    new: Callable[[Any], Any] = next(base for base in cls.__mro__ if base.__module__ in ("builtins", "collections")).__new__
    return new


def of_time(value: time) -> Details | None:
    """Without a date, a zone has no offset for the text."""
    zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
    return {"zone": zone} if zone else None


def of_numpy_time(value: Any) -> Details | None:
    """Python has no type for nanoseconds or months, so the plain value is not exact."""
    if not isinstance(value.item(), int):
        return None
    return {"dtype": value.dtype.name, "ticks": value.item()}


class Unlisted(str):
    """The name of a member that the `_missing_` of its enum has made."""

    value: Any


def name_of_member(one: enum.Enum) -> str:
    if type(one)._member_map_.get(one._name_) is one:
        return one.name
    name = Unlisted(one.name or one.value)
    name.value = one.value
    return name


def of_flags(value: enum.Flag) -> Details | None:
    """A new member may change the numbers of the others, so the names count."""
    members = {name: one.value for name, one in type(value).__members__.items() if one.value.bit_count() == 1 and one in value}
    is_named = functools.reduce(operator.or_, members.values(), 0) == value.value
    return {"flags": sorted(members)} if members and is_named else None


def _base_of(cls: type) -> Any:
    return next((base for base in (*_FILL, *_IMMUTABLE) if issubclass(cls, base)), None)


def of_subclass(cls: type, name: str) -> Finder | None:
    """Returns None if objects of the class come back as the plain type."""
    attributes, base = _other_attributes(cls, ()), _base_of(cls)

    try:
        base.__new__(cls)
    except TypeError:
        return None

    def details_of(value: Any) -> Details | None:
        details: Details = {"class": name}
        if base is deque:
            details["maxlen"] = value.maxlen
        if found := attributes(value):
            details["attributes"] = _encoded(value, found)
        if base is defaultdict and value.default_factory is not None:
            details["factory"] = _factory_parts(value.default_factory)
        return details

    return details_of


def _factory_parts(factory: Any) -> tuple[str, bytes]:
    """Stores what a factory returns, because reading must call no function that stored bytes name."""
    if isinstance(factory, functools.partial) and factory.func is _millpond.decode:
        return "copy", factory.args[0]
    try:
        owner = getattr(factory, "__code__", factory)
        _owners.check(owner)
        captured = [cell.cell_contents for cell in getattr(factory, "__closure__", None) or ()]
        is_function = isinstance(factory, type | types.FunctionType | functools.partial)
        if not is_function or not all(isinstance(one, Hashable) and not hasattr(one, "__next__") for one in captured):
            raise TypeError("it may return another value each time")
        made = factory()
        if type(made) is defaultdict and not made and made.default_factory is factory:
            return "tree", b""
        return "class" if type(made) is factory else "copy", _owners.encode(owner, made)
    except TypeError, ValueError:
        _stop(
            f"the factory of a defaultdict would be lost {_WHERE}. "
            "Use a class, or a function that captures nothing and whose result can be encoded"
        )


def _tree() -> defaultdict[Any, Any]:
    return defaultdict(_tree)


def _factory_of(kind: str, made: bytes) -> Any:
    if kind == "tree":
        return _tree
    try:
        if kind == "class":
            return type(_millpond.decode(made))
    except TypeError:
        pass  # The class has changed. A migration can still read the entries.
    return functools.partial(_millpond.decode, made)


def _as_subclass(cls: type, details: Details, value: Any) -> Any:
    """Like pickle, this calls no `__init__` of the class."""
    base = _base_of(cls)
    if base in _IMMUTABLE:
        return base.__new__(cls, value)
    made = base.__new__(cls)
    if base is deque:
        deque.__init__(made, (), details.get("maxlen"))
    if base is defaultdict and details.get("factory"):
        made.default_factory = _factory_of(*details["factory"])
    _FILL[base](made, value)
    return made


def _decoded(attributes: dict[str, bytes] | None, is_old: bool) -> dict[str, Any]:
    return {name: _millpond.decode(one, is_old) for name, one in attributes.items()} if attributes else {}


def restore(find_class: Callable[[str], type | None], is_old: bool, details: Details, value: Any) -> Any:
    """Gives a value its details. With `is_old`, its classes may have changed."""
    if "flags" in details and isinstance(value, enum.Flag):
        return functools.reduce(operator.or_, (member(type(value), name) for name in details["flags"]))
    if "dtype" in details:
        import numpy

        return numpy.int64(details.get("ticks", value)).astype(details["dtype"])
    if "zone" in details:
        return value.replace(tzinfo=ZoneInfo(details["zone"]))
    if "content" in details and not isinstance(value, Stored):
        _FILL[_base_of(type(value))](value, details["content"])
    if "class" in details:
        cls = find_class(details["class"])
        if cls is None or not issubclass(cls, deque if "maxlen" in details else type(value)):
            if is_old:
                return value
            raise TypeError(f"a stored value is a {details['class']}, which this program does not know. Import the class")
        value = _as_subclass(cls, details, value)
    attributes, private = _decoded(details.get("attributes"), is_old), _decoded(details.get("private"), is_old)
    extra = details.get("extra", {})
    if isinstance(value, Stored):
        value.__others__ = attributes | private | extra | ({"content": details["content"]} if "content" in details else {})
        return value
    if hasattr(type(value), "model_construct"):
        value.__pydantic_fields_set__.difference_update(details.get("unset", ()))
        value.__pydantic_fields_set__.update(extra)
        # An extra field may have become a declared one.
        attributes |= {name: extra.pop(name) for name in list(extra) if name in vars(value)}
        for name, found in (("__pydantic_private__", private), ("__pydantic_extra__", extra)):
            if found:
                attributes[name] = (getattr(value, name) or {}) | found
    for name, one in attributes.items():
        if isinstance(getattr(type(value), name, None), types.MemberDescriptorType | types.GetSetDescriptorType):
            object.__setattr__(value, name, one)
        else:
            vars(value)[name] = one
    return value


def member(cls: Any, name: str) -> Any:
    try:
        return cls(name.value) if isinstance(name, Unlisted) else cls[name]
    except KeyError:
        raise TypeError(
            f"a stored value is {cls.__qualname__}.{name}, but the class has no such member now. Keep the name, perhaps as an alias"
        ) from None
