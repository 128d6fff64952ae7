"""Models that were trained offline, and are replaced while the application runs."""

import os
import pathlib
import threading
from collections.abc import Callable, Sequence
from typing import Any

from millpond import _millpond
from millpond._functions import checked
from millpond.connectors import as_list
from millpond.errors import ConfigurationError
from millpond.kafka import KafkaTopic

File = bytes | str | os.PathLike[str]
# The one in use, one that is on its way, and those of tasks that are behind.
_LOADED_LIMIT = 4


class Versioned[M]:
    """What `load` has returned, as `model`, and the hash of its file as `version`. Other attributes are those of the model."""

    def __init__(self, model: M, version: str) -> None:
        self.model, self.version = model, version

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "model"), name)


class Deploy[M]:
    """A model for `map` and `map_batches`. All records of a batch get the same version.

    `file` is a path or the bytes of the model that is used until the first `replace`. `load` makes a model of such bytes, and refuses
    them by an exception. The application stores the file as the state `name`. A `Cluster` announces new versions `through` a topic.

    To roll back a model that stops the application, name its version in `instead_of`. `file` then takes its place.
    """

    def __init__(
        self,
        name: str,
        file: File,
        load: Callable[[bytes], M],
        *,
        through: KafkaTopic | None = None,
        instead_of: str | Sequence[str] | None = None,
    ) -> None:
        self._name, self._load, self._lock = name, checked(load, "Deploy"), threading.Lock()
        self._loaded: dict[bytes, M] = {}
        self._rig: _millpond.Rig | None = None
        topic = None if through is None else through._arguments
        self._native = _millpond.Deploy(name, self._checked(file), as_list(instead_of) or [], topic)

    def replace(self, file: File) -> str:
        """Loads a file of at most 30 MiB, blocks until it is durable, and returns its version. The next batch uses it."""
        if self._rig is None:
            return self._native.replace(self._checked(file))
        version, pieces = self._native.test_records(self._checked(file))
        self._rig.feed(f"{self._name}.files", [(None, piece, 0) for piece in pieces])
        return version

    def _checked(self, file: File) -> bytes:
        content = pathlib.Path(file).read_bytes() if isinstance(file, str | os.PathLike) else bytes(memoryview(file))
        try:
            self._model(content)
        except Exception as error:
            raise ConfigurationError(
                f"the file for model `{self._name}` is refused, because load has raised {error!r}"
            ) from error
        return content

    def _model(self, file: bytes) -> M:
        with self._lock:
            self._loaded[file] = self._loaded.pop(file) if file in self._loaded else self._load(file)
            if len(self._loaded) > _LOADED_LIMIT:
                del self._loaded[next(iter(self._loaded))]
            return self._loaded[file]

    def _arguments(self, bind: Callable[[Versioned[M]], object]) -> dict[str, Any]:
        """Returns those of a node whose function `bind` makes for each version."""
        return {
            "model": self._name,
            "deploy": self._native,
            "owner": self,
            "bind": lambda version, file: bind(Versioned(self._model(file), version)),
        }
