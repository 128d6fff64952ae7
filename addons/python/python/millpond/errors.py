"""The exceptions of Millpond. Their class says what to do, and their message says what happened to which thing."""

import contextlib
import json
import os
import re
import sysconfig
import traceback
from collections import deque
from collections.abc import Sequence
from types import TracebackType
from typing import Any, NamedTuple

from millpond._excluded import QUOTED, redacted, without_quotes
from millpond._libraries import without_input


class Error(Exception):
    """The base of all exceptions of the engine."""

    exit_code = 75
    """For `sys.exit`: 75 if another start can help, 78 for wrong settings or data, and 70 for a failed function."""


class ConfigurationError(Error):
    """The program or its settings are wrong. Change them.

    If a function of the pipeline raises it, the application stops. Neither `split_errors` nor dead letters take the record.
    """

    exit_code = 78


class RetryError(Error):
    """A server is away, or a time limit has passed. The same call may succeed later.

    If a function of the pipeline raises it, its batch is computed again after a pause. `split_errors` does not catch it.
    """


class RestartError(Error):
    """The application has stopped. Start it again: it continues where its output ends."""


class RestoreError(Error):
    """The directory is damaged, or does not belong to the output. Restore it."""

    exit_code = 78


class StoppedError(Error):
    """The application is stopping or has stopped, or another process has taken it over."""


class ForkedError(Error):
    """This process was forked from the one that runs the application, and has none of its threads."""


class TaskFailed(Error):
    """A function of the pipeline has raised an exception, or a record does not fit its operator.

    Nothing of the batch is committed. Correct the program and start it again. The function's exception is the `__cause__`.
    """

    exit_code = 70


class Lagged(Error):
    """A subscriber of a `Feed` was too slow, and has missed records."""


class DeadLetter(NamedTuple):
    """An input record that its batch has left out: see `StreamingContext.dead_letters`. Its parts are bytes unless they are UTF-8."""

    origin: str
    """Where it was read."""
    error: str
    key: str | bytes | None
    value: str | bytes | None
    """As it was read. A pushed or shuffled record is shown as JSON."""
    headers: list[tuple[str, str | bytes | None]]


class Failed(NamedTuple):
    """A record whose function has raised an exception: see `DStream.split_errors`."""

    record: Any
    """What the function was called with, or its `repr` if it cannot be encoded."""
    error: str
    """The class and the message of the exception. If a source has refused the record, where it was read follows in brackets."""
    traceback: str
    """The file, the function and the source line of each call. It has no directories, line numbers and calls in the standard library."""


class _Malformed(NamedTuple):
    """What a source that reads JSON or CSV returns for something else."""

    value: str | bytes | None
    reason: str


class _Document(NamedTuple):
    """Valid JSON that a source leaves to Python, so that it keeps its digits."""

    text: str


class _Cells(NamedTuple):
    """A row of CSV with a cell that has several readings, or an unusual form."""

    row: Any


class _Twofold(NamedTuple):
    """A value in its plain forms, and with the durations, documents and records that these stand for."""

    plain: Any
    meant: Any


class _Partial(NamedTuple):
    """The columns of a row, and the names of those that a table must take from the stored one."""

    columns: dict[str, Any]
    omitted: list[str]


class _Held(NamedTuple):
    """Stands for a state that `millpond._held` has."""

    number: int


def _plain(value: Any) -> Any:
    return value.plain if type(value) is _Twofold else tuple(map(_plain, value)) if type(value) is tuple else value


class _RecordFailed(Exception):
    """Tells which record has caused the exception that is its `__cause__`."""

    def __init__(self, record: object, origin: str | None = None) -> None:
        self.origin = origin
        self.record = record[0] if isinstance(record, _Malformed | _Cells) else _plain(record)
        if isinstance(record, _Document):
            self.record = record.text
            with contextlib.suppress(ValueError):  # Python limits the digits of an integer.
                self.record = json.loads(record.text)
        self.can_be_split = True


_PACKAGE = os.path.dirname(__file__) + os.sep
_KINDS: dict[str, type[Error]] = {
    "Configuration": ConfigurationError,
    "Program": TaskFailed,
    "Restore": RestoreError,
    "Retry": RetryError,
    "Stopped": StoppedError,
    "TakenOver": StoppedError,
}
# The newest exceptions of functions, each with the text that the engine knows it by, and with whether it quotes a record.
_explained: deque[tuple[str, BaseException, bool]] = deque(maxlen=32)


def _users_frames(error: BaseException) -> TracebackType | None:
    """Returns the traceback from the first frame outside this package."""
    frames = error.__traceback__
    while frames is not None and frames.tb_frame.f_code.co_filename.startswith(_PACKAGE):
        frames = frames.tb_next
    return frames


def _headline(error: BaseException, *arguments: object) -> str:
    message = str(without_input(error) if isinstance(error, Exception) else error)
    return f"{type(error).__name__}: {redacted(message, arguments)}".removesuffix(": ")


def _says_later(error: BaseException) -> bool:
    return isinstance(error.__cause__ if isinstance(error, _RecordFailed) else error, RetryError)


def _reason_to_stop(error: BaseException) -> str | None:
    cause = error.__cause__ if isinstance(error, _RecordFailed) else error
    return str(cause) if isinstance(cause, ConfigurationError) else None


def _explain(error: BaseException, arguments: Sequence[tuple[str, object]]) -> str:
    """Returns the text of the engine's error for an exception. It shows none of the call's arguments, because it goes to logs."""
    way_out, origin = "Correct the program, then start it again", None
    if isinstance(error, _RecordFailed) and error.__cause__ is not None:
        if error.can_be_split:
            way_out = "To get such records as a second stream and go on, call .split_errors() after this function"
        arguments, origin, error = [("record", error.record)], error.origin, error.__cause__
    values = [value for _, value in arguments]
    headline = _headline(error, *values)
    lines = [without_quotes(headline, values)]
    lines += [f"  origin: {origin}"] if origin else []
    frames = traceback.extract_tb(_users_frames(error))
    # The first frame is the function that the pipeline was given. Later ones may be in libraries.
    lines += [f'  File "{frame.filename}", line {frame.lineno}, in {frame.name}: {frame.line}' for frame in frames[:1]]
    text = "\n".join(lines if _says_later(error) else [*lines, way_out])
    _explained.append((text, error, lines[0] != headline))
    return text


def _is_standard(file: str) -> bool:
    return file.startswith((sysconfig.get_path("stdlib"), _PACKAGE, "<")) and "site-packages" not in file.removeprefix(_PACKAGE)


def _failed(record: object, error: Exception, origin: str | None) -> Failed:
    """The text does not change with an edit elsewhere in the file, or an upgrade of Python."""
    frames = [at for at in traceback.extract_tb(_users_frames(error)) if not _is_standard(at.filename)]
    places = [f'  File "{os.path.basename(at.filename)}", in {at.name}\n    {at.line}' for at in frames]
    headline = re.sub(r" at 0x[0-9a-f]+", "", _headline(error, record)).encode(errors="backslashreplace").decode()
    placed = f"{headline} ({origin})" if origin and "fed by the test" not in origin else headline
    return Failed(record, placed, "\n".join(["Traceback (most recent call last):", *places, headline]))


def _without_steps(message: str) -> str:
    """Removes the steps that the package adds to the name of a stream, and the engine's type before a declared one. Texts stay."""
    message = re.sub(rf"({QUOTED})|\.try_map(?:_chunks|_partitions|_batch)?(?![\w/-])", r"\1", message)
    message = re.sub(rf"({QUOTED})|\.for_each_rdd(?![\w/-])", lambda found: found[1] or ".for_each_batch", message)
    return re.sub(r"\b(stores|wants) [^`]*? declared as ", r"\1 ", message)


def _spelled(message: str) -> tuple[str, BaseException | None, bool]:
    """Shortens a message of the engine around the text of an exception, which is the user's. Also returns that exception, and
    whether it quotes a record."""
    for text, cause, quotes_record in reversed(list(_explained)):
        if text in message:
            return text.join(map(_without_steps, message.split(text))), cause, quotes_record
    return _without_steps(message), None, False


def _of_engine(kind: str, message: str) -> Error:
    """Returns the exception for an error of the engine. If a function has caused it, its traceback ends in that function."""
    message, cause, quotes_record = _spelled(message)
    if cause is None:
        return _KINDS.get(kind, RestartError)(message)
    error = (StoppedError if kind == "Stopped" else TaskFailed)(message).with_traceback(_users_frames(cause))
    error.__cause__ = None if quotes_record else cause.with_traceback(_users_frames(cause))
    return error
