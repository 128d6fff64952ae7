"""Wraps the user's functions for the engine. Neighbouring functions of single records become one function of a list."""

import contextvars
import functools
import inspect
import re
import time
import typing
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from datetime import datetime
from itertools import islice
from typing import Any, NamedTuple

from millpond import _libraries, _millpond, _states, _types
from millpond._types import epoch_ms
from millpond.errors import ConfigurationError, Failed, _failed, _RecordFailed, _says_later

Function = Callable[[Any], Any]
OfList = Callable[[list[Any]], list[Any]]
InPieces = Callable[[list[Any]], Iterator[list[Any]]]

# The engine gets control back after about this time, or this number of results of `flat_map`.
_SLICE_SECONDS = 0.005
# This many values of a key or results of a record are processed without a look at the clock.
_SHORT_GROUP = 16
_PIECE_RECORDS = 256


def add_migration(arguments: dict[str, Any], version: int, migrate: Any, name: str = "migrations") -> None:
    """Adds a step to the migrations among the arguments of a node."""
    arguments[name] = sorted((dict(arguments.get(name, [])) | {version: checked(migrate, "schema")}).items())


def checked(function: Any, operator: str) -> Any:
    """Refuses what cannot be the function of an operator."""
    if not callable(function):
        raise TypeError(f"{operator} needs a function, but it got {function!r}")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(
            f"{operator} cannot take an async function: it calls one record after the other. "
            "Use map_async, or read the other data as a stream, and join it"
        )
    return function


def in_order[S](results: Iterable[S]) -> Iterable[S]:
    """The order of a set differs from process to process, so its elements are sorted."""
    return sorted(results, key=_millpond.encode) if isinstance(results, set | frozenset) else results


def _map(function: Function, records: list[Any]) -> list[Any]:
    results = []
    for record in records:
        try:
            results.append(function(record))
        except Exception as error:
            raise _RecordFailed(record) from error
    return results


def _filter(function: Function, records: list[Any]) -> list[Any]:
    results = []
    for record in records:
        try:
            if function(record):
                results.append(record)
        except Exception as error:
            raise _RecordFailed(record) from error
    return results


def _flat_map(function: Function, records: list[Any]) -> list[Any]:
    return [result for piece in _flat_pieces(function, records) for result in piece]


def _flat_pieces(function: Function, records: list[Any]) -> Iterator[list[Any]]:
    """The results of a record may share objects, so where they are divided depends on that record alone."""
    results: list[Any] = []
    for record in records:
        try:
            parts = function(record)
            if type(parts) is not list:
                if parts is None:
                    raise TypeError("the function of flat_map has returned None. Return an iterable, which may be empty")
                size = None if isinstance(parts, tuple) else _PIECE_RECORDS
                # What a paused generator has set, such as the precision of decimals, must not apply to later steps.
                rest, context = iter(in_order(parts)), contextvars.copy_context()
                while len(parts := context.run(list, islice(rest, size))) == size:
                    yield results + parts
                    results = []
            results += parts
        except Exception as error:
            raise _RecordFailed(record) from error
        if len(results) >= _PIECE_RECORDS:
            yield results
            results = []
    yield results


def _is_of_record(error: BaseException | None) -> bool:
    """Other exceptions say nothing about the record, so it must be neither skipped nor split off."""
    return isinstance(error, Exception) and not isinstance(error, MemoryError | ConfigurationError) and not _says_later(error)


def _parse(function: Function, records: list[Any], *, skips: bool) -> list[Any]:
    """A source sends each value with the place where it was read."""
    results = []
    for record in records:
        try:
            results.append(function(record))
        except Exception as error:
            value, origin = record
            if _is_of_record(error):
                reason = str(_libraries.without_input(error)).encode(errors="replace").decode()
                _millpond.note_malformed(origin, reason if skips else None)
            if not (skips and _is_of_record(error)):
                raise _RecordFailed(value, origin) from error
    return results


class Step(NamedTuple):
    """A function of one record."""

    kind: str
    function: Function
    can_be_split: bool
    """Whether the user can call `split_errors` after it."""
    enter: Callable[[int], object] = int
    """Tells the engine that the function gets so many records next."""

    def of_list(self, has_keys: bool) -> OfList:
        run = self._loop(has_keys)

        def run_without_advice(records: list[Any]) -> list[Any]:
            try:
                return run(records)
            except _RecordFailed as failure:
                failure.can_be_split = False
                raise

        return run if self.can_be_split else run_without_advice

    def _loop(self, has_keys: bool) -> OfList:
        function = self.function
        if self.kind == "map_values" and has_keys:
            return lambda records: _map(lambda pair: _with_value(pair, function), records)
        if self.kind == "parse_values" and has_keys:
            return lambda pairs: [(key, *_parse(function, [value], skips=False)) for key, value in pairs]
        if self.kind in ("parse", "parse_or_skip", "parse_values"):
            return functools.partial(_parse, function, skips=self.kind == "parse_or_skip")
        loop = {"filter": _filter, "flat_map": _flat_map}.get(self.kind, _map)
        return lambda records: loop(function, records)


def _with_value(pair: tuple[Any, Any], function: Function) -> tuple[Any, Any]:
    key, value = pair
    return key, function(value)


def fuse(steps: Sequence[Step], *, has_keys: bool = True) -> OfList:
    """Returns a function that applies all steps to a list. Without `has_keys`, it gets the values of pairs."""
    functions = [(step.enter, step.of_list(has_keys)) for step in steps]

    def run(records: list[Any]) -> list[Any]:
        for enter, function in functions:
            enter(len(records))
            records = function(records)
        return records

    return run


def _slicer() -> InPieces:
    """Returns a function that divides a list by how long its caller takes for each slice, and remembers that for the next list."""
    size = 1

    def slices(records: list[Any]) -> Iterator[list[Any]]:
        nonlocal size
        done = 0
        while part := records[done : done + size]:
            began = time.perf_counter()
            yield part
            done += len(part)
            fitting = int(len(part) * _SLICE_SECONDS / max(time.perf_counter() - began, 1e-9))
            size = max(1, min(fitting, 2 * size, _PIECE_RECORDS))

    return slices


def _in_slices(function: OfList) -> InPieces:
    slices = _slicer()
    return lambda records: map(function, slices(records))


def _joined(pieces: Iterable[list[Any]]) -> Generator[list[Any], None, list[Any]]:
    """Returns the records of all pieces. Empty pieces give the engine control meanwhile."""
    records: list[Any] = []
    for piece in pieces:
        records += piece
        yield []
    return records


def _step_by_step(steps: Sequence[Step], has_keys: bool) -> InPieces:
    """Each step ends before the next begins."""
    functions = [_in_slices(fuse([step], has_keys=has_keys)) for step in steps]

    def run(records: list[Any]) -> Iterator[list[Any]]:
        for function in functions:
            records = yield from _joined(function(records))
        yield records

    return run


class Reduction(functools.partial[Any]):
    """`functools.reduce` with a function, as the step after `group_by_key`."""

    def ahead_of(self, steps: InPieces, has_keys: bool, *, catches: bool = False) -> InPieces:
        """Reduces long groups to one value before the steps get them. Empty pieces give the engine control meanwhile."""
        slices = _slicer()

        def shorten(record: Any, values: list[Any]) -> Iterator[list[Any]]:
            total = values[0]
            try:
                for part in slices(values[1:]):
                    total = self(part, total)
                    yield []
            except Exception as error:
                raise _RecordFailed(record) from error
            values[:] = [total]

        def run(records: list[Any]) -> Iterator[list[Any]]:
            done = 0
            for at, record in enumerate(records):
                if len(values := record[1] if has_keys else record) > _SHORT_GROUP:
                    try:
                        yield from shorten(record, values)
                    except _RecordFailed as failure:
                        if not catches:
                            raise
                        yield from steps(records[done:at])
                        yield [_caught(failure)]
                        done = at + 1
            yield from steps(records[done:])

        return run


def fuse_in_pieces(steps: Sequence[Step], *, has_keys: bool, share_objects: bool = False) -> InPieces:
    """Like `fuse`, but the results of a `flat_map` never have to be in memory together."""
    at = next((at for at, step in enumerate(steps) if step.kind == "flat_map" and step.can_be_split), len(steps))
    before = _step_by_step(steps[:at], has_keys) if share_objects else _in_slices(fuse(steps[:at], has_keys=has_keys))
    if at > 0 and isinstance(steps[0].function, Reduction):
        before = steps[0].function.ahead_of(before, has_keys)
    if at == len(steps):
        return before
    after = fuse_in_pieces(steps[at + 1 :], has_keys=has_keys, share_objects=True) if steps[at + 1 :] else None

    def run(records: list[Any]) -> Iterator[list[Any]]:
        for part in before(records):
            steps[at].enter(len(part))
            for piece in _flat_pieces(steps[at].function, part):
                yield from after(piece) if after and piece else [piece]
                steps[at].enter(0)

    return run


class _Caught(NamedTuple):
    """Passes the later steps. A `Failed` could be an ordinary record."""

    failed: Failed


def fuse_catching(steps: Sequence[Step]) -> InPieces:
    """Like `fuse`, but a record whose function raises becomes a `Failed` in its place, wherever the list begins and ends.

    Empty pieces give the engine control between the results of one record.
    """
    # A program that asks for the records which do not fit their type gets them, even if its source would skip them.
    steps = [step._replace(kind="parse") if step.kind == "parse_or_skip" else step for step in steps]
    functions, slices = [(step.enter, step.of_list(has_keys=True)) for step in steps], _slicer()

    def run(records: list[Any]) -> Iterator[list[Any]]:
        for part in slices(records):
            caught = 0
            for enter, function in functions:
                enter(len(part) - caught)
                results: list[Any] = []
                due = time.perf_counter() + _SLICE_SECONDS
                for record in part:
                    try:
                        results += [record] if type(record) is _Caught else function([record])
                    except _RecordFailed as failure:
                        results.append(_Caught(_caught(failure)))
                        caught += 1
                    if time.perf_counter() > due:
                        yield []
                        enter(0)
                        due = time.perf_counter() + _SLICE_SECONDS
                part = results
            yield [result.failed if type(result) is _Caught else result for result in part] if caught else part

    if steps and isinstance(steps[0].function, Reduction):
        return steps[0].function.ahead_of(run, has_keys=True, catches=True)
    return run


def _caught(failure: _RecordFailed) -> Failed:
    if not _is_of_record(failure.__cause__):
        raise failure
    return _encodable(_failed(failure.record, typing.cast(Exception, failure.__cause__), failure.origin))


def fuse_by_record(steps: Sequence[Step], *, has_keys: bool) -> InPieces:
    """Like `fuse`, but returns a list of results for each record. Empty pieces give the engine control while it has many."""
    ways = [(step.enter, function, _in_slices(function)) for step in steps for function in [step.of_list(has_keys)]]
    slices = _slicer()
    if all(step.kind in ("map", "map_values") for step in steps):
        one_each = fuse(steps, has_keys=has_keys)
        return _in_slices(lambda records: [[result] for result in one_each(records)])

    def run(records: list[Any]) -> Iterator[list[Any]]:
        for part in slices(records):
            results = [[record] for record in part]
            for enter, at_once, in_pieces in ways:
                enter(sum(map(len, results)))
                for at, made in enumerate(results):
                    if len(made) <= _SHORT_GROUP:
                        results[at] = at_once(made)
                        continue
                    results[at] = []
                    for piece in in_pieces(made):
                        results[at] += piece
                        yield []
                        enter(0)
            yield results

    return run


def not_encodable(result: Any, error: Exception) -> Failed:
    """Returns what `split_errors` gets for a result that the engine cannot hold."""
    if not _is_of_record(error):
        raise error
    return _encodable(_failed(result, error, None))


def _encodable(failed: Failed) -> Failed:
    try:
        _millpond.encode(failed.record)
    except TypeError, ValueError, ConfigurationError:
        return failed._replace(record=re.sub(r" at 0x[0-9a-f]+", "", ascii(failed.record)))
    return failed


def copies_of[S](value: S) -> Callable[[], S]:
    """Returns a function that returns the value, and never one that somebody else may have changed."""
    if type(value) in (int, float, str, bytes, bool):
        return lambda: value
    encoded = _millpond.encode(value)
    return lambda: _millpond.decode(encoded)


def fold(function: Callable[[Any, Any], Any], first: Function) -> Callable[[list[Any], Any], Any]:
    """Returns a function of new values and a state. `first` makes the state of a key that has none from a value.

    A result of None removes the state at once, as it would if the batch ended there.
    """

    def update(values: list[Any], state: Any) -> Any:
        for value in values:
            state = first(value) if state is None else function(state, value)
        return state

    return update


class State[S]:
    """The state of one key during one call of the function of `map_with_state`."""

    __slots__ = ("_changed", "_state", "_timers", "is_timing_out", "time_ms", "timer_ms")

    def __init__(self, state: S | None, time_ms: int, timer_ms: int | None, is_timing_out: bool) -> None:
        self._state, self._changed = state, False
        self._timers: list[tuple[int, int]] = []
        self.time_ms = time_ms
        """The time of the batch, or over event time that of the record or the timer."""
        self.timer_ms = timer_ms
        """The time of the timer that has caused this call, or None."""
        self.is_timing_out = is_timing_out
        """Whether this is the last call for a key whose timeout has passed. Its state cannot be changed."""

    def get(self) -> S | None:
        """Returns the state, or None. Changing it in place stores nothing until you pass it to `update`."""
        return self._state

    def exists(self) -> bool:
        """Returns whether the key has a state."""
        return self._state is not None

    def update(self, state: S) -> None:
        """Replaces the state."""
        self._state, self._changed = state, True

    def remove(self) -> None:
        """Removes the state."""
        self._state, self._changed = None, True

    def set_timer(self, at: datetime | int) -> None:
        """Asks for a call without a value at this time, in milliseconds since 1970."""
        self._timers.append((epoch_ms(at), 1))

    def cancel_timer(self, at: datetime | int) -> None:
        """Takes back the timer at this time."""
        self._timers.append((epoch_ms(at), 0))


def state_annotation(function: Callable[[Any, Any, State[Any]], Any]) -> Any:
    return next(iter(typing.get_args(_types.parameter(function, 2))), None)


def with_state(function: Callable[[Any, Any, State[Any]], Any]) -> dict[str, Any]:
    """Returns the arguments of a node with the function of `map_with_state`. The native module reads the fields of its `State`."""
    return {"function": checked(function, "map_with_state"), "handle": _states.restoring(State, 0, state_annotation(function))}
