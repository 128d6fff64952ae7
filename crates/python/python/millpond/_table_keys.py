"""Notices that the annotation of a Postgres table's rows has changed the type of its keys, which only a change shows."""

import functools
from typing import Any

ENDING = ".key-types"
Seen = tuple[int, str, set[str]]
"""The newest generation, the annotation, and the types of the keys."""


def watch(edits: Any, name: str) -> None:
    """Adds the state `NAME.key-types` to the stream of a table's edits."""
    annotation = edits._node.origin().arguments.get("row_types")
    if annotation is not None and not edits._plan.is_shared:
        types = edits.flat_map(lambda edit: [] if edit[2] is None else [("types", (edit[1], _type_of(edit[2])))])
        types.update_active_by_key(name + ENDING, functools.partial(_checked, name, annotation)).hidden()


def _type_of(key: object) -> str:
    return f"({', '.join(map(_type_of, key))})" if isinstance(key, tuple) else type(key).__name__


def _checked(name: str, annotation: str, keys: list[tuple[int, str]], seen: Seen | None) -> Seen:
    """One annotation can give several types, as for the date `infinity`. A new generation replaces all rows."""
    newest, earlier, types = seen or (0, annotation, set())
    for generation, found in keys:
        if generation > newest:
            newest, types = generation, set()
        elif earlier != annotation and found not in types:
            raise TypeError(
                f"table `{name}` has keys of the type {' or '.join(sorted(types))}, but the annotation of its rows now makes them "
                f"{found}, so no change would find its row. Keep the old annotation for the primary key, or read the table "
                "with a source and a table of new names"
            )
        earlier = annotation
        types.add(found)
    return newest, annotation, types
