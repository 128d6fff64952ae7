"""The public names of the Python package, with their parameters and docstrings."""

import ast
import copy
import re
from collections.abc import Iterator
from pathlib import Path

type Function = ast.FunctionDef | ast.AsyncFunctionDef


def signature(name: str, function: Function) -> str:
    """Leaves out the annotations, which editors show better."""
    if any(ast.unparse(decorator) == "property" for decorator in function.decorator_list):
        return name
    parameters = copy.deepcopy(function.args)
    for parameter in (node for node in ast.walk(parameters) if isinstance(node, ast.arg)):
        parameter.annotation = None
    parameters.posonlyargs = [one for one in parameters.posonlyargs if one.arg != "self"]
    parameters.args = [one for one in parameters.args if one.arg not in ("self", "cls")]
    return f"{name}({ast.unparse(parameters)})"


def docstring(node: ast.Module | ast.ClassDef | Function) -> str:
    """Returns it as Markdown, in which a definition is an item of a list."""
    text = (ast.get_docstring(node) or "").replace("::\n", ":\n").partition("\n\n>>> ")[0]
    return re.sub(r"(?m)^(`.*`)\n    ", r"- \1: ", text)


def entry(head: str, text: str) -> str:
    return f"**`{head}`**: {text}" if text else f"**`{head}`**"


def members(body: list[ast.stmt], owner: str = "") -> Iterator[tuple[str, str]]:
    """Returns the name and the entry of each function and field. Of overloads, the last one counts."""
    for node, after in zip(body, [*body[1:], None], strict=True):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            name = owner if node.name == "__init__" else node.name
            yield name, entry(signature(name, node), docstring(node))
            if node.name == "__init__":
                yield from ((name, text) for name, text in members(node.body) if not text.endswith("**"))
        elif isinstance(node, ast.AnnAssign | ast.Assign):
            name = ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0]).removeprefix("self.")
            default = f" = {ast.unparse(node.value)}" if owner and node.value else ""
            text = after.value.value if isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant) else ""
            yield name, entry(name + default, " ".join(str(text).split()))


def of_class(node: ast.ClassDef, private: dict[str, ast.ClassDef]) -> dict[str, str]:
    """Includes what it inherits from private classes."""
    bases = (private.get(ast.unparse(base).partition("[")[0].rpartition(".")[2]) for base in node.bases)
    inherited = {name: text for base in bases if base for name, text in of_class(base, private).items() if name != base.name}
    return inherited | {name: text for name, text in members(node.body, node.name) if not name.startswith("_")}


def page(root: Path) -> Iterator[str]:
    modules = {path.stem: ast.parse(path.read_text()) for path in sorted((root / "addons/python/python/millpond").glob("*.py"))}
    imports = (node for node in modules["__init__"].body if isinstance(node, ast.ImportFrom))
    exported = {str(node.module).removeprefix("millpond."): [alias.name for alias in node.names] for node in imports}
    defined = (node.name for node in modules["testing"].body if isinstance(node, ast.ClassDef | ast.FunctionDef))
    exported["testing"] = [name for name in defined if not name.startswith("_")]
    public = {name for names in exported.values() for name in names}
    classes = [node for module in modules.values() for node in module.body if isinstance(node, ast.ClassDef)]
    private = {node.name: node for node in classes if node.name not in public}
    sections: dict[str, list[str]] = {}
    functions: dict[str, str] = {}
    for module in sorted(exported.keys() & modules.keys()):
        body, prefix = modules[module].body, "testing." if module == "testing" else ""
        functions |= {name: text.replace("`", f"`{prefix}", 1) for name, text in members(body) if name in exported[module]}
        for node in body:
            if isinstance(node, ast.ClassDef) and node.name in exported[module]:
                sections[prefix + node.name] = [docstring(node), *of_class(node, private).values()]
    for name in sorted(
        sections, key=lambda name: (name not in ("StreamingContext", "DStream"), name != "StreamingContext", name)
    ):
        yield from (f"## {name}", *sections[name])
    yield from ("## Functions", *functions.values())
