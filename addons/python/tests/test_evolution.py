"""A stored object whose class has changed is converted or refused."""

import collections
import dataclasses
import enum
from types import SimpleNamespace

import millpond as mp
import msgspec
import pydantic
import pytest
from millpond._millpond import decode, encode
from pipelines import collect, source


def dataclass(*required, **defaults):
    return dataclasses.make_dataclass(
        "Purse", [*[(name, int) for name in required], *[(name, int, one) for name, one in defaults.items()]]
    )


def named_tuple(*required, **defaults):
    return collections.namedtuple("Purse", [*required, *defaults], defaults=defaults.values())


def model(*required, **defaults):
    return pydantic.create_model("Purse", **dict.fromkeys(required, int), **{name: (int, one) for name, one in defaults.items()})


def struct(*required, **defaults):
    return msgspec.defstruct("Purse", [*required, *[(name, int, one) for name, one in defaults.items()]])


@pytest.mark.parametrize("define", [dataclass, named_tuple, model, struct])
def test_fields_go_by_name_and_only_one_with_a_default_may_be_new(define):
    stored = encode(define("cents", "debt")(cents=1, debt=2))
    newer = mp.register(define("debt", "cents", fee=3))
    assert decode(stored) == newer(cents=1, debt=2)
    for changed in (define("cents", "debt", "fee"), define("cents", owed=0)):
        mp.register(changed)
        with pytest.raises(TypeError, match=r"is a Purse\(cents, debt\), but the class is now"):
            decode(stored)


@pytest.mark.parametrize("kind", [enum.Enum, enum.Flag])
def test_members_go_by_name(kind):
    stored, newer = encode(kind("Step", "OPEN PAID").PAID), mp.register(kind("Step", "NEW OPEN PAID SENT"))
    assert decode(stored) is newer.PAID
    mp.register(kind("Step", "OPEN SETTLED"))
    with pytest.raises(TypeError, match="Step.PAID, but the class has no such member"):
        decode(stored)


def test_an_annotated_state_gains_a_field_with_a_default_without_a_migration(pond):
    def program(cls):
        def keep(new, old) -> list[cls]:
            return [*(old or []), cls(*new)]

        return lambda app: collect(source(app).update_active_by_key("purses", keep))

    test = pond(program(dataclass("cents"))).feed("in", [("a", 1)]).tick().stop_gracefully()
    test.build = program(dataclass("cents", "fee"))
    with pytest.raises(mp.ConfigurationError, match=r"schema\(2"):
        test.tick()
    test.build = program(newer := dataclass("cents", fee=3))
    assert test.feed("in", [("a", 2)]).tick().state("purses").get("a") == [newer(1, 3), newer(2, 3)]


def test_a_pushed_record_whose_class_has_changed_is_refused_or_converted(tmp_path):
    seen, channel = [], mp.Channel()
    app = mp.StreamingContext("app", directory=tmp_path, batch_interval=10**7, task_attempts=1, recovery_attempts=1)
    app.source("in", channel).for_each_batch(lambda records, _: seen.extend(records))
    running = app.start()
    channel.push_blocking(dataclass("cents")(1000))
    running.stop()
    mp.register(dataclass("euros"))
    with pytest.raises(mp.TaskFailed, match="run the old program"):
        app.start().stop_gracefully()
    newer = mp.register(dataclass("cents", fee=3))
    app.start().stop_gracefully()
    assert seen == [newer(1000, 3)]


def first(one, _):
    return one


def remember(key, value, state):
    state.update(state.get() or value)
    return key, state.get()


def events(pairs, name="time"):
    return pairs.event_time(name, lambda pair: 1000 if pair[0] == "a" else 100_000, out_of_orderness=1)


OPERATORS = {
    "state": lambda pairs: pairs.reduce_state("kept", first),
    "timeout": lambda pairs: pairs.map_with_state("kept", remember, timeout=60),
    "window": lambda pairs: pairs.map(lambda pair: pair[1]).window("kept", 60, 1),
    "reduced window": lambda pairs: pairs.reduce_by_key_and_window("kept", first, 60, 1),
    "window with inverse": lambda pairs: pairs.reduce_by_key_and_window("kept", first, 60, 1, inverse=first),
    "tumbling": lambda pairs: events(pairs).tumbling(10).reduce("kept", first),
    "session": lambda pairs: events(pairs).session(10).reduce("kept", first),
    "in time order": lambda pairs: events(pairs).in_time_order("kept"),
    "join": lambda pairs: events(pairs).join_between("kept", events(pairs, "other"), before=5, after=5),
}


@pytest.mark.parametrize("operator", OPERATORS.values(), ids=OPERATORS)
def test_migrations_chain_over_two_versions(pond, operator):
    test = pond(lambda app: collect(operator(source(app)).map(repr)))
    test.feed("in", [("a", dataclass("euros")(7))]).tick().stop_gracefully().output("out")
    newest = mp.register(dataclass("mills"))

    def build(app):
        second = operator(source(app)).schema(2, lambda old: SimpleNamespace(cents=old.euros * 100))
        collect(second.schema(3, lambda old: newest(old.cents * 10)).map(repr))

    test.build = build
    test.feed("in", [("a", newest(1))]).tick().crash().feed("in", [("b", newest(2))]).tick(2)
    assert "Purse(mills=7000)" in str(test.new_output("out"))


@pytest.mark.parametrize("operator", ["state", "window", "in time order"])
def test_a_migration_replaces_a_value_that_cannot_be_decoded(pond, operator):
    class Coin:
        pass

    mp.register(Coin, encode=lambda _: "seven", decode=lambda _: Coin())
    test = pond(lambda app: collect(OPERATORS[operator](source(app)).map(lambda _: 0)))
    test.feed("in", [("a", Coin())]).tick().stop_gracefully().output("out")
    mp.register(Coin, encode=str, decode=int)
    test.build = lambda app: collect(OPERATORS[operator](source(app)).schema(2, str.upper))
    assert "SEVEN" in str(test.feed("in", [("a", "one"), ("b", "two")]).tick(2).new_output("out"))


def test_a_state_over_event_time_and_the_records_that_wait_for_it_have_their_own_migrations(pond):
    def add(_, value, state):
        state.update([*(state.get() or []), value])
        return state.get()

    def operator(app):
        return (
            source(app)
            .event_time("time", lambda one: one[0], out_of_orderness=1)
            .map(lambda one: ("a", one[1]))
            .map_with_state("kept", add)
        )

    old = dataclass("euros")
    test = (
        pond(lambda app: collect(operator(app).map(len))).feed("in", [(1000, old(1)), (9000, old(2))]).tick(2).stop_gracefully()
    )
    new = mp.register(dataclass("cents"))

    def to_cents(purse):
        return new(purse.euros * 100)

    test.build = lambda app: collect(operator(app).schema(2, lambda purses: [*map(to_cents, purses)], records=to_cents))
    assert test.feed("in", [(20_000, new(3))]).tick(2).output("out") == [1, [new(100), new(200)]]


@pytest.mark.parametrize("name", ["state", "reduced window", "tumbling"])
def test_a_changed_class_of_keys_is_refused_at_the_start(pond, name):
    test = pond(lambda app: collect(OPERATORS[name](source(app))))
    test.feed("in", [(dataclass("id")(1), 5)]).tick().stop_gracefully().tick().stop_gracefully()
    mp.register(dataclass("id", region=0))
    with pytest.raises(mp.ConfigurationError, match=r"Purse\(id\), which is now .*Purse\(id, region\)"):
        test.tick()


def test_one_key_of_a_changed_class_is_found_among_many_in_hidden_state(pond):
    test = pond(lambda app: collect(source(app).reduce_state("kept", first).hidden().count()))
    test.feed("in", [(number, 5) for number in range(20_000)]).tick().stop_gracefully()
    test.feed("in", [(("in a tuple", dataclass("id")(1)), 5), (0, 5)]).tick().stop_gracefully()
    mp.register(dataclass("id", region=0))
    with pytest.raises(mp.ConfigurationError, match=r"`kept` has keys of the class .*Purse\(id\)"):
        test.tick()
