"""`StateTables`: SQL over the checkpoints of applications."""

import functools
import os
import tempfile
from collections.abc import Callable, Mapping
from typing import Any, Literal, overload

from millpond import _millpond, _process, _sql, _sql_input, _sql_output
from millpond._types import Duration, milliseconds
from millpond.connectors import Path, one_of, positive
from millpond.running import Running


class StateTables:
    """The state in a directory or a savepoint as tables: one for each operator with state that is not `hidden`.

    Each query reads the newest checkpoint, and changes nothing. The application may be running, also in another process.
    A running application can stand in place of its directory. In a cluster, the tables then have the rows of all tasks, each as of its
    own newest checkpoint.

    `attach` names further directories, whose tables are `name.operator`. `memory_limit_bytes` is for the groups, joins and sorts of
    one query. Default: 512 MiB.
    """

    def __init__(
        self,
        directory: Path | Running,
        *,
        attach: Mapping[str, Path] | None = None,
        timeout: Duration = 60,
        memory_limit_bytes: int | None = None,
    ) -> None:
        _sql.require()
        _process.prepare()
        limits = {
            "timeout": milliseconds(timeout, "timeout"),
            "memory_limit_bytes": positive("memory_limit_bytes", memory_limit_bytes),
        }
        place: dict[str, Any] = {"running": directory._native} if isinstance(directory, Running) else {"directory": directory}
        self._native = _millpond.StateTables({**place, "attach": list((attach or {}).items()), **limits})

    @overload
    def query[T](self, query: str, *parameters: object, row_type: type[T]) -> list[T]: ...
    @overload
    def query(self, query: str, *parameters: object, row_type: object = dict) -> list[Any]: ...
    def query(self, query: str, *parameters: object, row_type: object = dict) -> list[Any]:
        """Returns the rows of a query, which must fit into memory. `parameters` are the values of `$1`, `$2` and so on."""
        values = [_sql_input.parameter(number, value) for number, value in enumerate(parameters, 1)]
        bind = functools.partial(_sql_output.bind, _sql.label(query), row_type)
        return self._run(lambda native: native.query(query, values, bind))

    def export(self, query: str, path: Path, format: Literal["csv", "json", "parquet"], *, exact: bool = False) -> None:
        """Writes the rows of a query to a file, which appears when it is whole. With `exact`, CSV does not guard formulas."""
        one_of("format", format, "csv", "json", "parquet")
        if os.path.exists(path) and not os.path.isfile(path):
            raise ValueError(f"export needs the path of a regular file, but it got {path}")
        with tempfile.TemporaryDirectory(prefix=".export-", dir=os.path.dirname(os.path.realpath(path))) as aside:
            self._run(lambda native: native.export(query, f"{aside}/rows", format, exact))
            os.replace(f"{aside}/rows", os.path.realpath(path))

    def mount(self, running: Running) -> None:
        """Adds the page `/sql` and `POST /sql` to the console of an application, under its rules of access."""
        _process.enter()
        self._native.mount(running._native)

    def _run[T](self, call: Callable[[_millpond.StateTables], T]) -> T:
        """Ctrl-C also ends the query."""
        native = self._native.cancellable()
        try:
            return _process.interruptibly(lambda: call(native))
        finally:
            native.cancel()
