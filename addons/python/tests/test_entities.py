"""Entities, timers that need no option, and `drop_duplicates`."""

from dataclasses import dataclass, field

import millpond as mp
import pytest
from millpond.testing import Pond
from pipelines import collect, outputs


@dataclass
class Account:
    plan: str = ""
    cents: int = 0
    notes: list[str] = field(default_factory=list)


@dataclass
class Invoice:
    customer: str
    cents: int
    articles: list[str]


class Customer(mp.Entity):
    account: Account = Account()
    articles: mp.List[str]
    counts: mp.Map[str, list[int]]
    by_price: mp.SortedMap[int, str]


def shop(app):
    prices = app.table("prices", mp.Channel(), int).lookup()

    def buy(call, article, customer):
        if (price := call.row(prices, article)) is None:
            return call.emit(f"no {article}")
        customer.account.cents += price
        customer.articles.append(article)
        customer.counts.setdefault(article, []).append(price)
        customer.by_price[price] = article
        if not call.exists:
            call.set_timer(call.time_ms + 3000)

    def bill(call, customer):
        call.emit(Invoice(call.key, customer.account.cents, list(customer.articles)))
        customer.articles.clear()

    customers = app.entities("customers", Customer).on(app.source("sales", mp.Channel()), buy)
    customers.on(app.source("leaving", mp.Channel()), lambda call, _, customer: call.remove()).on_timer(bill)
    invoices, complaints = customers.results(Invoice, str)
    collect(invoices, "invoices")
    collect(complaints, "complaints")


def contents(customer):
    return customer.account.cents, list(customer.articles), dict(customer.counts), list(customer.by_price)


def test_an_entity_has_collections_timers_rows_and_results_through_crashes_until_it_is_removed():
    with Pond(shop) as pond:
        pond.feed("prices", [("tea", 5), ("pot", 30)]).tick()
        pond.feed("sales", [("ada", "pot"), ("bob", "tea"), ("ada", "tea"), ("cy", "gold")]).tick().crash()
        pond.feed("prices", [("tea", 6)]).feed("sales", [("ada", "tea")]).tick().crash()
        customers = pond.state("customers")
        assert customers.read("ada", contents) == (41, ["pot", "tea", "tea"], {"pot": [30], "tea": [5, 6]}, [5, 6, 30])
        assert customers.get_many(["bob", "cy"]) == [Account(cents=5), None]
        pond.feed("leaving", [("bob", None)]).tick(4)
        assert (customers.get("bob"), customers.read("bob", contents)) == (None, (0, [], {}, []))
        assert pond.output("invoices") == [Invoice("ada", 41, ["pot", "tea", "tea"])]
        assert pond.output("complaints") == ["no gold"]


class Visits(mp.Entity):
    count: int = 0
    pages: mp.List[str]


def test_an_entity_times_out_whole():
    def visit(call, page, visits):
        visits.count += 1
        visits.pages.append(page)

    def build(app):
        visits = app.entities("visits", Visits).on(app.source("in", mp.Channel()), visit).initial_state({"ada": 10})
        collect(visits.on_timeout(2, lambda call, visits: call.emit((visits.count, list(visits.pages)))).results(tuple))

    with Pond(build) as pond:
        pond.feed("in", [("ada", "/")]).tick(5).feed("in", [("ada", "/shop")]).tick(5)
        assert pond.output("out") == [(11, ["/"]), (1, ["/shop"])]


def test_an_entity_takes_over_from_map_with_state_and_migrates_each_part():
    version = 1

    def count(key, page, state):
        state.update((state.get() or 0) + 1)

    def visit(call, page, visits):
        visits.pages.append(page)
        call.emit((visits.count, list(visits.pages)))

    def build(app):
        pages = app.source("in", mp.Channel())
        if version == 1:
            return collect(pages.map_with_state("visits", count))
        visits = app.entities("visits", Visits).on(pages, visit)
        collect((visits.schema(2, lambda n: 100 * n).schema(2, str.upper, of="pages") if version == 3 else visits).results(tuple))

    with Pond(build) as pond:
        for version in (1, 2, 3):
            pond.feed("in", [("ada", f"/v{version}")]).tick().stop_gracefully()
        assert pond.output("out") == [(1, ["/v2"]), (100, ["/V2", "/v3"])]


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda call, _, visits: call.emit(1.5), r"a float was emitted, so add that class to results\(\)"),
        (lambda call, _, visits: "result", r"Pass results to call.emit\(\)"),
        (lambda call, _, visits: setattr(visits, "pages", []), "Visits.pages cannot be assigned"),
        (lambda call, _, visits: setattr(visits, "cuont", 1), "Visits.cuont cannot be assigned"),
        (lambda call, _, visits: call.set_timer(5), "on_timer"),
    ],
)
def test_what_an_entity_would_lose_is_an_error(function, message):
    def build(app):
        collect(app.entities("visits", Visits).on(app.source("in", mp.Channel()), function).results(str))

    with pytest.raises(mp.Error, match=message), Pond(build) as pond:
        pond.feed("in", [("ada", "/")]).tick()


def test_a_second_value_is_refused():
    class Two(mp.Entity):
        one: int
        other: int

    with pytest.raises(TypeError, match="Put several values into one dataclass"):
        mp.StreamingContext("two", directory="unused").entities("two", Two)


def test_timers_need_no_option_and_work_beside_a_timeout():
    def remind(key, value, state):
        if value is None:
            return "timeout" if state.is_timing_out else state.timer_ms
        state.update(value)
        state.set_timer(state.time_ms + 1000)
        state.set_timer(state.time_ms + 6000)

    batches = [("a", 1)], *[[]] * 7
    assert sum(outputs(lambda pairs: pairs.map_with_state("s", remind), *batches), []) == [2000, 7000]
    assert sum(outputs(lambda pairs: pairs.map_with_state("s", remind, timeout=2), *batches), []) == [2000, "timeout"]


def test_duplicates_are_dropped_by_id_until_it_is_forgotten():
    batches = [(1, "a"), (2, "b"), (1, "c")], [(2, "d"), (3, "e")], [], [], [], [(1, "f")]
    kept = outputs(lambda records: records.drop_duplicates("seen", lambda record: record[0], 2), *batches)
    assert kept == [[(1, "a"), (2, "b")], [(3, "e")], [], [], [], [(1, "f")]]
