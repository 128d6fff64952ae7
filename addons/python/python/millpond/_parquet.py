"""Makes the records of a source from the rows of Parquet files."""

import functools
import re
from typing import Any

from millpond import _libraries, _typed
from millpond.errors import _Malformed

_INTEGER = re.compile(r"0|-?[1-9]\d{0,17}")


class Parser(_typed.Values):
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._of_folder = functools.lru_cache(1024)(self._convert)

    def _convert(self, name: str, text: str | None) -> int | str | None:
        """Digits in the name of a folder are a number, unless the field takes a text."""
        takes_text = str in _libraries._alternatives(_libraries._parts(self._annotation, name))
        return int(text) if text and _INTEGER.fullmatch(text) and not takes_text else text

    def parse(self, value: Any) -> Any:
        if type(value) is _Malformed:
            raise ValueError(value.reason)
        columns, folders = value
        for name, text in folders.items():
            columns[name] = self._of_folder(name, text)
        return super().parse(columns)
