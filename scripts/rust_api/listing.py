"""States what programs can rely on: paths, signatures, fields, variants, implemented traits and Cargo features."""

import re
from collections.abc import Iterator
from dataclasses import replace

from .facts import Fact
from .items import Item, Items, Json, is_internal, variant
from .signatures import Printer

# Stable Rust cannot name these, and they differ between its versions.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# Modules of the standard library whose items are clear without the module's name.
WELL_KNOWN = {"boxed", "clone", "cmp", "convert", "default", "marker", "ops", "option", "panic", "result", "string", "vec"}


def features(package: Json) -> Iterator[Fact]:
    """Yields each feature, with the other features of the package that it enables."""
    table = package["features"]
    for name in table:
        enabled = [name]
        for feature in enabled:
            enabled += [other for other in table[feature] if other in table and other not in enabled]
        yield Fact(f"{package['name']}/{name}", "feature", provides=frozenset(enabled[1:]))


def bounded(path: str, statement: str, predicates: frozenset[str]) -> Fact:
    # `?Sized` is the one bound that allows more.
    relaxed = frozenset(predicate for predicate in predicates if predicate.endswith("?Sized"))
    return Fact(path, statement, provides=relaxed, requires=predicates - relaxed)


def where(predicates: frozenset[str]) -> str:
    return f" where {', '.join(sorted(predicates))}" if predicates else ""


class Listing:
    """Describes each item under one of its paths: the one in `released` if possible, so that an item can move."""

    def __init__(self, items: Items, released: set[Fact]) -> None:
        self.items = items
        described = {fact.path for fact in released if not fact.statement.startswith("= ")}
        self.names = {
            item: min(paths, key=lambda path: (path not in described, len(path), path))
            for item, paths in items.paths.items()
            if item.json and item.kind != "variant"
        }
        # An item that had no public path keeps its name when it gets one.
        unnamed = {name for fact in released for name in re.findall(r"\b_::\w+", str(fact))}
        for item, name in self.names.items():
            if name not in described and f"_::{item.definition[-1]}" in unnamed:
                self.names[item] = f"_::{item.definition[-1]}"
        self.pending = list(self.names)

    def facts(self) -> Iterator[Fact]:
        for item, paths in self.items.paths.items():
            name = self.name(item)
            if item.kind == "module" and item.json:
                yield from (Fact(path, "module") for path in paths)
            else:
                yield from (Fact(path, f"= {name}") for path in paths if path != name)
        while self.pending:
            item = self.pending.pop()
            if item.kind != "module":
                yield from self.describe(item)

    def name(self, item: Item) -> str:
        if item in self.names:
            return self.names[item]
        crate, last = item.definition[0], item.definition[-1]
        if crate in ("std", "core", "alloc"):
            return last if item.definition[1] in WELL_KNOWN else f"{item.definition[1]}::{last}"
        if item.json and item.kind in ("struct", "enum", "type_alias") and not is_internal(item.json):
            # A type without a public path can still be returned and used.
            self.names[item] = f"_::{last}"
            self.pending.append(item)
        return f"_::{last}" if item.crate or crate.startswith("millpond") else f"{crate}::{last}"

    def printer(self, crate: Json) -> Printer:
        return Printer(lambda path: self.name(self.items.resolve(crate, path["id"], path["path"].split("::")[-1])))

    def describe(self, item: Item) -> Iterator[Fact]:
        path, printer = self.names[item], self.printer(item.crate)
        kind, inner = variant(item.json["inner"])
        if kind not in ("struct", "enum", "trait"):
            yield from self.member(path, item.json, printer)
            return
        printer = printer.within(inner["generics"])
        yield bounded(path, kind + printer.parameters(inner["generics"]), printer.predicates(inner["generics"]))
        if kind == "trait":
            yield from self.trait(path, item.crate, inner, printer)
        elif kind == "struct":
            yield from self.fields(path, item.crate, item.json, printer)
        else:
            cases = self.items.members(item.crate, inner["variants"])
            if "non_exhaustive" not in item.json["attrs"] and len(cases) == len(inner["variants"]):
                yield Fact(path, f"is one of {', '.join(case['name'] for case in cases)}")
            for case in cases:
                discriminant = case["inner"]["variant"]["discriminant"]
                yield Fact(f"{path}::{case['name']}", "variant" + (f" = {discriminant['value']}" if discriminant else ""))
                yield from self.fields(f"{path}::{case['name']}", item.crate, case, printer)
        yield from self.implementations(path, item, inner["implementations" if kind == "trait" else "impls"])

    def member(self, path: str, item: Json, printer: Printer) -> Iterator[Fact]:
        """Describes a function, constant, alias or macro."""
        kind, inner = variant(item["inner"])
        if kind in ("macro", "proc_macro"):
            yield Fact(path, "macro")
            return
        generics = inner.get("generics", {"params": [], "where_predicates": []})
        printer = printer.within(generics)
        if kind == "function":
            statement = printer.function(inner)
            if inner["header"]["is_const"]:
                yield Fact(path, "is const")
        else:
            value = printer.type(inner["type"]) if inner["type"] else printer.bounds(inner["bounds"])
            statement = f"{kind}{printer.parameters(generics)} {value}".rstrip()
        yield bounded(path, statement, printer.predicates(generics))

    def fields(self, path: str, crate: Json, item: Json, printer: Printer) -> Iterator[Fact]:
        shape, inner = variant(variant(item["inner"])[1]["kind"])
        ids = inner["fields"] + [None] * inner["has_stripped_fields"] if isinstance(inner, dict) else inner or []
        fields = self.items.members(crate, ids)
        for field in fields:
            yield Fact(f"{path}.{field['name']}", printer.type(field["inner"]["struct_field"]))
        if len(fields) == len(ids) and "non_exhaustive" not in item["attrs"]:
            names = ", ".join(sorted(field["name"] for field in fields))
            yield Fact(path, "is unit" if inner is None else f"is ({names})" if shape == "tuple" else f"is {{{names}}}")

    def trait(self, path: str, crate: Json, trait: Json, printer: Printer) -> Iterator[Fact]:
        members = [crate["index"][str(id)] for id in trait["items"]]
        default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        required = {member["name"] for member in members for kind, inner in member["inner"].items() if not inner[default[kind]]}
        statement = f"{'unsafe ' * trait['is_unsafe']}to implement, extends ({printer.bounds(trait['bounds'])})"
        yield Fact(path, statement, requires=frozenset(required))
        if trait["is_dyn_compatible"]:
            yield Fact(path, "is dyn compatible")
        for member in self.items.members(crate, trait["items"]):
            for fact in self.member(f"{path}::{member['name']}", member, printer):
                # More bounds break callers, and fewer break implementations.
                yield Fact(fact.path, fact.statement + where(fact.provides | fact.requires))

    def implementations(self, path: str, owner: Item, ids: list[int | None]) -> Iterator[Fact]:
        traits: dict[Fact, set[str]] = {}
        for item in self.items.members(owner.crate, ids):
            impl = item["inner"]["impl"]
            if impl["blanket_impl"] or impl["is_negative"] or self.is_listed_elsewhere(owner, impl):
                continue
            printer = self.printer(owner.crate).within(impl["generics"])
            target = printer.type(impl["for"])
            printer = replace(printer, self_type=target)
            header = bounded(path, "" if target == path else f" for {target}", printer.predicates(impl["generics"]))
            members = self.items.members(owner.crate, impl["items"])
            if not impl["trait"]:
                for member in members:
                    for fact in self.member(f"{path}::{member['name']}", member, printer):
                        predicates = fact.provides | fact.requires | header.provides | header.requires
                        yield bounded(fact.path, fact.statement + header.statement, predicates)
            elif (trait := printer.path(impl["trait"])) not in UNSTABLE_TRAITS:
                types = ((member["name"], member["inner"].get("assoc_type")) for member in members)
                trait += "".join(sorted(f", {name} = {printer.type(inner['type'])}" for name, inner in types if inner))
                traits.setdefault(header, set()).add(trait)
        for header in traits:
            if header.provides or header.requires:
                yield from (replace(header, statement=f"impl {trait}{header.statement}") for trait in traits[header])
            else:
                yield Fact(path, f"impls{header.statement}", provides=frozenset(traits[header]))
                if self.items.with_internal:
                    # The released version of one of them may have had bounds.
                    yield from (Fact(path, f"impl {trait}{header.statement}") for trait in traits[header] if header.statement)

    def is_listed_elsewhere(self, owner: Item, impl: Json) -> bool:
        """Whether the block belongs to another type of the crate, or involves an internal type or trait."""
        if impl["trait"]:
            trait = self.items.resolve(owner.crate, impl["trait"]["id"])
            if trait.crate and trait not in self.items.paths:
                return True
        path = impl["for"].get("resolved_path")
        target = self.items.resolve(owner.crate, path["id"]) if path else owner
        return target != owner and target.crate is owner.crate and target.kind != "type_alias"
