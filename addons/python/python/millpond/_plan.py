"""The pipeline as the methods of streams record it, and its translation into the nodes that the native module reads."""

import asyncio
import builtins
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from millpond import _functions, _millpond, _names, _omitted, _version
from millpond.aggregations import Aggregation
from millpond.errors import ConfigurationError

OUTPUTS = ("sink", "for_each_batch", "discard", "publish", "answer", "tables")
# The operators without a name that can take long.
_SHOWN = ("transform", "map_batches", "reduce_by_key", "join_table", "with_model", "for_each_batch")
KEY_TYPES: dict[type | None, str] = {str: "str", int: "int", bytes: "bytes", object: "any", None: "any"}


class RowType(NamedTuple):
    """The annotations that SQL takes the columns of a stream or a table from."""

    row: Any
    key: Any = None
    column_types: Mapping[str, str] = {}


@dataclass(eq=False)
class Node:
    """An operator with its arguments."""

    operator: str
    arguments: dict[str, Any] = field(default_factory=dict)
    input: Node | None = None
    other: Node | None = None
    key_type: str | None = None
    """Set if the engine has the records as pairs, with keys of this type."""
    has_event_time: bool = False
    has_state: bool = False
    merge: Any = None
    """The reducer with which a shuffle directly after this node merges the results of the tasks."""
    step: _functions.Step | None = None
    """The function of the operator `functions`. Without one, the node catches the errors of the functions before it."""
    checks: list[_functions.Step] = field(default_factory=list)
    """What such a node also tries on each result."""
    routes: tuple[_omitted.Route, ...] = ()
    """Set if its records can have Debezium's placeholders."""
    more: list[Node] = field(default_factory=list)
    """The further inputs of a query or of entities."""
    row_type: RowType | None = None
    has_declared_columns: bool = False
    keyed_by: Callable[[Any], object] | None = None
    """The function of `key_by`."""
    pairs: Node | None = None
    """The stream that `to_table` was called on."""

    def split_unless(self, check: _functions.Function) -> None:
        """If this is the first stream of `split_errors`, sends the records for which `check` raises to the second one."""
        if self.operator == "split_errors" and self.input is not None and not self.arguments["errors"]:
            self.input.checks.append(_functions.Step("filter", check, can_be_split=True))

    def kind(self) -> str:
        """Returns what a function counts as among the steps around a shuffle."""
        return f"{self.arguments.get('counts_as', self.step and self.step.kind)} {self.arguments.get('revision')}"

    def is_placed_by_type(self) -> bool:
        """Returns whether a shuffle or a co-partitioned source has divided its pairs by keys of one type."""
        node = self
        while node.key_type not in (None, "any") and node.operator not in ("key", "shuffle") and node.input is not None:
            node = node.input
        return node.key_type not in (None, "any") and node.operator in ("source", "shuffle")

    def last_name(self) -> str:
        """Returns its name, or else the last one before it."""
        node = self
        while "name" not in node.arguments and node.input is not None:
            node = node.input
        return str(node.arguments.get("name", node.operator))

    def origin(self) -> Node:
        """Returns the node before the functions of single records that end here."""
        node = self
        while node.input is not None and node.operator in ("functions", "split_errors", "map_async", "map_recorded"):
            node = node.input
        return node


class Plan:
    """The nodes of an application. Each comes after its inputs."""

    def __init__(self, is_shared: bool) -> None:
        self.nodes: list[Node] = []
        self.is_shared = is_shared
        """Whether the application runs in a cluster."""
        self.lookups: list[Node] = []
        """The tables that entities can read."""
        self.callers: _version.Callers = {}
        """In a cluster, the code that has added nodes."""
        self.loop: asyncio.AbstractEventLoop | None = None
        """The user's event loop for calls."""
        self.is_replay: Callable[[], bool] = lambda: False
        """Returns whether a batch that an earlier release has committed is being replayed. Checks that it lacked must not fail."""
        self.is_inherited: Callable[[], bool] = lambda: False
        """Returns whether an earlier release has made keys in the directory."""

    def add(self, node: Node) -> Node:
        if node.other is not None and node.other not in self.nodes:
            raise ConfigurationError(f"{node.operator} got a stream of another application")
        if (name := node.arguments.get("name")) is not None and any(name == known.arguments.get("name") for known in self.nodes):
            raise ValueError(
                f"the pipeline has a part named {name!r} already. Sources, operators and sinks each need their own name"
            )
        self._follow_placeholders(node)
        self.nodes.append(node)
        if self.is_shared:
            self.callers |= _version.callers()
        return node

    def _follow_placeholders(self, node: Node) -> None:
        routes = tuple(dict.fromkeys(route for read in (node.input, node.other) if read is not None for route in read.routes))
        for route in routes:
            is_split = node.operator == "split_errors" or (node.operator == "functions" and node.step is None)
            route.is_direct &= is_split or node.operator in ("key", "shuffle", "to_table")
        node.routes = () if node.has_state or node.arguments.get("errors") else routes

    def compile(self) -> list[dict[str, Any]]:
        """Returns the nodes that lead to an output or to state, with their functions fused."""
        nodes = self._needed()
        readers = Counter(read for node in nodes for read in (node.input, node.other, *node.more) if read is not None)
        numbers: dict[Node, int] = {}
        compiled: list[dict[str, Any]] = []
        fused = {node.input for node in nodes if _fuses_with_input(node, readers)}
        taken = {node.arguments.get("name", "dead_letters") for node in nodes}
        for node in nodes:
            if node in fused:
                continue
            arguments, first = node.arguments | {"kinds": [node.operator], "shown": []}, node
            if node.operator in _SHOWN:
                function = node.arguments.get("function")
                name = _names.name_of(function) if callable(function) else None
                arguments["shown"] = [(_names.unique(name or node.operator, taken), node.operator)]
            if node.operator == "functions":
                steps, arguments["kinds"] = [node.step], [node.kind()]
                while first.input is not None and first.input in fused:
                    first = first.input
                    steps.insert(0, first.step)
                    arguments["kinds"].insert(0, first.kind())
                shown: list[tuple[str, str]] = []
                named = [_named(step, node, taken, shown) for step in steps if step is not None]
                arguments["function"], arguments["shown"] = _chain(node, named), shown
                arguments["keeps_keys"] = all(step and step.kind in ("filter", "map_values") for step in steps)
                arguments["follows_source"] = node.origin().operator == "source"
            inputs = {"input": first.input, "other": node.other} | {f"input_{at}": read for at, read in enumerate(node.more)}
            arguments |= {name: numbers[read] for name, read in inputs.items() if read is not None}
            if node.operator == "answer":
                arguments["requests"] = numbers[node.arguments["requests"]]
            numbers[node] = len(compiled)
            compiled.append(arguments | {"operator": node.operator, "readers": readers[node]})
        return compiled

    def _needed(self) -> list[Node]:
        """State without an output is still computed, because it can be read."""
        needed: set[Node | None] = set()
        discards = []
        for node in reversed(self.nodes):
            if node not in needed and node.has_state:
                discards.append(Node("discard", input=node))
            elif node not in needed and node.operator not in OUTPUTS:
                continue
            needed |= {node, node.input, node.other, *node.more}
        return [node for node in self.nodes if node in needed] + discards


def _fuses_with_input(node: Node, readers: Counter[Node]) -> bool:
    before = node.input
    if node.operator != "functions" or before is None or before.step is None:
        return False
    if node.step is None and readers[before] > 1:
        raise ConfigurationError(
            "the stream on which split_errors() was called has another reader, which would get the errors. "
            "Use the first of the two streams that it returns"
        )
    return readers[before] == 1


def _named(step: _functions.Step, node: Node, taken: set[str], shown: list[tuple[str, str]]) -> _functions.Step:
    """Adds a function of the program to `shown`. One of the package counts for the last named part."""
    if (name := _names.name_of(step.function)) is None:
        return step._replace(enter=_millpond.Entry(node.last_name(), False))
    shown.append((_names.unique(name, taken), step.kind))
    return step._replace(enter=_millpond.Entry(shown[-1][0], True))


def _chain(last: Node, steps: list[_functions.Step]) -> _functions.InPieces:
    if last.step is None:
        return _functions.fuse_catching(steps + last.checks)
    if not last.has_event_time:
        return _functions.fuse_in_pieces(steps, has_keys=last.key_type is None)
    # Each result keeps the time of its record.
    return _functions.fuse_by_record(steps, has_keys=last.key_type is None)


def reducer(function: Any, operator: str) -> Any:
    """Returns the name of an aggregation, or a checked function."""
    if isinstance(function, Aggregation):
        return function.name
    if function is builtins.sum or function is builtins.len:
        raise TypeError(f"{operator} calls its function with two values. Pass millpond.sum or millpond.count")
    return _functions.checked(function, operator)


def key_type_name(key_type: type | None) -> str:
    if key_type not in KEY_TYPES:
        raise TypeError(f"key_type must be str, int or bytes, but it is {key_type!r}. Leave it out for other keys")
    return KEY_TYPES[key_type]
