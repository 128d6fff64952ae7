"""The fixture `pond`. The wheel registers this module with pytest."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from millpond.testing import Pond


@pytest.fixture
def pond() -> Iterator[Callable[..., Pond]]:
    """Makes a `millpond.testing.Pond` from its arguments, and closes it after the test."""
    with ExitStack() as ponds:

        def make(*arguments: Any, **settings: Any) -> Pond:
            return ponds.enter_context(Pond(*arguments, **settings))

        yield make
