"""`LiveState`: reads the state of a running application."""

from __future__ import annotations

import dataclasses
import heapq
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Literal

from millpond import _loops, _millpond, _notebook, _process
from millpond._collecting import KINDS

if TYPE_CHECKING:
    from millpond.entities import Layout
    from millpond.running import Running


class LiveState[K, S]:
    """The state of an operator. Any thread can read it.

    `get` sees the newest committed batch. Methods that read all keys see the newest checkpoint, which is at most
    `checkpoint_interval` older.

    A read waits while a batch is computed, unless the operator is `served`. In a cluster without `peers`, a key of another process
    raises an error that names its owner. `read` always needs the key in this process.
    """

    def __init__(
        self, native: _millpond.State, running: Running, kind: str | None = None, layout: Layout[Any] | None = None
    ) -> None:
        self._native, self._running, self._kind, self._layout = native, running, kind, layout

    def get(self, key: K) -> S | None:
        """Returns the state of a key, or None."""
        return self.get_many([key])[0]

    def get_many(self, keys: Iterable[K]) -> list[S | None]:
        """Returns the states of several keys after the same batch. In a cluster, that holds for the keys of each task."""
        _process.enter()
        return self._native.get_many(list(keys))

    def owner_of(self, key: K) -> str | None:
        """Returns the `member_address` of the process that has a key, or None if this one has it."""
        _process.enter()
        return self._native.owner_of(key)

    async def get_async(self, key: K) -> S | None:
        """Like `get`, without blocking a thread."""
        _process.enter()
        found: list[S | None] = await _loops.awaited(self._native.ask(key).poll)
        return found[0]

    def read[R](self, key: K, function: Callable[[Any], R]) -> R:
        """Calls a function, such as `dict` or `len`, with the collection of a key, or with its `Entity`.

        The other methods see only the size of a collection, and the value of an entity.

        The function runs between two batches, so the next one waits for it. Its changes are undone. If another process of a
        cluster has the key, it gets a copy, which may have 32 MiB.
        """
        _process.enter()
        kind, layout, time_ms = self._kind or "Entity", self._layout, self._running.progress().committed_ms
        if layout is None and kind not in KINDS:
            raise TypeError("read() is for the state of map_with_collection and of entities. Use get()")
        outcomes: list[Future[R]] = []

        def contents(lent: _millpond.Lent, value: object = None) -> object:
            if layout is None:
                return KINDS[kind](lent, time_ms)
            return layout.assemble(lent, layout.first() if value is None else value, time_ms, lambda _: True)

        def call(lent: _millpond.Lent, arguments: list[object]) -> None:
            # A recovery can ask again.
            outcomes.append(Future())
            try:
                outcomes[-1].set_result(function(contents(lent, *arguments)))
            except Exception as error:
                outcomes[-1].set_exception(error)

        self._native.read(kind, key, call)
        return outcomes[-1].result()

    def items(self, limit: int | None = None) -> list[tuple[K, S]]:
        """Returns all keys with their states, or at most `limit`, in no particular order. They must fit into memory."""
        return _process.interruptibly(lambda: self._native.items(2**63 if limit is None else limit))

    def top(self, count: int, by: Callable[[S], Any] | None = None) -> list[tuple[K, S]]:
        """Returns the keys with the greatest states, or with the greatest results of `by`. It reads all `items`."""
        rank: Callable[[S], Any] = by or (lambda state: state)
        return heapq.nlargest(count, self.items(), key=lambda item: rank(item[1]))

    def to_polars(self) -> Any:
        """Returns a Polars DataFrame with the columns `key` and `value`. A state with fields has a column for each."""
        import polars

        return polars.DataFrame([columns_of(key, state) for key, state in self.items()], infer_schema_length=None)

    def live(self, count: int = 10, by: Callable[[S], Any] | None = None, *, plot: Literal["bar"] | None = None) -> None:
        """Shows `top(count, by)` in a notebook, as a table or a bar chart that follows the batches until the application stops."""
        if plot not in (None, "bar"):
            raise ValueError(f"plot must be 'bar' or None, but it is {plot!r}")

        def html() -> str:
            items = self.top(count, by)
            if plot:
                return _notebook.bars([(key, by(state) if by else state) for key, state in items])
            return _notebook.table([columns_of(key, state) for key, state in items])

        _notebook.follow(html, self._running.batches())


def columns_of(key: object, state: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(state) and not isinstance(state, type):
        fields = dataclasses.asdict(state)
    else:
        fields = state._asdict() if hasattr(state, "_asdict") else {"value": state}
    return {"key": key, **{"state_key" if name == "key" else name: value for name, value in fields.items()}}
