"""The event loop on which calls run, and the waits for the native module's futures."""

import asyncio
import functools
import threading
from collections.abc import Callable

from millpond import _process

type Poll[T] = Callable[[Callable[[], object]], T | None]
"""Returns a result, or else arranges for a call of its argument."""


@functools.cache
def own_loop() -> asyncio.AbstractEventLoop:
    """Returns the loop for applications that no coroutine has started. Only one thread calls this."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="millpond-calls", daemon=True).start()
    return loop


async def in_thread[T](call: Callable[[], T]) -> T:
    """Unlike `asyncio.to_thread`, this leaves the loop's few threads to the calls that it may wait for."""
    return await asyncio.wrap_future(_process.in_background(call))


async def awaited[T](poll: Poll[T]) -> T:
    _process.enter()
    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    while (result := poll(lambda: loop.call_soon_threadsafe(woken.set))) is None:
        await woken.wait()
        woken.clear()
    return result


def waited[T](poll: Poll[T]) -> T:
    _process.enter()
    woken = threading.Event()
    while (result := poll(woken.set)) is None:
        woken.wait(_process.SLICE_SECONDS)
        woken.clear()
    return result
