"""A start refuses settings that the state of an operator does not fit."""

import millpond as mp
import pytest


def windows(pairs, kind="tumbling"):
    return getattr(pairs.event_time("time", lambda pair: pair[1], out_of_orderness=0), kind)(5)


def table(pairs, is_join):
    left, right = pairs.to_table("left"), pairs.to_table("right")
    return (left.join("s", right) if is_join else pairs.to_table("s")).updates()


@pytest.mark.parametrize(
    ("build", "accepted", "refused"),
    [
        (lambda pairs, n: pairs.top_by_key("s", n), [3, 3, 2], 3),
        (lambda pairs, n: windows(pairs).top("s", n).into_stream(), [3, 3], 2),
        (lambda pairs, n: (windows(pairs).top("s", n) if n else windows(pairs).reduce("s", max)).into_stream(), [0], 1),
        (lambda pairs, how: getattr(windows(pairs, "session"), how)("s").into_stream(), ["group"], "count_distinct"),
        (table, [False], True),
        (table, [True], False),
    ],
)
def test_tops_and_tables_keep_their_settings(tmp_path, build, accepted, refused):
    def run(setting):
        app = mp.StreamingContext("settings", directory=tmp_path, batch_interval=0.02)
        build(app.source("in", mp.Channel()), setting).for_each_batch(lambda *_: None)
        app.start().stop_gracefully()

    for setting in accepted:
        run(setting)
    with pytest.raises(mp.Error, match=r"`s` had .* which its state does not fit"):
        run(refused)
