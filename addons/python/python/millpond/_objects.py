"""Checks the values of a source that is written in Python. They are objects, or texts of JSON."""

import typing
from collections import deque
from collections.abc import Mapping
from typing import Any, Literal

from millpond import _codec, _libraries, _parse, _typed, _types
from millpond._functions import in_order
from millpond.errors import _Document
from millpond.legacy.releases import NEW, Flags


class Parser(_typed.Values):
    """Leaves an object that has its annotated class as it is."""

    def __init__(self, annotation: Any, flags: Flags = NEW) -> None:
        super().__init__(annotation, flags)
        self._json = _parse.Parser(annotation, flags=flags)
        self._texts = [cls for cls in (str, bytes) if cls not in _libraries._alternatives([annotation])]
        self.warnings = self._json.warnings

    def parse(self, value: Any) -> Any:
        if type(value) in self._texts:
            return self._json.parse(_Document(value if type(value) is str else value.decode()))
        return super().parse(value)

    def _parser(self, annotation: Any, where: str) -> _parse.Parse:
        parse, options = super()._parser(annotation, where), list(_libraries._alternatives([annotation]))
        classes = [typing.get_origin(one) or one for one in options]
        records = tuple(filter(_types.is_record, classes))
        literals = [value for one in options if typing.get_origin(one) is Literal for value in typing.get_args(one)]
        cls = classes[0] if len(classes) == 1 else None
        takes_fields = bool(records) or cls in _parse.MAPS or _types.is_typed_dict(cls)
        # The parts of a collection, and the constraints of a library, still need their checks.
        has_constraints = any(map(_libraries.library_of, [annotation, *typing.get_args(annotation)]))
        whole = [one for one in classes if one not in (*_parse.LISTS, *_parse.MAPS) and not has_constraints]

        def parse_object(value: Any) -> Any:
            if isinstance(value, records) or type(value) in whole or any(value is one for one in literals):
                return value
            if cls in _parse.LISTS and isinstance(value, list | tuple | deque):
                return parse(list(value))
            if cls in _parse.LISTS and isinstance(value, set | frozenset):
                return parse(list(in_order(value)))
            if takes_fields and isinstance(value, Mapping):
                return parse(dict(value))
            if takes_fields and (fields := _codec.fields_of(type(value))):
                return parse({name: getattr(value, name) for name in fields})
            return parse(value)

        return parse_object
