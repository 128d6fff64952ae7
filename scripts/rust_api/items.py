"""The items in rustdoc's JSON of several crates, and the paths under which programs can name them."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

Json = Any


def variant(value: Json) -> tuple[str, Json]:
    """Splits an enum of the JSON into its tag and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def is_internal(item: Json) -> bool:
    """Hidden items are not part of the API, except for deprecated ones, which once were shown."""
    return {"other": "#[doc(hidden)]"} in item["attrs"] and not item["deprecation"]


@dataclass(frozen=True)
class Item:
    """An item, identified by where it is defined. Only items of the given crates have `crate` and `json`."""

    definition: tuple[str, ...]
    kind: str
    crate: Json = field(default=None, compare=False, repr=False)
    json: Json = field(default=None, compare=False, repr=False)


class Items:
    """Resolves references and re-exports across crates."""

    def __init__(self, crates: list[Json], with_internal: bool) -> None:
        self.with_internal = with_internal
        own = (
            Item(tuple(entry["path"]), entry["kind"], crate, crate["index"][id])
            for crate in crates
            for id, entry in crate["paths"].items()
            if entry["crate_id"] == 0 and id in crate["index"]
        )
        self.own = {item: item for item in own}
        self.paths: dict[Item, list[str]] = {}
        for crate in crates:
            root = self.resolve(crate, crate["root"])
            self.walk(root, root.definition[0], ())

    def resolve(self, crate: Json, id: int, name: str = "") -> Item:
        entry = crate["paths"].get(str(id))
        if entry is None:
            return Item((name,), "private", crate, crate["index"].get(str(id)))
        item = Item(tuple(entry["path"]), entry["kind"])
        return self.own.get(item, item)

    def members(self, crate: Json, ids: list[int | None]) -> list[Json]:
        found = (crate["index"][str(id)] for id in ids if id is not None)
        return [item for item in found if self.with_internal or not is_internal(item)]

    def walk(self, item: Item, path: str, parents: tuple[Item, ...]) -> None:
        self.paths.setdefault(item, []).append(path)
        if item.kind == "module" and item.json and item not in parents:
            for name, child in self.exports(item):
                self.walk(child, f"{path}::{name}", (*parents, item))

    def exports(self, parent: Item) -> Iterator[tuple[str, Item]]:
        """Yields what `use parent::*` imports."""
        if not parent.json:
            yield "*", parent
            return
        kind, inner = variant(parent.json["inner"])
        named: list[tuple[str, Item]] = []
        globbed: list[tuple[str, Item]] = []
        for member in self.members(parent.crate, inner["variants" if kind == "enum" else "items"]):
            use = member["inner"].get("use")
            item = self.resolve(parent.crate, (use or member)["id"])
            if use and use["is_glob"]:
                globbed += self.exports(item)
            elif self.with_internal or not (item.json and is_internal(item.json)):
                name = (use or member)["name"]
                named.append((f"_{item.definition[-1]}" if name == "_" else name, item))
        yield from named
        values = ("function", "constant", "static")
        shadowed = {(name, item.kind in values) for name, item in named}
        yield from ((name, item) for name, item in globbed if (name, item.kind in values) not in shadowed)
