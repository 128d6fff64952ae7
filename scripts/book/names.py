"""Finds the names of the product that the README, the book and the examples show.

usage: names.py TREE > scripts/book/released-names.txt
"""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

RELEASED = Path(__file__).with_name("released-names.txt")
RUST_ITEM = re.compile(r"^ *pub (?:const |async )?(?:fn|struct|enum|trait|type|const) (\w+)", re.MULTILINE)
RUST_TRAIT = re.compile(r"^pub trait .*?^}", re.MULTILINE | re.DOTALL)
# These pages also name private and removed code.
INTERNAL = ("design.md", "run/upgrade.md")


def sources(tree: Path, pattern: str) -> Iterator[str]:
    """`PRODUCT` in the pattern stands for each folder of the product."""
    patterns = {pattern.replace("PRODUCT", folder) for folder in ("crates", "connectors", "addons", "testing")}
    paths = (path for each in patterns for path in tree.glob(each) if "target" not in path.relative_to(tree).parts)
    return (path.read_text() for path in paths)


def defined(tree: Path) -> set[str]:
    """Returns the public items of Rust, the definitions and parameters of Python, and the metrics, each after its kind."""
    names = set()
    for text in sources(tree, "PRODUCT/*/src/**/*.rs"):
        methods = [name for trait in RUST_TRAIT.findall(text) for name in re.findall(r"^    fn (\w+)", trait, re.MULTILINE)]
        names |= {f"rust {name}" for name in RUST_ITEM.findall(text) + methods}
        names |= {f"metric {name}" for name in re.findall(r'"(millpond_\w+)"', text)}
    for text in sources(tree, "addons/python/python/millpond/[a-z]*.py"):
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ClassDef):
                names.add(f"python {node.name}")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                names |= {f"python {name}" for name in (node.name, *(argument.arg for argument in node.args.kwonlyargs))}
    return {name for name in names if " _" not in name}


def shown(tree: Path) -> set[str]:
    """Returns the defined names that occur in code that users are shown."""
    pages = [path for path in tree.glob("docs/**/*.md") if not str(path.relative_to(tree / "docs")).startswith(INTERNAL)]
    code = [
        part for page in (tree / "README.md", *pages) for part in re.findall(r"```.*?```|`[^`\n]+`", page.read_text(), re.DOTALL)
    ]
    for pattern in "examples/**/*.rs", "examples/**/*.py", "PRODUCT/*/examples/**/*.rs", "PRODUCT/*/examples/**/*.py":
        code += (re.sub(r"(//|# ).*", "", text) for text in sources(tree, pattern))
    words = set(re.findall(r"\w+", "\n".join(code)))
    return {name for name in defined(tree) if name.split()[1] in words}


if __name__ == "__main__":
    print(*sorted(shown(Path(sys.argv[1]))), sep="\n")
