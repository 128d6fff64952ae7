"""How each release has parsed input. Any value can become a key, so a directory keeps the differences of the release that made its keys.

To change a value that the parser makes, add a flag here, and a number for new directories.
"""

from collections.abc import Callable
from typing import NamedTuple


class Flags(NamedTuple):
    """Settings of `_parse.Parser` that can change a key."""

    calls_model_validate: bool = False
    """A class that overrides `model_validate` gets the parsed document there."""
    is_basic: bool = False
    """Only the annotations in `basic` are obeyed, and a `Decimal` has the spelling of a float."""
    names_first: bool = False
    """A member of an enum is found by its name before its value."""
    reads_microseconds: bool = False
    """A number for a `timedelta` is no error. It counts as microseconds, except for pydantic and msgspec."""
    classes_convert: bool = False
    """A class with code of its own may have converted such a number itself, so there it is still an error."""
    is_lenient: bool = False
    """pydantic and msgspec also get the forms of times and ids that only Python's own parsers read."""
    is_replay: Callable[[], bool] = lambda: False
    """Returns whether a batch that an earlier release has committed is being replayed. Checks that it lacked must not fail."""


NEW = Flags()
NEWEST = 4

_OLDER = Flags(names_first=True, reads_microseconds=True)
# By the number that a directory has stored.
_OF_JSON = {
    1: _OLDER._replace(is_basic=True, calls_model_validate=True),  # 581ced1 and fdf0251
    2: _OLDER._replace(is_lenient=True),  # 72b0c910
    3: _OLDER._replace(is_lenient=True, calls_model_validate=True, classes_convert=True),  # d796706b
    NEWEST: Flags(calls_model_validate=True),
}


def flags_of(number: int, is_json: bool) -> Flags:
    """Returns the flags of a directory, for a source of plain JSON or for any other one."""
    return _OF_JSON[number] if is_json else NEW if number == NEWEST else _OLDER
