"""The operators of `DStream` that deal with the world outside the pipeline."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, cast

from millpond import _loops, _millpond
from millpond._functions import checked
from millpond._stream import Stream
from millpond._types import milliseconds
from millpond.calls import Call, CallFailed, Calls
from millpond.errors import ConfigurationError, _headline
from millpond.feeds import Feed
from millpond.inputs import Requests

if TYPE_CHECKING:
    from millpond.streams import DStream


class Calling(Stream):
    """What the calls of streams with and without event time share."""

    def _stream(self) -> DStream[Any]:
        return cast("DStream[Any]", self)

    def _look_up(self, operator: str, name: str, request: Callable[[Any], Any], **arguments: Any) -> Any:
        checked(request, f"the request of {operator}")
        pairs = self._stream()._of(self._step("map", lambda record: (request(record), record), can_be_split=False))
        answered = pairs._then(operator, name=name, **arguments)
        return answered._of(answered._step("result", lambda fields: (fields[0], _result(fields))))

    def _calling(self, call: Callable[[Any], Any], calls: Calls | None, argument: Callable[[Any], Any]) -> dict[str, Any]:
        """Returns the arguments of a node that makes calls."""
        plan, calls = self._plan, Calls() if calls is None else calls
        if not callable(call) or not isinstance(calls, Calls):
            raise TypeError(f"a call needs an async function and then Calls(...), but it got {call!r} and {calls!r}")

        async def run(request: Any, attempt: _millpond.Attempt) -> None:
            try:
                # A plain function has had its effect by now, so it must not count as failed.
                answer = call(argument(request))
                answer = await answer if inspect.isawaitable(answer) else answer
            except Exception as error:
                return attempt.fail(_headline(error, request).encode(errors="backslashreplace").decode())
            attempt.answer(answer)

        def begin(request: Any, attempt: _millpond.Attempt) -> Callable[[], object]:
            return asyncio.run_coroutine_threadsafe(run(request, attempt), plan.loop or _loops.own_loop()).cancel

        def wait_for_loop(_: None, attempt: _millpond.Attempt) -> Callable[[], object]:
            # The handle must not be kept: a loop that closes has to drop the attempt.
            (plan.loop or _loops.own_loop()).call_soon_threadsafe(attempt.answer, None)
            return lambda: None

        times = {"timeout": milliseconds(calls.timeout, "timeout"), "retry_for": milliseconds(calls.retry_for, "retry_for")}
        return {
            "function": begin,
            "wait_for_loop": wait_for_loop,
            "in_flight": calls.in_flight,
            "max_open": calls.max_open,
            **times,
        }


class Outside[T](Calling):
    def map_async[R, A](
        self, name: str, request: Callable[[T], R], call: Callable[[R], Awaitable[A]], calls: Calls | None = None
    ) -> DStream[tuple[T, A | CallFailed]]:
        """Awaits `call(request(record))` for each record, and returns the records in order, each with its answer.

        A call may run more than once, but output and state only ever use one answer. Equal requests
        of a batch share a call. For calls with effects, use `call_after_commit`.

        Calls run on the event loop that has awaited `start_async` or entered `async with`, and otherwise on a loop of their own.
        """
        return cast(
            "DStream[Any]", self._look_up("map_async", name, request, **self._calling(call, calls, lambda request: request))
        )

    def map_recorded[R, A](self, name: str, request: Callable[[T], R], answer: Callable[[R], A]) -> DStream[tuple[T, A]]:
        """Like `map_async`, for a plain function that is called once for each distinct request."""
        return cast("DStream[Any]", self._look_up("map_recorded", name, request, function=checked(answer, "map_recorded")))

    def call_after_commit[K, R, A](
        self: Outside[tuple[K, R]],
        name: str,
        call: Callable[[Call[K, R]], Awaitable[A]],
        calls: Calls | None = None,
        *,
        hidden: bool = False,
    ) -> DStream[tuple[Call[K, R], A | CallFailed]]:
        """Makes a call with an effect for each pair once its batch has committed. Returns each call with its result, in a later batch.

        A call is repeated after a failed attempt, a crash or a takeover, always with the same `Call.id`. The effect happens once only if
        the other side honours that id. The calls of a key are made one at a time, in order. In a cluster, `shuffle` comes first.
        `hidden` keeps the open requests out of the console and the command line.
        """
        arguments = self._calling(call, calls, lambda fields: Call(*fields))
        outcomes = self._stream()._by_key("call_after_commit", name=name, hidden=hidden, **arguments)
        outcomes._node.key_type = None
        return outcomes._of(outcomes._step("result", lambda fields: (Call(*fields[0]), _result(fields))))

    def publish(self, feed: Feed[Any]) -> None:
        """Passes the records of each batch to the subscribers of a feed, once all sinks have committed the batch."""
        if not isinstance(feed, Feed):
            raise TypeError(f"publish needs a Feed, but it got {feed!r}")
        self._stream()._then("publish", feed=feed._native)

    def answer(self, requests: Requests[Any, Any]) -> None:
        """Answers requests once their batch has committed. Each record is a pair of the id of a request and its answer.

        It must be in the same batch as its request. A request without one gets an error. A program with answers needs no sink.
        """
        if not isinstance(requests, Requests):
            raise TypeError(f"answer needs the Requests that the stream is from, but it got {requests!r}")
        stream = self._stream()
        read: set[object] = {stream._node}
        for node in reversed(stream._plan.nodes):
            if node in read and node.arguments.get("source") is requests._arguments:
                stream._then("answer", requests=node)
                return
            read |= {node.input, node.other} if node in read else set()
        raise ConfigurationError(
            "answer() needs a stream that follows from its requests: begin it with app.source(name, requests)"
        )


def _result(fields: list[Any]) -> Any:
    return fields[1] if len(fields) == 2 else CallFailed(*fields[1:])
