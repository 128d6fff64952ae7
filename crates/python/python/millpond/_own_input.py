"""The parser of new directories: `_parse`, except that a class may convert its own input, as it had to in the first releases.

No annotation says whether a class does that. So a class with code of its own is tried with the values that those releases passed,
and gets them for each field that it has turned into its annotated type.
"""

import contextvars
import functools
import inspect
import typing
from collections import deque
from collections.abc import Callable
from typing import Annotated, Any, Literal

from millpond import _codec, _doubts, _first_forms, _first_rules, _libraries, _millpond, _parse, _types
from millpond._first_forms import ignored_in, is_same, visited
from millpond._parse import Parse, _mismatch, _plain, attempt, either, kept

_OF_JSON = (str, int, bool, list, dict, type(None))
_has_converted = contextvars.ContextVar("has_converted", default=False)


def _lazily(make: Callable[[], _parse.Parser]) -> Parse:
    """A class can contain itself."""
    parser = functools.cache(make)
    return lambda value: parser()._of_value(value)


def _is_handwritten(function: Any) -> bool:
    """`dataclass` and `NamedTuple` compile their methods from a text, as an inner function or a lambda."""
    code = getattr(function, "__code__", None)
    return code is not None and not (
        code.co_filename == "<string>" and (code.co_flags & inspect.CO_NESTED or code.co_name == "<lambda>")
    )


def _open_fields(annotation: Any) -> list[str]:
    """Returns the fields that a class might convert itself."""
    cls = typing.get_origin(annotation) or annotation
    if not _types.is_record(cls) or _libraries.library_of(cls) == "pydantic":
        return []
    fields, hints = _codec.fields_of(cls) or (), _types.hints(cls)
    methods = [getattr(cls, name, None) for name in ("__init__", "__new__", "__setattr__")]
    for descriptor in (inspect.getattr_static(cls, name, None) for name in fields):
        methods += [getattr(descriptor, name, None) for name in ("fset", "__set__")]
    has_code = hasattr(cls, "__post_init__") or any(map(_is_handwritten, methods))
    return [name for name in fields if has_code and ignored_in(hints.get(name, Any))]


def made_classes(annotation: Any) -> tuple[type, ...]:
    """Returns the classes in an annotation whose objects take a conversion."""
    parts, classes = _libraries.reachable(annotation, []), list[Any]()
    for one in parts:
        cls, arguments = typing.get_origin(one) or one, typing.get_args(one)
        classes += map(type, arguments) if cls is Literal else [cls]
        if cls in _parse.MAPS and arguments:
            classes += made_classes(arguments[0])
    real = (cls for cls in classes if isinstance(cls, type) and cls is not Any and not _types.is_typed_dict(cls))
    checkable = (cls for cls in real if not getattr(cls, "_is_protocol", False))
    return tuple(cls for cls in checkable if not any(issubclass(plain, cls) for plain in _OF_JSON))


def _count(value: Any, classes: tuple[type, ...], outer: tuple[int, ...] = ()) -> int:
    """Counts the objects of some classes in a value."""
    if id(value) in outer:
        return 0
    if isinstance(value, dict):
        parts = [*value, *value.values()]
    elif isinstance(value, list | tuple | set | frozenset | deque):
        parts = list(value)
    else:
        parts = [getattr(value, name, None) for name in _codec.fields_of(type(value)) or ()]
    return isinstance(value, classes) + sum(_count(part, classes, (*outer, id(value))) for part in parts)


class _Converting:
    """Parses the objects of a class that might convert some of its fields."""

    def __init__(self, annotation: Any, parsers: dict[str, Parse]) -> None:
        cls, hints = typing.get_origin(annotation) or annotation, _types.field_hints(annotation)
        self._name, self._parsers, self._make = cls.__name__, parsers, _parse.maker(cls)
        self._first = _first_forms.Values(cls)._fields(cls)
        self._classes = {name: made_classes(hints[name]) for name in _open_fields(cls)}

    def parse(self, value: dict[str, Any]) -> Any:
        value = {name: one for name, one in value.items() if name in self._parsers}
        parsed = {name: attempt(self._parsers[name], one) for name, one in value.items()}
        own, values = self._own_fields(value, parsed), {}
        _has_converted.set(bool(own) or _has_converted.get())
        for name, result in parsed.items():
            if name in own:
                values[name] = self._first[name](value[name])
            elif isinstance(result, Exception):
                raise result
            else:
                values[name] = kept(*result)
        try:
            return self._make(values)
        except (AttributeError, TypeError):
            # A class that converts one field may need the others as they came too.
            if not own:
                raise
        return self._tried(value, {})

    def _tried(self, value: dict[str, Any], given: dict[str, Any]) -> Any:
        """Returns the object that the first releases made, but for the `given` fields, or else None."""
        result = attempt(lambda _: self._make({name: self._first[name](one) for name, one in value.items()} | given), None)
        return None if isinstance(result, Exception) else result[0]

    def _own_fields(self, value: dict[str, Any], parsed: dict[str, Any]) -> list[str]:
        converted = {name: result[0] for name, result in parsed.items() if not isinstance(result, Exception)}
        differing = {}
        for name in filter(value.__contains__, self._classes):
            raw = attempt(self._first[name], value[name])
            if not isinstance(raw, Exception) and (name not in converted or not is_same(raw[0], converted[name])):
                differing[name] = raw[0]
        if not differing or (made := self._tried(value, {})) is None:
            return []
        own = [name for name, raw in differing.items() if self._is_own(name, raw, getattr(made, name, raw), name in converted)]
        if (
            own
            and converted.keys() >= set(own)
            and (other := self._tried(value, {name: converted[name] for name in own})) is not None
        ):
            for name in own:
                if not is_same(getattr(made, name), getattr(other, name, None)):
                    field = f"{self._name}.{name}"
                    _doubts.raise_(
                        "own_conversion", f"{field} is converted by its class, and Millpond would read another value", field
                    )
        return own

    def _is_own(self, name: str, before: Any, after: Any, has_fitted: bool) -> bool:
        """Returns whether the class has made annotated objects in a field, or has made a value fit."""
        if _count(after, self._classes[name]) > _count(before, self._classes[name]):
            return True
        check = self._parsers[name]
        return not (has_fitted or isinstance(attempt(lambda one: check(_libraries.loads(_millpond.json(one))), after), Exception))


class Parser(_parse.Parser):
    def __init__(self, annotation: Any, where: str = "the record") -> None:
        self.reads_twice = False
        """Whether a document may be parsed again after a class has seen it."""
        super().__init__(annotation, where)

    def _any(self, value: Any) -> Any:
        return _plain(value) if self.needs_text or self.reads_twice else value

    def _parser(self, annotation: Any, where: str) -> Parse:
        cls = typing.get_origin(annotation) or annotation
        if not _first_forms.has_own_validate(cls):
            return super()._parser(annotation, where)
        _types.describe(annotation)  # This registers its classes.
        self.needs_text = True
        return _first_forms.validated(cls)

    def _record(self, annotation: Any, where: str) -> Parse:
        parse = super()._record(annotation, where)
        if not _open_fields(annotation):
            return parse
        self.reads_twice, converting = True, _Converting(annotation, self._fields(annotation))
        return lambda value: converting.parse(value) if type(value) is dict else parse(value)

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        """The first releases read all but pydantic's models field by field, and took more forms than the libraries do."""
        cls, options = typing.get_origin(annotation) or annotation, _types.without_none(annotation)
        if any(map(_first_forms.has_own_validate, options)) and cls in _types.UNIONS:
            return None
        if (parse := super()._of_library(annotation, where)) is None:
            return None
        goes_first = _may_convert(annotation)
        if cls is Annotated and annotation.__origin__ in _first_rules._FROM_TEXT:
            by_fields = _normalizing(annotation.__origin__, parse)
        elif cls is not Annotated and _libraries.library_of(annotation) == "msgspec":
            by_fields = _lazily(lambda: _InStruct(annotation, where))
        elif all(_types.is_record(one) and not hasattr(one, "model_validate") for one in options):
            by_fields = _lazily(lambda: _ForPydantic(annotation, where))
        else:
            return parse
        if annotation is self._annotation and self._of_text:
            self._of_text = _ordered(self._of_text, lambda text: by_fields(_libraries.loads(text)), goes_first)
        return _ordered(parse, by_fields, goes_first)


def _ordered(of_library: Parse, by_fields: Parse, goes_first: bool) -> Parse:
    """The library's result counts, unless it has none, or a class has converted its own input."""
    library_first = either(of_library, by_fields)

    def parse(value: Any) -> Any:
        before = _has_converted.set(False)
        if not isinstance(result := attempt(by_fields, value), Exception) and _has_converted.get():
            return kept(*result)
        _has_converted.reset(before)
        return of_library(value) if isinstance(result, Exception) else either(of_library, lambda _: kept(*result))(value)

    return parse if goes_first else library_first


def _normalizing(cls: type, parse: Parse) -> Parse:
    return lambda value: parse(str(_parse._scalar(cls, "")(value)))


def _may_convert(annotation: Any) -> bool:
    return any(_open_fields(one) and any(map(made_classes, ignored_in(one))) for one in visited(annotation, []))


class _ForPydantic(_first_forms.Values):
    """Reads a dataclass of pydantic, which checks its arguments except for the records in them."""

    def _record(self, annotation: Any, where: str) -> Parse:
        return _lazily(lambda: Parser(annotation, where)) if self._inside else super()._record(annotation, where)


class _InStruct(Parser):
    """Reads a class of msgspec field by field. Each part still goes to msgspec first, unless a class in it might convert it."""

    def _any(self, value: Any) -> Any:
        return _plain(value)

    def _parser(self, annotation: Any, where: str) -> Parse:
        if _codec.is_unset(annotation):
            return _parse._literal(Literal[()], where)
        ours = super()._parser(annotation, where)
        if not self._inside or typing.get_origin(annotation) is Annotated:
            return ours
        try:
            of_text = _libraries.parser_of_text(annotation, "msgspec")
        except (NameError, TypeError):
            return ours

        def of_library(value: Any) -> Any:
            return of_text(_libraries.dumps(value))

        return of_library if _first_forms.is_ignored(annotation) else _ordered(of_library, ours, _may_convert(annotation))

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        is_struct = _libraries.library_of(annotation) == "msgspec" and typing.get_origin(annotation) is not Annotated
        return None if is_struct else super()._of_library(annotation, where)

    def _union(self, annotation: Any, where: str) -> Parse:
        parse = super()._union(annotation, where)
        tags = [one.__struct_config__.tag_field for one in typing.get_args(annotation) if hasattr(one, "__struct_config__")]

        def with_tag(value: Any) -> Any:
            if len(tags) > 1 and type(value) is dict and tags[0] not in value:
                raise _mismatch(annotation, where, value)
            return parse(value)

        return with_tag

    def _record(self, annotation: Any, where: str) -> Parse:
        parse, cls = super()._record(annotation, where), typing.get_origin(annotation) or annotation
        if (config := getattr(cls, "__struct_config__", None)) is None:
            return parse
        known = {config.tag_field, *cls.__struct_fields__, *cls.__struct_encode_fields__}

        def parse_struct(value: Any) -> Any:
            if (
                type(value) is not dict
                or _first_forms.has_other_tag(value, cls)
                or (config.forbid_unknown_fields and value.keys() - known)
            ):
                raise _mismatch(annotation, where, value)
            return parse(_first_forms.by_field_names(value, cls))

        return parse_struct
