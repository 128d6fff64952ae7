"""The calls in which this package differs from the last release, as the upgrade steps rewrite them.

`scripts/fixtures` replaces this file with the one in `legacy` that has the name of the release.
"""

from typing import Any

import millpond as mp

EVERY_BATCH: dict[str, Any] = {"every_batch": True}
"""For a `transform` that has output for empty batches."""
PATCHES: dict[str, Any] = {"patches": True}
"""For an upsert that keeps the columns which a record lacks."""


def context(application: str, **settings: Any) -> mp.StreamingContext:
    return mp.StreamingContext(application, **settings)
