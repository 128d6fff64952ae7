"""Prints types, bounds and signatures without what callers cannot see: names of parameters, order and place of bounds."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from .items import Json, variant


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def declared(generics: Json) -> list[Json]:
    """Returns the generic parameters, without those that stand for an `impl Trait`."""
    return [param for param in generics["params"] if not param["kind"].get("type", {}).get("is_synthetic")]


@dataclass(frozen=True)
class Printer:
    """Prints in one scope, whose generic parameters are numbered."""

    name_of: Callable[[Json], str]
    numbered: dict[str, str] = field(default_factory=dict)
    self_type: str = ""

    def within(self, generics: Json) -> "Printer":
        numbered = dict(self.numbered)
        for param in declared(generics):
            prefix = "'l" if "lifetime" in param["kind"] else "T"
            numbered[param["name"]] = prefix + str(sum(name.startswith(prefix) for name in numbered.values()))
        return replace(self, numbered=numbered)

    def generic(self, name: str) -> str:
        return self.numbered.get(name, name)

    def type(self, value: Json) -> str:
        kind, inner = variant(value)
        match kind:
            case "resolved_path":
                text = self.path(inner)
                return "Self" if text == self.self_type else text
            case "generic" | "primitive" | "lifetime" | "outlives" | "param":
                return self.generic(inner)
            case "type":
                return self.type(inner)
            case "const" | "constant":
                return self.generic(inner["expr"])
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {self.generic(inner['len'])}]"
            case "borrowed_ref":
                lifetime = f"{self.generic(inner['lifetime'])} " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = self.bounds([{"trait_bound": trait} for trait in inner["traits"]])
                return f"dyn {traits}" + (f" + {self.generic(inner['lifetime'])}" if inner["lifetime"] else "")
            case "trait_bound":
                scope = self.within({"params": inner["generic_params"]})
                return ("?" if inner.get("modifier") == "maybe" else "") + scope.path(inner["trait"])
            case "use":
                return f"use<{', '.join(map(self.type, inner))}>"
            case "function_pointer":
                return self.within({"params": inner["generic_params"]}).function(inner)
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}{self.arguments(inner['args'])}"
        raise SystemExit(f"semver: rustdoc wrote a type of the unknown kind `{kind}`; add it to {__file__}")

    def path(self, path: Json) -> str:
        return self.name_of(path) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = variant(arguments)
        if kind == "parenthesized":
            return self.call(map(self.type, inner["inputs"]), inner["output"])
        parts = [text for text in map(self.type, inner["args"]) if text != "'_"]
        for constraint in inner["constraints"]:
            kind, value = variant(constraint["binding"])
            parts.append(constraint["name"] + (f" = {self.type(value)}" if kind == "equality" else f": {self.bounds(value)}"))
        return angled(parts)

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(sorted(map(self.type, bounds)))

    def call(self, inputs: Iterable[str], output: Json) -> str:
        return f"({', '.join(inputs)})" + (f" -> {self.type(output)}" if output else "")

    def function(self, function: Json) -> str:
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if function["header"][f"is_{word}"])
        parameters = self.parameters(function["generics"]) if "generics" in function else ""
        inputs = ("self: " * (name == "self") + self.type(type) for name, type in function["sig"]["inputs"])
        return f"{qualifiers}fn{parameters}{self.call(inputs, function['sig']['output'])}"

    def parameters(self, generics: Json) -> str:
        parts = []
        for param in declared(generics):
            kind, inner = variant(param["kind"])
            text = self.generic(param["name"]) + (f": {self.type(inner['type'])}" if kind == "const" else "")
            if default := inner.get("default"):
                text += f" = {default if kind == 'const' else self.type(default)}"
            parts.append(text)
        return angled(parts)

    def predicates(self, generics: Json) -> frozenset[str]:
        """Returns each bound by itself, whether it is written at its parameter or after `where`."""
        found: set[str] = set()
        subjects = [(self, self.generic(param["name"]), variant(param["kind"])[1]) for param in declared(generics)]
        for _, inner in map(variant, generics["where_predicates"]):
            scope = self.within({"params": inner.get("generic_params", [])})
            subjects.append((scope, scope.type(inner["type"]) if "type" in inner else self.generic(inner["lifetime"]), inner))
        for scope, subject, inner in subjects:
            bounds = [*map(scope.type, inner.get("bounds", [])), *map(scope.generic, inner.get("outlives", []))]
            found.update(f"{subject}: {bound}" for bound in bounds)
        return frozenset(found)
