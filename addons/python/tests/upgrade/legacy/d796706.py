"""`api.py` for the package of d796706b, which has an edition and allows doubts by name."""

import os
from typing import Any

import millpond as mp

EVERY_BATCH: dict[str, Any] = {}
PATCHES: dict[str, Any] = {}

ALLOWED = {
    "calendar": {"late_records": "days"},
    "collections": {"late_records": "group best different early"},
    "event_time": {
        "late_records": "sliding session join_between left_join_between in_time_order drop_duplicates_within map_with_state"
    },
    "groups": {"late_records": "best group different seen last.versions"},
    "long_lists": {"late_records": "order join"},
    "shuffles": {"shortened_key": "by-value.out"},
    "upserts": {"enum_in_key": "totals", "omitted_column": "profiles"},
    "values": {"skipped_empty_batches": "window"},
}
"""What each application relies on, and where."""


def context(application: str, **settings: Any) -> Any:
    if not os.environ.get("MILLPOND_UPGRADE_EDITION"):
        return mp.StreamingContext(application, **settings)
    app = mp.StreamingContext(application, edition=2, **settings)
    for doubt, places in ALLOWED.get(application.split("-")[0], {}).items():
        for place in places.split():
            app.allow(doubt, place)
    return app
