"""Notices keys of a table that no change and no partner in a join would find, because of their type."""

import functools
import operator
import re
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Any

from millpond import _codec

ENDING = ".key-types"
Seen = tuple[int, str, set[str]]
"""The newest generation, the annotation, and the types of the keys."""


def add_check(name: str, check: Callable[[Any, Any], object], *inputs: tuple[Any, Callable[[Any], object]]) -> None:
    """Adds the state `NAME.key-types`. `check` updates it with the pairs that each function finds in the records of its stream."""
    streams = (one._of(one._step("flat_map", find, can_be_split=False)) for one, find in inputs)
    found = functools.reduce(lambda one, other: one._then("union", other, of_any_slides=name + ENDING), streams)
    if found._plan.is_shared:
        found = found.reduce_by_key(operator.or_).shuffle(f"{name}{ENDING}-keys")
    found.update_active_by_key(name + ENDING, check).hidden()


def _add_type_check(name: str, check: Callable[[Any, Any], object], *inputs: tuple[Any, Callable[[Any], Any]]) -> None:
    """Like `add_check`, for values that are no sets. The tasks of a cluster send each of them once."""

    def in_sets(find: Callable[[Any], Any], record: object) -> list[tuple[str, set[Any]]]:
        return [(key, {value}) for key, value in find(record)]

    if inputs[0][0]._plan.is_shared:
        with_sets = ((one, functools.partial(in_sets, find)) for one, find in inputs)
        add_check(name, lambda sets, seen: check(sorted(set().union(*sets)), seen), *with_sets)
    else:
        add_check(name, check, *inputs)


def watch(edits: Any, name: str) -> None:
    """Checks the types of the keys in a table's edits."""
    annotation = edits._node.origin().arguments.get("row_types")
    if annotation is not None:
        check = functools.partial(_checked, name, annotation)
        _add_type_check(name, check, (edits, lambda edit: [] if edit[2] is None else [("types", (edit[1], _type_of(edit[2])))]))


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


def watch_join(name: str, left: Any, right: Any, on: Callable[[Any], object] | None) -> None:
    """Checks the types of the keys on both sides of a join of tables."""

    def of_row(side: int, pair: tuple[Any, Any]) -> list[tuple[str, tuple[int, str]]]:
        if pair[1] is None:
            return []
        family, form = _form(on(pair[1]) if on and side == 0 else pair[0], merges=not left._plan.is_inherited())
        # Sides without any common kind of key are noted under the empty text.
        kind = re.sub(r"moment -?\d+", "datetime", family).replace("fraction", "int")
        return [(family, (side, form)), *([("", (side + 2, kind))] if "NoneType" not in kind else [])]

    def check(new: list[tuple[int, str]], seen: set[tuple[int, str]] | None) -> set[tuple[int, str]]:
        seen = {*new, *(seen or ())}
        ours, theirs = (sorted(form for side, form in seen if side % 2 == wanted) for wanted in (0, 1))
        if ours and theirs and (len({*ours, *theirs}) > 1 if new[0][0] < 2 else set(ours).isdisjoint(theirs)):
            raise TypeError(
                f"join `{name}` looks for keys of the type {' or '.join(ours)} among keys of the type {' or '.join(theirs)}, which "
                "never match, even if Python calls them equal. Convert one side, and give the join and any changed table a new name"
            )
        return seen

    _add_type_check(name, check, (left.updates(), functools.partial(of_row, 0)), (right.updates(), functools.partial(of_row, 1)))


def _form(key: Any, merges: bool) -> tuple[str, str]:
    """Returns a text that equal keys share, and one that differs if the engine stores them differently.

    Without `merges`, a table may have 19 and 19.0 as two keys, and one instant in two offsets too.
    """
    if type(key) in (str, int):
        return type(key).__name__, type(key).__name__
    cls, fields = type(key), _codec.fields_of(type(key))
    own = cls.__name__ if fields or isinstance(key, Enum) else ""
    if fields or isinstance(key, tuple):
        parts = [_form(part, merges) for part in ([getattr(key, field) for field in fields] if fields else key)]
        families, forms = (", ".join(part[at] for part in parts) for at in (0, 1))
        return f"{'' if isinstance(key, tuple) else own}({families})", f"{own}({forms})"
    if merges and isinstance(key, float) and key.is_integer():
        return "int", "int"
    if isinstance(key, datetime) and key.tzinfo:
        if merges:
            return "moment 0", "datetime with a zone"
        # Offsets change at quarters of an hour, so only the keys within one need the same.
        return f"moment {int(key.timestamp() // 900)}", f"datetime in {getattr(key.tzinfo, 'key', None) or format(key, '%z')}"
    if cls.__module__ == "numpy" and not key.shape:
        return _form(key.item(), merges)
    plain = next((one for one in (bool, int, float, Decimal, str) if isinstance(key, one)), cls).__name__
    if isinstance(key, int | float | Decimal):
        return "int" if Decimal(key) == Decimal(key).to_integral_value() else "fraction", own or plain
    return plain, own or plain
