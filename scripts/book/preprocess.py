"""An mdBook preprocessor. Redirects links that leave docs/."""

import base64
import json
import mimetypes
import os
import re
import sys
from pathlib import Path

DOCS = Path("docs")


def chapters(items):
    return [item["Chapter"] for item in items if isinstance(item, dict) and "Chapter" in item]


def redirect(link, page):
    """Returns where a link leads in the built book, which contains only docs/, or the Path of a file outside of it."""
    if link.startswith(("#", "http")):
        return link
    # The release notes include CHANGELOG.md, whose links start at the root.
    base = Path() if page.name == "release-notes.md" else page.parent
    path, mark, anchor = link.partition("#")
    target = Path(os.path.normpath(base / path))
    if not target.exists():
        sys.exit(f"{page}: the target of {link} does not exist")
    if target.is_relative_to(DOCS):
        return os.path.relpath(target, page.parent) + mark + anchor
    if target.suffix in (".png", ".svg"):
        return f"data:{mimetypes.guess_type(target)[0]};base64,{base64.b64encode(target.read_bytes()).decode()}"
    return target


def rewrite(text, link, page):
    """Returns a link for the built book. A file outside of it is named by its path in the repository."""
    target = redirect(link, page)
    if not isinstance(target, Path):
        return f"[{text}]({target})"
    return f"`{target}`" if str(target).endswith(text.strip("`")) else f"{text} (`{target}`)"


def process(items):
    """Changes the chapters in place, and returns their paths."""
    pages = set()
    for chapter in chapters(items):
        pages |= process(chapter["sub_items"])
        if chapter["path"]:
            page = DOCS / chapter["path"]
            pages.add(page)
            chapter["content"] = re.sub(
                r"(?ms)^```.*?^```|\[([^\[\]]*)\]\(([^)\s]+)\)",
                lambda found: rewrite(found[1], found[2], page) if found[2] else found[0],
                chapter["content"],
            )
    return pages


def main():
    _, book = json.load(sys.stdin)
    pages = process(book["items"])
    if unlisted := set(DOCS.rglob("*.md")) - pages - {DOCS / "SUMMARY.md"}:
        sys.exit(f"docs/SUMMARY.md does not list {', '.join(sorted(map(str, unlisted)))}")
    json.dump(book, sys.stdout)


if __name__ == "__main__" and sys.argv[1:2] != ["supports"]:
    main()
