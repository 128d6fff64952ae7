"""Describes the public names of the installed Python package as lines, and checks whether such a line still holds."""

import inspect
import pkgutil
import re
from collections.abc import Iterator
from typing import Any, is_typeddict

import millpond

# Only the package calls these constructors.
RESULTS = {"Batches", "DStream", "EventStream", "LiveState", "Running", "Windowed"}
RESULTS |= {"Collection", "CoPartitioned", "Keyed", "List", "Map", "Parser", "Revised", "Schema", "SchemaFormat", "SortedMap"}
RESULTS |= {"Subscription", "Table"}
PROTOCOLS = {"__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__aiter__"}


def offered() -> Iterator[str]:
    """Yields the exported names, the classes of the public modules, and their members."""
    named = {f"millpond.{name}": getattr(millpond, name) for name in millpond.__all__}
    for module in (f"millpond.{found.name}" for found in pkgutil.iter_modules(millpond.__path__) if found.name[0] != "_"):
        for name, value in vars(pkgutil.resolve_name(module)).items():
            if name.startswith("_") or getattr(value, "__module__", None) != module:
                continue
            if name in millpond.__all__:
                yield f"{module}.{name}"
            elif inspect.isclass(value):
                named[f"{module}.{name}"] = value
    for path, value in named.items():
        yield line_of(path, value)
        if inspect.isclass(value):
            yield from members_of(path, value)


def members_of(path: str, cls: type) -> Iterator[str]:
    for base in cls.__mro__:
        if base in cls.__bases__ and base is not object and "._" not in base.__module__:
            yield f"{path} extends {base.__module__}.{base.__name__}"
        if base.__module__.startswith("millpond"):
            names = [name for name in vars(base) if not name.startswith("_") or name in PROTOCOLS]
            yield from (line_of(f"{path}.{name}", getattr(cls, name)) for name in names)


def signature_of(value: Any) -> inspect.Signature:
    """The keys of a `TypedDict` are the keyword arguments of the functions that unpack it."""
    if not is_typeddict(value):
        return inspect.signature(value)
    defaults = {key: inspect.Parameter.empty if key in value.__required_keys__ else None for key in value.__annotations__}
    return inspect.Signature([inspect.Parameter(key, inspect.Parameter.KEYWORD_ONLY, default=defaults[key]) for key in defaults])


def line_of(path: str, value: Any) -> str:
    is_constructed = inspect.isclass(value) and not issubclass(value, Exception) and value.__name__ not in RESULTS
    if not is_constructed and not inspect.isfunction(value):
        return path
    parameters = [parameter.replace(annotation=parameter.empty) for parameter in signature_of(value).parameters.values()]
    signature = re.sub(r"<class '(\w+)'>", r"\1", str(inspect.Signature(parameters)))
    return f"{path}{signature}{' async' * inspect.iscoroutinefunction(value)}"


def holds(line: str) -> bool:
    described, _, base = line.partition(" extends ")
    path, _, parameters = described.partition("(")
    try:
        value = pkgutil.resolve_name(path)
    except (ImportError, AttributeError):
        return False
    if base:
        return issubclass(value, pkgutil.resolve_name(base))
    if not parameters:
        return True
    old = eval(f"lambda {parameters.rpartition(')')[0]}: None")
    return callable(value) and inspect.iscoroutinefunction(value) == line.endswith(" async") and accepts_calls_of(old, value)


def accepts_calls_of(old: Any, new: Any) -> bool:
    """Returns whether each call of one function means the same to the other."""
    before, now = inspect.signature(old).parameters, signature_of(new).parameters
    for place, (name, was) in enumerate(before.items()):
        has_place = was.kind <= was.VAR_POSITIONAL
        is_single = was.kind not in (was.VAR_POSITIONAL, was.VAR_KEYWORD)
        if name not in now or (has_place and list(now).index(name) != place) or was.default not in (was.empty, now[name].default):
            return False
        if now[name].kind != was.kind and not (is_single and now[name].kind == was.POSITIONAL_OR_KEYWORD):
            return False
    added = [parameter for name, parameter in now.items() if name not in before]
    return all(one.default is not one.empty or one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) for one in added)
