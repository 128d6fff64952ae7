"""Avro, Protobuf and JSON Schema, with a schema registry."""

import json
import os
from collections.abc import Callable, Mapping
from typing import Any


class Schema:
    """The source text of a schema. Make it with `avro`, `protobuf` or `json`."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        self._arguments: dict[str, Any] = {"references": []} | arguments

    @staticmethod
    def avro(schema: str | dict[str, Any] | list[Any]) -> Schema:
        """Takes the JSON of an `.avsc` file, as text or parsed."""
        return Schema({"kind": "avro", "text": _text(schema)})

    @staticmethod
    def protobuf(text: str, *, message: str | None = None) -> Schema:
        """Takes the text of a `.proto` file. A sink writes its first message, unless `message` names another one."""
        return Schema({"kind": "protobuf", "text": text, "message": message})

    @staticmethod
    def json(schema: str | dict[str, Any]) -> Schema:
        """Takes a JSON Schema, as text or parsed."""
        return Schema({"kind": "json", "text": _text(schema)})

    def reference(self, target: str, subject: str, schema: Schema) -> Schema:
        """Returns this schema with one that it uses, and that the registry has under `subject`.

        `target` is the full name of an Avro type, the path of an `import`, or the value of a `$ref`.
        """
        return Schema(self._arguments | {"references": [*self._arguments["references"], (target, subject, schema._arguments)]})


def _text(schema: object) -> str:
    return schema if isinstance(schema, str) else json.dumps(schema)


class SchemaFormat:
    """Writes the keys or the values of a `KafkaSink`. `SchemaRegistry.format` makes it."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        self._arguments = arguments


class SchemaRegistry:
    """A server with the API of Confluent's Schema Registry. `url` can name several servers of one registry, with commas.

    While it is away, a pipeline that needs it waits. `basic_auth` is a user and a password. `bearer_token`
    is called for each request. `root_certificate` is a PEM file to trust instead of the system's certificates.
    """

    def __init__(
        self,
        url: str,
        *,
        basic_auth: tuple[str, str] | None = None,
        bearer_token: Callable[[], str] | None = None,
        headers: Mapping[str, str] | None = None,
        root_certificate: str | os.PathLike[str] | None = None,
    ) -> None:
        self._arguments: dict[str, Any] = {
            "url": url,
            "basic_auth": basic_auth,
            "bearer_token": bearer_token,
            "settings": dict(headers or {}),
            "root_certificate": root_certificate and os.fspath(root_certificate),
        }

    def format(self, schema: Schema, *, subject: str = "topic", registered_only: bool = False) -> SchemaFormat:
        """Returns a format for a `KafkaSink`. Its first record registers the schema, unless `registered_only` is set.

        `subject` is `"topic"` for `TOPIC-value` and `TOPIC-key`, `"record"`, `"topic_and_record"`, or the name itself.
        """
        if not isinstance(schema, Schema):
            raise TypeError("format needs a Schema, such as Schema.avro(text)")
        return SchemaFormat(self._arguments | schema._arguments | {"subject": subject, "registered_only": registered_only})


def arguments_of(value: Schema | SchemaFormat | SchemaRegistry | None, cls: type, name: str) -> dict[str, Any] | None:
    """Checks the argument of a connector. The message leaves it out, because it may be a URL with a password."""
    if value is not None and not isinstance(value, cls):
        raise TypeError(f"{name} must be a {cls.__name__}, but it is a {type(value).__name__}")
    return None if value is None else value._arguments
