"""Describes the routes and metrics of a running console as lines."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

from lists import HERE

# The package chooses the values of these labels, so queries name them.
FIXED_LABELS = {"cursor", "outcome", "phase", "state"}


def get(address: str, path: str) -> tuple[int, str, str]:
    """Returns status, media type and body. A stream of events has no end, so its body is left out."""
    with closing(HTTPConnection(address, timeout=120)) as connection:
        connection.request("GET", path)
        with connection.getresponse() as answer:
            kind = answer.headers.get_content_type()
            return answer.status, kind, "" if kind == "text/event-stream" else answer.read().decode()


def route(address: str, path: str) -> list[str]:
    """Returns the path, its media type and the fields of its JSON, or nothing if it does not answer with 200."""
    status, kind, body = get(address, path)
    return [path, kind, *sorted(json.loads(body) if kind == "application/json" else [])] if status == 200 else []


def routes(address: str) -> Iterator[str]:
    """A server cannot list its routes, so this tries each path in its source."""
    source = "".join(file.read_text() for file in (HERE.parents[1] / "crates/console/src").rglob("*.rs"))
    for path in set(re.findall(r'"(/[\w/.-]*)"', source)):
        yield from (" ".join(found) for prefix in ("", "/tasks/0") if (found := route(address, prefix + path)))


def metrics(address: str) -> Iterator[str]:
    """Yields name, type and labels of each series."""
    kind = ""
    for line in get(address, "/metrics")[2].splitlines():
        if line.startswith("# TYPE "):
            kind = line.split()[3]
        elif not line.startswith("#"):
            labels = [f"{name}={value}" if name in FIXED_LABELS else name for name, value in re.findall(r'(\w+)="(.*?)"', line)]
            yield " ".join([re.split("[{ ]", line)[0], kind, *labels])


def missing(released: list[str], today: list[str]) -> list[str]:
    """Returns the released lines whose words no line of today has. Added fields and labels pass."""
    words = [set(line.split()) for line in set(today)]
    return [line for line in released if not any(set(line.split()) <= found for found in words)]
