"""Chooses the parser for the JSON of a source. Releases make different values of one document, and any value can become a key.

A batch that an older release has planned gets that release's parser: `_first_rules` or `_parse`. Any other batch gets the parser of
its directory: `_first_forms`, `_parse` or `_own_input`. To change a value, add a parser for new directories.
"""

import functools
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from millpond import _doubts, _first_forms, _first_rules, _libraries, _millpond, _own_input, _parse, _types
from millpond._parse import Parse
from millpond._plan import Node
from millpond.errors import _Malformed

FIRST, SECOND, THIRD = 1, 2, 3
RULES = {"fdf0251": FIRST, "72b0c910": SECOND, "0.1.1": THIRD}


def for_start(nodes: list[Node], chosen: int | None) -> list[tuple[str, Callable[[int, bool], None]]]:
    """Returns the name of each source of JSON, with the function that chooses its parser."""
    split = {node.origin() for node in nodes if node.operator == "split_errors"}
    sources = (node for node in nodes if "parser" in node.arguments)
    return [(node.arguments["name"], node.arguments["parser"].for_start(chosen, node in split)) for node in sources]


class Parser:
    """The function that makes the records of a source."""

    def __init__(self, annotation: Any) -> None:
        self._annotation = annotation
        self._second, self._third = _parse.Parser(annotation), _own_input.Parser(annotation)
        self.warnings = self._third.warnings
        self._parsers: dict[int, Parse] = {}
        """By the rules of a batch."""

    def arguments(self) -> dict[str, Any]:
        return self._second.arguments() | {"parser": self}

    def for_start(self, chosen: int | None, splits_errors: bool) -> Callable[[int, bool], None]:
        """Returns the function that gets the rules of the directory, and whether they are certain. Each task of a cluster calls it."""
        first = functools.cache(lambda: _first_rules.parser(self._annotation, "the record"))
        second, found = self._second.parse, list[int]()
        # What the second parser refuses has no key yet. Nor was its batch committed, unless the error became output.
        lenient = _parse.either(
            (lambda value: second(_parse._plain(value))) if self._third.reads_twice else second, self._third.parse
        )

        def settle(rules: int, is_certain: bool) -> None:
            found.append(chosen or rules)
            if chosen is None:
                self._report(found[0], is_certain and rules == found[0])
            own = (
                _first_forms.parser(self._annotation)
                if found[0] == FIRST
                else lenient
                if found[0] == SECOND
                else self._third.parse
            )
            self._parsers = {FIRST: lambda value: first()(value), SECOND: second if splits_errors else lenient, THIRD: own}

        return settle

    def parse(self, value: Any) -> Any:
        return self._second.parse(value) if type(value) is _Malformed else self._parsers[_millpond.rules_of_batch()](value)

    def _report(self, rules: int, is_certain: bool) -> None:
        ignored = _first_forms.ignored_in(self._annotation)
        parts = _libraries.reachable(self._annotation, [])
        if not is_certain and (ignored or Decimal in parts or any(map(_libraries.library_of, parts))):
            release = next(name for name, one in RULES.items() if one == rules)
            _doubts.raise_(
                "unknown_parser", f"JSON is read as in the release {release}, but another one may have made keys of it"
            )
        if rules == FIRST and ignored:
            name = _types.describe(ignored[0])
            _doubts.raise_("older_parser", f"a value that is annotated as {name} passes as it is, as in the release fdf0251")
