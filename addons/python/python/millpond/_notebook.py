"""Tables and charts that follow a running application. They are plain HTML, so they need no extension of Jupyter."""

import contextvars
import time
from collections.abc import Callable, Iterable, Sequence
from html import escape
from typing import Any

from millpond import _process
from millpond.errors import StoppedError

# Drawing reads all keys, so it gets at most this share of the time.
_DRAWING_SHARE = 0.2
_ROW, _LABEL, _BAR = 24, 160, 360


def table(rows: Sequence[dict[str, Any]]) -> str:
    if not rows:
        return "<p>No keys yet.</p>"
    head = "".join(f"<th>{escape(name)}</th>" for name in rows[0])
    body = "".join("<tr>" + "".join(f"<td>{escape(str(cell))}</td>" for cell in row.values()) + "</tr>" for row in rows)
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


def bars(items: Sequence[tuple[Any, Any]]) -> str:
    if not items:
        return table([])
    if not all(isinstance(value, int | float) for _, value in items):
        raise TypeError("a bar chart needs numbers. Pass by=, a function from a state to a number")
    greatest, parts = max(abs(value) for _, value in items) or 1, []
    for row, (key, value) in enumerate(items):
        width, top = _BAR * abs(value) / greatest, row * _ROW
        parts.append(
            f'<text x="{_LABEL - 8}" y="{top + 16}" text-anchor="end">{escape(f"{key!s:.22}")}</text>'
            f'<rect x="{_LABEL}" y="{top + 3}" width="{width:.0f}" height="{_ROW - 6}" fill="{"#c2553c" if value < 0 else "#3b82b8"}"/>'
            f'<text x="{_LABEL + width + 6:.0f}" y="{top + 16}">{value:,{"d" if isinstance(value, int) else ".6g"}}</text>'
        )
    size = f'width="{_LABEL + _BAR + 110}" height="{len(items) * _ROW}"'
    return f'<svg {size} role="img" aria-label="Bar chart of the state" font-size="13" fill="currentColor">{"".join(parts)}</svg>'


def follow(html: Callable[[], str], batches: Iterable[object]) -> None:
    """Displays something in the current cell, and again after batches that have changed it."""
    import IPython.display

    display: Any = IPython.display
    shown = html()
    handle = display.display(display.HTML(shown), display_id=True)

    def refresh() -> None:
        nonlocal shown
        due = 0.0
        try:
            for _ in batches:
                if (began := time.monotonic()) < due:
                    continue
                if (new := html()) != shown:
                    shown = new
                    handle.update(display.HTML(shown))
                due = began + (time.monotonic() - began) / _DRAWING_SHARE
        except StoppedError:
            pass
        except Exception as error:
            handle.update(display.HTML(f"{shown}<pre>{escape(f'{type(error).__name__}: {error}')}</pre>"))

    if handle is not None:
        # The kernel finds the cell in the context.
        context = contextvars.copy_context()
        _process.in_background(lambda: context.run(refresh))
