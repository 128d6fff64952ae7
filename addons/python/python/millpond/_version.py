"""The default `program_version`: a hash of the user's code that does not depend on the machine or on where the files are.

It covers the modules that build the pipeline or define its functions, and all of the user's modules that these import. Imports are read
from the source, because which modules are loaded differs between processes. Other installed packages count with their versions,
and their imports are not followed.
"""

import ast
import contextlib
import functools
import hashlib
import importlib.util
import os
import re
import sys
import traceback
import warnings
from collections.abc import Iterator
from pathlib import Path
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from millpond import _millpond

Callers = dict[CodeType, dict[str, Any]]
"""Code, with the globals of its module."""


def callers() -> Callers:
    """Returns the code that has called this package, and its callers unless they are installed packages."""
    frames = [frame for frame, _ in traceback.walk_stack(sys._getframe()) if not _is_given(frame.f_globals)]
    own = [frame for frame in frames if frame is frames[0] or not _is_installed(frame.f_code.co_filename)]
    return {frame.f_code: frame.f_globals for frame in own}


def of(builders: Callers, nodes: list[dict[str, Any]]) -> str:
    """Returns the version of a program."""
    packages = {_package(module) for module in builders.values()}
    parts, waiting, seen = {_millpond.__version__}, [], set()
    for code, module in [*builders.items(), *_functions_in(nodes)]:
        if str(file := module.get("__file__")).endswith(".py") and os.path.isfile(str(file)):
            waiting.append((str(file), module.get("__package__") or "", _package(module)))
        elif code is not None:
            parts.add(_described(code))
    while waiting:
        file, parent, package = found = waiting.pop()
        if found in seen:
            continue
        seen.add(found)
        # An installer writes the path of the interpreter into the first line of a script.
        source = re.sub(rb"\A#!.*", b"", Path(file).read_bytes().replace(b"\r\n", b"\n"))
        parts.add(hashlib.sha256(source).hexdigest())
        if _is_installed(file) and package not in packages:
            parts.update(path.name for path in _site_of(file).glob(f"{package}-*.dist-info"))
        else:
            waiting += [imported for name in _imports(source, parent) for imported in _files_of(name)]
    return hashlib.sha256(ascii(sorted(parts)).encode()).hexdigest()[:16]


def _package(module: dict[str, Any]) -> str:
    return str(module.get("__package__") or module.get("__name__")).partition(".")[0]


def _site_of(file: str) -> Path:
    """Returns the directory of installed packages that has a file, or else the file."""
    return next((parent for parent in Path(file).parents if parent.name in ("site-packages", "dist-packages")), Path(file))


def _is_installed(file: str) -> bool:
    return _site_of(file) != Path(file)


def _is_given(module: dict[str, Any]) -> bool:
    """Returns whether a module belongs to Python or to this package."""
    return _package(module) == "millpond" or _package(module) in sys.stdlib_module_names


def _functions_in(nodes: object) -> Iterator[tuple[CodeType | None, dict[str, Any]]]:
    """Finds the user's functions and classes behind this package's wrappers."""
    waiting, seen = [nodes], dict[int, object]()
    while waiting:
        if id(value := waiting.pop()) in seen:
            continue
        seen[id(value)] = value
        if isinstance(value, list | tuple | dict):
            waiting += value.values() if isinstance(value, dict) else value
        elif isinstance(value, functools.partial):
            waiting += [value.func, *filter(callable, value.args)]
        elif isinstance(value, MethodType):
            waiting.append(value.__func__)
        elif isinstance(value, FunctionType):
            used: list[Any] = []
            for cell in value.__closure__ or ():
                with contextlib.suppress(ValueError):  # The variable is not assigned yet.
                    used.append(cell.cell_contents)
            if not _is_given(value.__globals__):
                yield value.__code__, value.__globals__
                # In a notebook, it can call the functions of other cells.
                used += [] if "__file__" in value.__globals__ else map(value.__globals__.get, value.__code__.co_names)
            waiting += used if _package(value.__globals__) == "millpond" else filter(callable, used)
        elif callable(value):
            module = sys.modules.get(getattr(value, "__module__", None) or "")
            if isinstance(module, ModuleType) and not _is_given(vars(module)):
                yield None, vars(module)


def _described(code: object) -> str:
    """Describes code without a source file, or one of its constants."""
    if isinstance(code, CodeType):
        return repr([code.co_code, code.co_names, *map(_described, code.co_consts)])
    return repr(sorted(map(repr, code)) if isinstance(code, frozenset) else code)


def _imports(source: bytes, parent: str) -> list[str]:
    """Returns the full names of all that a module may import."""
    names = []
    # A module that cannot be parsed cannot be imported either.
    with contextlib.suppress(SyntaxError, ValueError), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Import):
                names += [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                with contextlib.suppress(ImportError):
                    module = importlib.util.resolve_name("." * node.level + (node.module or ""), parent)
                    names += [f"{module}.{alias.name}" for alias in node.names]
    return names


def _files_of(name: str) -> Iterator[tuple[str, str, str]]:
    """Finds a module and the packages above it without importing them. Each has its file, its parent and its topmost package."""
    package, *below = name.split(".")
    if _is_given({"__name__": package}):
        return
    try:
        spec = importlib.util.find_spec(package)
    except ImportError, ValueError:
        return
    if spec is None:
        return
    files, parent = [(Path(spec.origin or ""), spec.parent or "")], package
    directories = [Path(directory) for directory in spec.submodule_search_locations or ()]
    for part in below:
        files += [(directory / f"{part}.py", parent) for directory in directories]
        directories, parent = [directory / part for directory in directories], f"{parent}.{part}"
        files += [(directory / "__init__.py", parent) for directory in directories]
    yield from ((str(file), parent, package) for file, parent in files if file.suffix == ".py" and file.is_file())
