"""Tables with time, their aggregates and their readers, under several schedules. DuckDB says what is right."""

import json
import math
import os
import random
from datetime import datetime
from decimal import Decimal

import duckdb
import millpond as mp
import pytest
from conftest import incidents
from millpond.testing import Pond, compare_schedules
from pipelines import collect, in_time, source

NOON, MINUTE = 1_780_315_200_000, 60_000
FIRST_SEED = int(os.environ.get("MILLPOND_SEED", 0))
SEEDS = range(FIRST_SEED, FIRST_SEED + 8 * int(os.environ.get("MILLPOND_DEPTH", 1)))


def timed(app, name, bound=0, in_silence="stand_still"):
    """Records are (time, key, value), and become pairs. The key None only moves the time."""
    events = source(app, name).event_time(f"{name}-time", lambda one: one[0], out_of_orderness=bound, in_silence=in_silence)
    return events.filter(lambda one: one[1] is not None).map(lambda one: one[1:])


def compared(build, records, **options):
    return compare_schedules(build, records, batch_interval=20, **options)


def counted(pond):
    return incidents(pond.running())


def price(key, cents, at):
    return mp.KafkaRecord(key.encode(), None if cents is None else json.dumps(cents).encode(), timestamp_ms=at)


def prices(app):
    return app.table("prices", mp.KafkaSource("unused:1", "prices"), int)


def priced(app):
    collect(timed(app, "sales", 10).left_join_table(prices(app).versioned(2)))


def rows_of(pond, sink="out"):
    return {key: row for key, row in dict(pond.output(sink)).items() if row is not None}


def queried(sql, **tables):
    """Each table is its columns, and its rows."""
    with duckdb.connect() as db:
        for name, (columns, rows) in tables.items():
            db.sql(f"CREATE TABLE {name} ({columns})")
            for row in rows:
                db.execute(f"INSERT INTO {name} VALUES ({', '.join('?' * len(row))})", row)
        return db.sql(sql).fetchall()


def grouped(table):
    return table.group_by(lambda k, v: (k % 3, v % 5 or None))


def of_groups(aggregate):
    return (
        f"SELECT * FROM (SELECT k, {aggregate} v FROM (SELECT k % 3 k, nullif(v % 5, 0) v FROM (?)) GROUP BY k) WHERE v NOT NULL"
    )


# Each makes a table of whole numbers `k` and `v` of another one.
STEPS = [
    (lambda t, name: t.filter(name, lambda k, v: (k + v) % 4), "FROM (?) WHERE (k + v) % 4 > 0"),
    (lambda t, name: t.map(name, lambda k, v: v * 3 + k), "SELECT k, v * 3 + k v FROM (?)"),
    (lambda t, name: t.key_by(name, lambda k, v: k * 5 + v % 5), "SELECT k * 5 + v % 5 k, v FROM (?)"),
    (lambda t, name: grouped(t).count(name), of_groups("count(*)")),
    (lambda t, name: grouped(t).sum(name), of_groups("sum(v)")),
    (lambda t, name: grouped(t).min(name), of_groups("min(v)")),
    (lambda t, name: grouped(t).max(name), of_groups("max(v)")),
    (lambda t, name: grouped(t).count_distinct(name), of_groups("count(DISTINCT v)")),
    (
        lambda t, name: grouped(t).top(name, 2).map(f"{name}-sum", lambda _, top: sum(top)),
        of_groups("coalesce(list_sum(max(v, 2)), 0)"),
    ),
    (
        lambda t, name: grouped(t).aggregate(name, 0, lambda a, v: a + (v or 7), lambda a, v: a - (v or 7)),
        of_groups("sum(coalesce(v, 7))"),
    ),
    (
        lambda t, name: t.join(name, t, on=lambda v: v % 4).map(f"{name}-sum", lambda _, both: sum(both)),
        "WITH t AS (?) SELECT a.k, a.v + b.v v FROM t a JOIN t b ON b.k = a.v % 4",
    ),
]


def chained(table, steps):
    for number, (step, _) in enumerate(steps):
        table = step(table, f"step-{number}")
    return table


def nested(sql, steps):
    for _, outer in steps:
        sql = outer.replace("?", sql)
    return sql


@pytest.mark.parametrize("seed", SEEDS)
def test_a_chain_of_tables_equals_its_query_after_each_batch_even_if_it_is_added_later(seed):
    dice, rows, generation = random.Random(seed), {}, 1
    steps, added = [STEPS[seed % 8 + 3], *dice.sample(STEPS, 2)], dice.randrange(4)
    dice.shuffle(steps)

    def table(app):
        return app.table("rows", mp.PostgresSource("host=unused", "rows"), dict)

    with Pond(table) as pond:
        for batch in range(10):
            if batch == added:
                pond.stop_gracefully().build = lambda app: collect(chained(table(app), steps).updates())
            for _ in range(dice.randrange(12)):
                key, value, kind = (
                    dice.randrange(12),
                    dice.randrange(9),
                    dice.choices(["update", "delete", "truncate"], [30, 10, 1])[0],
                )
                generation += kind == "truncate"
                rows = {} if kind == "truncate" else rows | {key: value if kind == "update" else None}
                pond.feed("rows", [mp.Change(kind, key, value, generation=generation)])
            pond.tick()
            if batch >= added:
                assert rows_of(pond) == dict(
                    queried(nested("FROM t WHERE v NOT NULL", steps), t=("k int, v int", rows.items()))
                ), batch
            if dice.random() < 0.2:
                pond.crash()


def drawn_sales(dice, start_ms):
    """Returns versions and sales, each with a time of its own, and the query of their turnover by item and 10 seconds."""
    times = [start_ms + 500 * number for number in range(40)]
    versions = [(at, str(dice.randrange(3)), dice.choice([None, *range(1, 6)])) for at in times if dice.random() < 0.5]
    sales = [(at + dice.choice([-1, 0, 1]), str(dice.randrange(3)), dice.randrange(1, 4)) for at in times]
    sql = """SELECT s.item::int + 3 * (s.ms // 10000 % 7) k, sum(pieces * coalesce(cents, 100)) v
             FROM sales s ASOF LEFT JOIN prices p ON s.item = p.item AND s.ms >= p.ms GROUP BY ALL"""
    return (
        versions,
        sales,
        sql,
        {"prices": ("ms long, item text, cents int", versions), "sales": ("ms long, item text, pieces int", sales)},
    )


def turnover(sales, table):
    cents = sales.shuffle("by-item").left_join_table(table).map_values(lambda both: both[0] * (both[1] or 100))
    sums = cents.shuffle("again").tumbling(10).early_results().reduce("sums", mp.sum).to_table("windows")
    return sums.key_by("numbered", lambda key, _: int(key[0]) + 3 * (key[1].start_ms // 10_000 % 7))


@pytest.mark.parametrize("seed", SEEDS)
def test_a_join_by_time_equals_an_asof_join_under_any_schedule(seed):
    dice = random.Random(seed)
    (versions, sales, sql, tables), steps = drawn_sales(dice, NOON), dice.sample(STEPS, seed % 3)
    # Each arrives up to two seconds after its time.
    waiting = [(at + dice.randrange(2000), "prices", price(key, cents, at)) for at, key, cents in versions]
    waiting = sorted(waiting + [(sale[0] + dice.randrange(2000), "sales", sale) for sale in sales], key=lambda one: one[0])

    def build(app):
        collect(chained(turnover(timed(app, "sales", 2), prices(app).versioned(2)), steps).updates())

    with Pond(build, start_ms=NOON) as pond:
        for second in range(1, 27):
            while waiting and waiting[0][0] <= NOON + second * 1000:
                pond.feed(waiting[0][1], [waiting.pop(0)[2]])
            for name in "prices", "sales":
                if dice.random() < 0.3 or second > 23:
                    pond.set_reachable(name, dice.random() < 0.5 or second > 23)
            pond.tick()
            if dice.random() < 0.1:
                pond.crash()
        assert (rows_of(pond), counted(pond)) == (dict(queried(nested(sql, steps), **tables)), [])


RISING = [
    one for n in range(3) for one in [("prices", price("tea", 100 + n, NOON + n * 1000)), ("sales", (NOON + n * 1000, "tea", n))]
]


def test_schedules_agree_on_a_versioned_table_and_show_the_difference_without_versions():
    assert compared(priced, RISING) == {"out": [("tea", (n, 100 + n)) for n in range(3)]}
    with pytest.raises(
        AssertionError, match=r"sink `out` has .*\(0, 100\)\) record by record, but .*\(0, 102\)\) as one backlog"
    ):
        compared(lambda app: collect(timed(app, "sales").into_stream().join_table(prices(app))), RISING)


def test_a_table_that_is_out_of_reach_holds_up_records_and_windows_however_long():
    def build(app):
        collect(timed(app, "sales", in_silence="keep_pace").join_table(prices(app).versioned(0)).tumbling(60).group("minutes"))

    with Pond(build, start_ms=NOON, batch_interval=60) as pond:
        pond.feed("prices", [price("tea", 1, NOON)]).tick().set_reachable("prices", False)
        pond.feed("prices", [price("tea", 2, NOON + 70_000)]).feed("sales", [(NOON + 80_000, "tea", 5)])
        assert pond.tick(20).crash().tick().output("out") == []
        assert [values for _, values in pond.set_reachable("prices", True).tick(3).output("out")] == [[(5, 2)]]


def test_copies_truncations_and_partial_updates_have_their_times():
    def build(app):
        table = app.table("prices", mp.PostgresSource("host=unused", "prices"), dict).versioned(0)
        collect(timed(app, "sales").left_join_table(table).map(lambda pair: (pair[0], pair[1][1] and pair[1][1]["cents"])))

    changes = [
        [mp.Change("copied", key, {"cents": 1, "note": ""}, time_ms=NOON + 5, generation=1) for key in "ab"],
        [mp.Change("partial_update", "a", columns={"cents": 2}, omitted=("note",), time_ms=NOON + 10, generation=1)],
        [mp.Change("truncate", time_ms=NOON + 20, generation=2)],
        [mp.Change("insert", "a", {"cents": 3}, time_ms=NOON + 30, generation=2)],
    ]
    records = []
    for n, step in enumerate(changes):
        records += [("prices", change) for change in step] + [("sales", (NOON + 10 * n, key, 0)) for key in "ab"]
    results = compared(build, records)["out"]
    assert [[cents for key, cents in results if key == wanted] for wanted in "ab"] == [[1, 2, None, 3], [1, 1, None, None]]


def test_versions_come_from_a_field_and_a_join_that_is_added_later_gets_the_newest():
    def table(app):
        return source(app, "prices").to_table("rows").versioned(0, valid_from=lambda row: row[0])

    with Pond(table, start_ms=NOON + MINUTE) as pond:
        pond.feed("prices", [("tea", (NOON + 9, "new")), ("tea", (NOON, "old"))]).tick().stop_gracefully()
        pond.build = joined = lambda app: collect(timed(app, "sales").left_join_table(table(app)))
        with pytest.raises(mp.ConfigurationError, match="new source `sales` without their versions"):
            pond.running()
        pond.build = lambda app: (joined(app), app.accept_changed_program())
        pond.running()
        pond.crash().feed("sales", [(NOON + 8, "tea", 1), (NOON + 9, "tea", 2)]).tick()
        assert pond.crash().tick().output("out") == [("tea", (1, None)), ("tea", (2, (NOON + 9, "new")))]
        with pytest.raises(mp.Error, match="a removal from this versioned table has no time"):
            pond.feed("prices", [("tea", None)]).tick()


@pytest.mark.parametrize("newest", [NOON, NOON + MINUTE])
def test_a_late_version_is_counted(newest):
    with Pond(priced) as pond:
        pond.feed("prices", [price("tea", 2, NOON - 1)]).feed("sales", [(NOON + 5, "tea", 1), (newest, None, 0)]).tick()
        assert counted(pond.feed("prices", [price("tea", 1, NOON)]).tick()) == [("late_version", "prices.table", 1)]


def test_late_records_that_no_output_reads_are_counted():
    with Pond(lambda app: collect(timed(app, "sales").tumbling(60).count("counts").split_late()[0]), start_ms=NOON) as pond:
        pond.feed("sales", [(NOON, "tea", 1)]).tick().feed("sales", [(NOON - 1, "tea", 1)]).tick()
        assert counted(pond) == [("late_records", "counts", 1)]


def test_latest_gives_a_record_the_newest_row():
    with Pond(lambda app: collect(timed(app, "sales").join_table(prices(app).latest())), start_ms=NOON + MINUTE) as pond:
        pond.feed("prices", [price("tea", 1, NOON), price("tea", 2, NOON + 9)]).tick()
        pond.feed("sales", [(NOON + 5, "tea", 7), (NOON + 5, "jam", 7)]).tick()
        assert counted(pond) == [("unmatched_records", "prices.table", 1)]
        assert pond.crash().output("out") == [("tea", (7, 2))]


def test_a_stream_with_event_time_cannot_join_a_plain_table():
    with pytest.raises(TypeError, match=r"versioned\(delay\).*latest\(\)"):
        Pond(lambda app: collect(timed(app, "sales").left_join_table(prices(app))))


def sums(app):
    return source(app).reduce_state("sums", mp.sum)


def revised(app):
    return timed(app, "in").tumbling(60).allowed_lateness(9).count("minutes")


WINDOWS = [lambda app: source(app).window("w", 3, 1), lambda app: source(app).reduce_by_key_and_window("w", mp.sum, 3, 1)]
CHAINS = [
    (lambda app: source(app).running_count("counts"), lambda one: one.top_by_key("after", 3), "group_by"),
    (
        lambda app: source(app).fold_state("sums", 0, max),
        lambda one: one.shuffle("on").count_distinct_by_key("after"),
        "group_by",
    ),
    (lambda app: prices(app).updates(), lambda one: one.reduce_state("after", mp.sum), "group_by"),
    (revised, lambda one: one.tumbling(3600).count("after"), "group_by"),
    *((window, lambda one: one.running_count("after"), "the stream before the window") for window in WINDOWS),
    *((window, lambda one: one.to_table("after").updates(), "Pass an inverse") for window in WINDOWS),
    (sums, lambda one: one.filter(all).to_table("after").updates(), "use its filter"),
    (
        lambda app: sums(app).flat_map(lambda pair: [pair] * pair[1]),
        lambda one: one.to_table("after").updates(),
        "use its filter",
    ),
    (
        lambda app: prices(app).differences().map(lambda pair: pair[::-1]),
        lambda one: one.to_table("after").updates(),
        "Use key_by",
    ),
]


@pytest.mark.parametrize(("before", "after", "remedy"), CHAINS)
def test_a_chain_that_takes_results_for_facts_needs_as_events(before, after, remedy):
    with pytest.raises(mp.ConfigurationError, match=rf"`after` would .*{remedy}.*as_events\(\)"):
        Pond(lambda app: collect(after(before(app))))
    with Pond(lambda app: collect(after(before(app).as_events()))) as pond:
        assert pond.tick().output("out") == []


def test_as_events_keeps_the_keys_and_is_no_change_of_the_program():
    def build(app, step):
        totals = step(source(app).reduce_state("sums", mp.sum, key_type=str))
        collect(totals.update_active_by_key("newest", lambda values, _: values[-1]))

    with Pond(lambda app: build(app, lambda totals: totals)) as pond:
        pond.feed("in", [("a", 1)]).tick().stop_gracefully().feed("in", [("a", 2)]).tick().crash()
        pond.build = lambda app: build(app, mp.DStream.as_events)
        assert pond.feed("in", [("a", 3)]).tick().output("out") == [("a", 1), ("a", 3), ("a", 6)]


def test_a_row_that_takes_the_key_of_another_fails():
    with Pond(lambda app: collect(source(app).to_table("users").key_by("desks", lambda _, desk: desk).updates())) as pond:
        pond.feed("in", [(1, "a"), (2, "a")])
        with pytest.raises(mp.TaskFailed, match="several rows have the same key in `desks`"):
            pond.tick()


def test_keys_change_hands_within_a_batch():
    with Pond(lambda app: collect(source(app).to_table("users").key_by("desks", lambda _, row: row[0]).updates())) as pond:
        for shift in 0, 1:
            pond.feed("in", [(user, ((user + shift) % 100, user)) for user in range(100)]).tick()
        assert rows_of(pond) == {desk: (desk, (desk - 1) % 100) for desk in range(100)}


def test_tables_rank_running_counts_and_sum_revised_windows():
    def build(app):
        views = timed(app, "views")
        counts = views.into_stream().reduce_state("counts", mp.count).to_table("rows")
        collect(counts.group_by(lambda page, count: ("all", (count, page))).top("top", 2).updates())
        minutes = in_time(views.tumbling(60).allowed_lateness(120).reduce("sums", mp.sum)).to_table("minutes")
        minutes.group_by(lambda key, cents: (key[0], cents)).sum("hours").mirror("copy", mp.PostgresSink("host=unused", "hours"))

    views = [(NOON, "a", 100), (NOON + MINUTE, "b", 5), (NOON + 1, "a", 1), (NOON + 2 * MINUTE, None, 0)]
    results = compared(build, [("views", view) for view in views])
    assert (results["out"], dict(results["copy"])) == ([("all", [(2, "a"), (1, "b")])], {"a": 101, "b": 5})


def test_a_sum_keeps_no_trace_of_what_has_left():
    with Pond(lambda app: collect(source(app).to_table("rows").group_by(lambda _, row: row).sum("sums").updates())) as pond:
        pond.feed(
            "in",
            [(1, ("f", 0.1)), (2, ("f", 1e20)), (3, ("f", math.nan)), (4, ("d", Decimal("1.50"))), (5, ("d", Decimal("1e-9")))],
        )
        assert math.isnan(rows_of(pond.feed("in", [(6, (Decimal("1.5"), 10**30)), (7, (Decimal("1.50"), 1))]).tick())["f"])
        rows = rows_of(pond.feed("in", [(2, None), (3, None), (5, None)]).tick())
        assert (rows["f"], str(rows["d"]), rows[Decimal("1.5")]) == (0.1, "1.50", 10**30 + 1)


def test_a_changed_grouping_is_refused_and_a_new_name_computes_it_anew():
    def program(name, group, kind="count"):
        return lambda app: collect(
            getattr(source(app).to_table("rows").group_by(lambda _, row: (group, row)), kind)(name).updates(), f"{name}-out"
        )

    with Pond(program("old", "a")) as pond:
        pond.feed("in", [(1, 5), (2, 6)]).tick().stop_gracefully().build = program("old", "a", "sum")
        with pytest.raises(mp.ConfigurationError, match="had counts from `rows`, and has sums from `rows` now"):
            pond.tick()
        pond.build = lambda app: (app.removed("old"), program("new", "b", "sum")(app))
        assert rows_of(pond.tick(), "new-out")["b"] == 11
        pond.stop_gracefully().build = program("new", "c", "sum")
        with pytest.raises(mp.Error, match="a row leaves a group that it has never entered"):
            pond.feed("in", [(1, None)]).tick()


def test_a_new_sink_gets_the_existing_rows_once_whenever_a_crash_comes():
    def build(app, *sinks):
        table = source(app).to_table("rows")
        for sink in sinks:
            collect(table.updates(), sink)

    with Pond(lambda app: build(app, "old")) as pond:
        pond.feed("in", [(1, "a")]).tick().stop_gracefully().build = lambda app: build(app, "old", "new")
        pond.running()
        pond.crash().tick().crash().feed("in", [(2, "b")]).tick().stop_gracefully().tick()
        assert pond.output("old") == pond.output("new") == [(1, "a"), (2, "b")]
        pond.stop_gracefully().build = lambda app: build(app, "old")
        assert len(pond.tick().output("old")) == 2


@pytest.mark.parametrize("sinks", [["old", "new"], ["new"]])
def test_a_new_reader_that_cannot_get_the_existing_rows_is_refused(sinks):
    def build(app, sinks):
        updates = source(app).to_table("rows").updates()
        for sink in sinks:
            collect(updates, sink)

    with Pond(lambda app: build(app, ["old"])) as pond:
        pond.feed("in", [(1, "a")]).tick().stop_gracefully().build = lambda app: build(app, sinks)
        with pytest.raises(mp.ConfigurationError, match="`new` does not get the existing rows of `rows`.*accept_changed_program"):
            pond.tick()


def test_tables_join_across_slides_and_changes_of_the_clocks_but_not_across_types():
    def build(app):
        counts = source(app, "views").reduce_by_key_and_window("counts", mp.sum, 4, 2).as_events().to_table("a")
        collect(counts.join("both", source(app, "names").to_table("b")).updates())

    hours = [datetime.fromisoformat(text) for text in ("2026-03-29T01:00+01:00", "2026-03-29T03:00+02:00")]
    with Pond(build) as pond:
        for hour in hours:
            pond.feed("views", [(hour, 1)]).feed("names", [(hour, "tea")]).tick(2)
        assert rows_of(pond) == dict.fromkeys(hours, (1, "tea"))
    with Pond(build) as pond, pytest.raises(mp.TaskFailed, match="keys of the type int among keys of the type str"):
        pond.feed("views", [(7, 1)]).feed("names", [("7", "tea")]).tick(2)


def test_a_mirror_of_another_table_needs_a_new_name():
    def program(table, mirror):
        def build(app):
            app.removed("old" if table == "new" else "other")
            source(app).to_table("rows").filter(table, lambda *_: True).mirror(mirror, mp.PostgresSink("host=unused", "copy"))

        return build

    with Pond(program("old", "out")) as pond:
        pond.feed("in", [(1, "a")]).tick().stop_gracefully().build = program("new", "out")
        with pytest.raises(mp.ConfigurationError, match="`out` has the rows of `old`, and reads `new` now"):
            pond.tick()
        pond.build = program("new", "again")
        assert rows_of(pond.tick(), "again") == {1: "a"}


def test_a_reader_that_gets_a_second_table_would_lack_its_rows():
    def build(app, has_both):
        one, other = (source(app, f"{name}-in").to_table(name) for name in "ab")
        collect(one.updates().union(other.updates()) if has_both else one.updates())

    with Pond(lambda app: build(app, False)) as pond:
        pond.feed("b-in", [(1, "a")]).tick().stop_gracefully().build = lambda app: build(app, True)
        with pytest.raises(mp.ConfigurationError, match="`out` does not get the existing rows of `b`"):
            pond.tick()


def test_a_migration_reaches_the_versions_of_a_join_and_is_refused_under_a_sum():
    def build(app, sums, migrates):
        table = prices(app).versioned(0)
        table = table.schema(2, lambda euros: euros * 100) if migrates else table
        collect(timed(app, "sales").left_join_table(table))
        collect(table.group_by(lambda *pair: pair).sum(sums).updates(), f"{sums}-out")

    with Pond(lambda app: build(app, "euros", False), start_ms=NOON + MINUTE) as pond:
        pond.feed("prices", [price("tea", 2, NOON)]).tick().stop_gracefully().build = lambda app: build(app, "euros", True)
        with pytest.raises(mp.ConfigurationError, match="has sums from schema 2 in"):
            pond.tick()
        pond.build = lambda app: (app.removed("euros"), build(app, "cents", True))
        pond.feed("sales", [(NOON, "tea", 1)]).tick(2)
        assert (pond.output("out"), rows_of(pond, "cents-out")) == ([("tea", (1, 200))], {"tea": 200})


def dated(app):
    table = app.table("prices", mp.PostgresSource("host=unused", "prices"), dict).versioned(0, valid_from=lambda row: row["at"])
    collect(timed(app, "sales").left_join_table(table))


@pytest.mark.parametrize(("kind", "generation"), [("delete", 1), ("truncate", 2)])
def test_a_row_comes_back_with_its_old_time(kind, generation):
    row = {"at": NOON}
    steps = enumerate([("insert", 1), (kind, generation), ("insert", generation), ("copied", generation + 1)])
    records = [("prices", mp.Change(what, "tea", row, time_ms=NOON + n, generation=number)) for n, (what, number) in steps]
    assert compared(dated, [*records, ("sales", (NOON + 9, "tea", 1))]) == {"out": [("tea", (1, row))]}


def test_only_first_versions_in_seconds_stop_the_pipeline():
    right, wrong = ([mp.Change("insert", key, {"at": at})] for key, at in [("tea", NOON), ("jam", NOON // 1000)])
    with Pond(dated, start_ms=NOON) as pond, pytest.raises(mp.ConfigurationError, match=r"`prices\.table` look like seconds"):
        pond.feed("prices", wrong).tick()
    with Pond(dated, start_ms=NOON) as pond:
        pond.feed("prices", right).tick().feed("prices", wrong).tick().feed("sales", [(NOON, "tea", 1)]).tick()
        assert pond.output("out") == [("tea", (1, {"at": NOON}))]


def test_no_results_are_no_agreement():
    with pytest.raises(AssertionError, match="no sink has a result"):
        compared(priced, RISING[:1])
