"""Checks every link, anchor and picture in a built book. With ONLINE=1, also requests the links to other sites."""

import os
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit
from urllib.request import Request, urlopen


class Page(HTMLParser):
    def __init__(self, path):
        super().__init__()
        self.anchors, self.links = set(), set()
        self.feed(path.read_text())

    def handle_starttag(self, tag, attributes):
        for name, value in attributes:
            if name == "id":
                self.anchors.add(value)
            elif name in ("href", "src") and tag != "base":
                self.links.add(value)


def unreachable(links):
    for link in sorted(links):
        try:
            urlopen(Request(link, headers={"User-Agent": "millpond-book"}), timeout=20).close()
        except OSError as error:
            yield f"{link}: {error}"


def main(book):
    pages = {path: Page(path) for path in book.rglob("*.html")}
    problems = [] if pages else [f"{book} has no pages"]
    external = set()
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme == "data" or url.hostname in ("127.0.0.1", "localhost"):
                continue
            if url.scheme in ("http", "https"):
                external.add(link)
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not (target.is_file() and target.is_relative_to(book)):
                problems.append(f"{path.relative_to(book)}: {link} is not in the book")
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                problems.append(f"{path.relative_to(book)}: {link} does not match any heading")
    is_online = os.environ.get("ONLINE") == "1"
    if is_online:
        problems += unreachable(external)
    if problems:
        sys.exit("\n".join(problems))
    print(f"book: the links between {len(pages)} pages are valid")
    print(f"book: {len(external)} links to other sites", "answer" if is_online else "were NOT requested; ONLINE=1 does that")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
