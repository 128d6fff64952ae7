"""Makes the records of a source from the rows of Parquet files."""

import re
from typing import Any

from millpond import _libraries, _typed
from millpond.errors import _Malformed

_INTEGER = re.compile(r"0|-?[1-9]\d{0,17}")


class Parser(_typed.Values):
    def parse(self, value: Any) -> Any:
        if type(value) is _Malformed:
            raise ValueError(value.reason)
        columns, folders = value
        for name, text in folders.items():
            is_number = text and _INTEGER.fullmatch(text)
            wanted = _libraries._alternatives(_libraries._parts(self._annotation, name))
            columns[name] = int(text) if is_number and str not in wanted else text
        return super().parse(columns)
