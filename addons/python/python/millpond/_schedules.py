"""Runs a pipeline under several schedules, and compares its final results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from millpond._plan import Node
from millpond._types import milliseconds
from millpond.events import edits_of

if TYPE_CHECKING:
    from millpond.testing import Pond

# After the last record, the partitions get up to this many batches to become idle, and then a few more.
_IDLE_BATCHES, _LAST_BATCHES = 600, 4
# Maximum number of crashes in a run.
_CRASHES = 8
_REPLACING = ("table_updates", "mirrored", "reduce_state", "update_active_by_key", "update_state_by_key", "count_distinct_by_key")


def compare(new_pond: Callable[[], Pond], records: list[tuple[str, Any]]) -> dict[str, list[Any]]:
    def run(*, is_backlog: bool = False, late: tuple[str, ...] = (), crashes: bool = False) -> dict[str, list[Any]]:
        with new_pond() as pond:
            for source in late:
                pond.set_reachable(source, False)
            for number, (source, record) in enumerate(records):
                pond.feed(source, [record]).tick(0 if is_backlog else 1)
                if crashes and number % -(-len(records) // _CRASHES) == 0:
                    pond.crash()
            for source in late:
                pond.set_reachable(source, True)
            nodes = pond.running()._plan.nodes
            idle_ms = max(node.arguments.get("idle_after") or 0 for node in nodes)
            pond.tick(min(idle_ms // (milliseconds(pond._interval) or 1), _IDLE_BATCHES) + _LAST_BATCHES)
            sinks = [node for node in nodes if node.operator == "sink"]
            return {node.arguments["name"]: _final(node, pond.output(node.arguments["name"])) for node in sinks}

    live, sources = run(), sorted({source for source, _ in records})
    others: dict[str, dict[str, Any]] = {"as one backlog": {"is_backlog": True}}
    others |= {f"with `{source}` late": {"late": (source,)} for source in sources if len(sources) > 1}
    for how, options in (others | {"with crashes": {"crashes": True}}).items():
        for sink, results in run(**options).items():
            if (found := (_surplus(live[sink], results), _surplus(results, live[sink]))) != (None, None):
                raise AssertionError(
                    f"sink `{sink}` has {found[0] or 'nothing'} record by record, but {found[1] or 'nothing'} {how}"
                )
    if not any(live.values()):
        raise AssertionError("no sink has a result to compare. If windows are open, add a later record")
    return live


def _final(node: Node, results: list[Any]) -> list[Any]:
    """Of pairs that replace each other, returns the last one of each key that still exists."""
    while node.input is not None and not node.has_state and node.operator not in _REPLACING:
        node = node.input
    replaces = (node.operator in _REPLACING and not node.arguments.get("with_before")) or "lateness" in node.arguments
    if not replaces or not all(isinstance(one, tuple) and len(one) == 2 for one in results):
        return results
    rows = {repr(key): (key, row) for pair in results for key, row in edits_of(pair)}
    return [pair for pair in rows.values() if pair[1] is not None]


def _surplus(one: list[Any], other: list[Any]) -> str | None:
    """Returns the first result that `one` has more often. Equal dicts and sets can have different texts."""
    ours, theirs = Counter(map(repr, one)), Counter(map(repr, other))
    return next(
        (repr(result) for result in one if ours[repr(result)] > theirs[repr(result)] and one.count(result) > other.count(result)),
        None,
    )
