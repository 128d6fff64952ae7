"""Notices a time that a parser cuts to the microseconds that Python has."""

import re
from datetime import datetime, time, timedelta
from typing import Any

from millpond import _doubts

FINER = re.compile(r"[.,]\d{6}0*[1-9]\d*(?![\d\s,\]}eE])")
"""Finds a fraction with more than six places, unless it ends like a number of JSON."""


def doubt() -> None:
    _doubts.raise_("cut_time", "a time is finer than the microseconds that Python has")


def is_time(annotation: Any) -> bool:
    """Pydantic has classes such as `AwareDatetime`."""
    if getattr(annotation, "__module__", None) == "pydantic.types":
        return getattr(annotation, "__name__", "").endswith("Datetime")
    return annotation in (datetime, time, timedelta)
