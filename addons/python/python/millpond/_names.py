"""The names that the console, metrics and errors have for the functions of a program."""

import functools
import itertools
import os
from collections.abc import Callable
from typing import Any

_ORIGINAL = "_millpond_original"


def wrapping[F: Callable[..., Any]](original: Callable[..., Any], wrapper: F) -> F:
    """Lets a function of the package count as the program's function that it calls."""
    setattr(wrapper, _ORIGINAL, original)
    return wrapper


def name_of(function: Any) -> str | None:
    """Returns None for a function of the package."""
    function = getattr(function, "__dict__", {}).get(_ORIGINAL, function)
    while isinstance(function, functools.partial):
        function = function.func
    if (getattr(function, "__module__", None) or "").partition(".")[0] in ("millpond", "_functools", "functools"):
        return None
    name: str = getattr(function, "__name__", type(function).__name__)
    if name == "<lambda>":
        return f"lambda at {os.path.basename(function.__code__.co_filename)}:{function.__code__.co_firstlineno}"
    return name


def unique(name: str, taken: set[str]) -> str:
    """Returns the name, with a number if it is taken, and takes it."""
    names = itertools.chain([name], (f"{name} ({number})" for number in itertools.count(2)))
    name = next(one for one in names if one not in taken)
    taken.add(name)
    return name
