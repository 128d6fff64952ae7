"""Sources obey their annotations and keep every digit, and they read what sinks write."""

import dataclasses
import json
import typing
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Final, Generic, Literal, NewType, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import lines_in
from hypothesis import given
from hypothesis import strategies as st
from millpond import _millpond
from millpond.testing import Pond
from ordinary import Deposit, Line, Order, Right, Status, Visitors, Withdrawal
from pipelines import collect, seeded
from typing_extensions import NotRequired, Self, TypeAliasType, TypedDict

T = TypeVar("T")
LONG = "1.000000000000000001"


class Typed(TypedDict):
    cents: int
    day: "NotRequired[date]"


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]
    next: "Page[T] | None" = None


@dataclasses.dataclass
class Days(Page[date]):
    size: Final[int] = dataclasses.field(init=False, default=0)


@dataclasses.dataclass(frozen=True)
class WithFee(Deposit):
    fee: int


class Strict(pydantic.BaseModel, strict=True, serialize_by_alias=True):
    due: date = pydantic.Field(alias="dueOn")
    amounts: dict[str, Decimal | None] = {}
    status: Status = Status.OPEN
    other: Any = None


@pydantic.dataclasses.dataclass
class Login:
    user: str
    password: str = pydantic.Field(exclude=True)
    hint: str = pydantic.Field("", exclude_if=lambda hint: "secret" in hint)


class Token(TypedDict):
    text: NotRequired[Annotated[str, pydantic.Field(exclude=True)]]


class Session(pydantic.BaseModel):
    tokens: list[Token]


Nested = int | list["Nested"]
Opened, Closed = (msgspec.defstruct(name, [], tag=True) for name in ("Opened", "Closed"))


@dataclasses.dataclass
class Tree:
    numbers: Nested
    twin: Self | None = None


DAY = date(2026, 3, 1)
# An annotation, a document, its value, and documents that do not fit.
CASES = [
    (
        Deposit | Withdrawal,
        '{"kind":"withdrawal","amount":0.30}',
        Withdrawal("withdrawal", Decimal("0.30")),
        '{"kind":"x","amount":1}',
    ),
    (Deposit | WithFee, '{"kind":"deposit","amount":1,"fee":2}', WithFee("deposit", Decimal(1), 2), "null"),
    (Literal[1, Status.PAID], '"paid"', Status.PAID, "true", "1.0"),
    (Typed, '{"cents":1,"more":2}', {"cents": 1, "more": 2}, '{"cents":"many"}', "7", "{}", '{"cents":1,"day":1}'),
    (Mapping[int, Sequence[timedelta]], '{"1":["PT1S"]}', {1: [timedelta(seconds=1)]}, '{"a":[]}', '{"1":"ab"}'),
    (NewType("Day", date), '"2026-03-01"', DAY, "1"),
    (TypeAliasType("Many", list[T], type_params=(T,))[Annotated[date, "due"]], '["2026-03-01"]', [DAY], "[1]"),
    (Page[Decimal], '{"items":[],"next":{"items":[1]}}', Page([], Page([Decimal(1)])), '{"items":["x"]}'),
    (Days, '{"items":["2026-03-01"],"size":0}', Days([DAY]), '{"items":[],"size":"0"}'),
    (tuple[None, typing.Tuple, tuple[()]], "[null,[1],[]]", (None, (1,), ()), "[0,[],[]]", "[null,[],[1]]"),  # noqa: UP006
    (defaultdict[str, list[int]], '{"a":[1]}', defaultdict(list, a=[1]), "[]"),
    (Annotated[int, pydantic.Field(gt=0)], "1", 1, "0"),
    (Annotated[int, msgspec.Meta(gt=0)], "1", 1, "0"),
    (Order, '{"totalCents":300}', Order(300), '{"totalCents":"300"}'),
    (Order, '{"total_cents":300}', Order(300)),
    (Opened | Closed, '{"type":"Closed"}', Closed(), "{}"),
    (Tree, '{"numbers":[[[1]]],"twin":{"numbers":2}}', Tree([[[1]]], Tree(2)), '{"numbers":[[[[null]]]]}'),
    (list[Order | int], '[{"totalCents":300},1]', [Order(300), 1], "[null]"),
    (Strict, '{"dueOn":"2026-03-01","status":"PAID"}', Strict(dueOn=DAY, status=Status.PAID), '{"due":"2026-03-01"}'),
    (
        list[Strict],
        f'[{{"dueOn":"2026-03-01","amounts":{{"a":{LONG}}},"other":{LONG}}}]',
        [Strict(dueOn=DAY, amounts={"a": Decimal(LONG)}, other=1.0)],
    ),
    (tuple[Decimal, float, Any], f"[{LONG},0.12379999458789825,[0.5]]", (Decimal(LONG), 0.12379999458789825, [0.5])),
    (float | int, "89490200001234567891", 89490200001234567891, '"1"'),
    (object, f"[-9223372036854775809,{10**400}]", [-(2**63) - 1, 10**400], f"[{10**400}", "1e400"),
]


# The garbage of earlier tests can be collected at any time.
@pytest.mark.filterwarnings("error", "ignore::ResourceWarning")
@pytest.mark.parametrize("case", CASES, ids=lambda case: str(case[0]))
def test_an_annotation_is_obeyed(pond, case):
    annotation, document, value, *misfits = case

    def build(app):
        good, failed = app.source("in", mp.FileSource("in"), annotation).split_errors()
        collect(good)
        collect(failed, "failed")

    test = pond(build).feed("in", [document, *misfits]).tick()
    assert (repr(test.output("out")), len(test.output("failed"))) == (repr([value]), len(misfits)), test.output("failed")


@pytest.mark.parametrize(
    ("annotation", "problem"),
    [
        (msgspec.defstruct("Either", [("one", Deposit | Withdrawal)]), "msgspec cannot parse the record"),
        (Page[complex], "a part of Page.items is annotated as complex"),
        (Line | dataclasses.make_dataclass("Twin", Line.__annotations__.items()), "read as Line and never as Twin"),
    ],
)
def test_an_annotation_that_cannot_be_obeyed_is_refused_at_its_line(annotation, problem):
    with pytest.raises(TypeError, match=problem):
        mp.StreamingContext("app", directory="unused").source("in", mp.FileSource("in"), annotation)


DECIMALS = st.decimals(allow_nan=False)
ZONES = st.sampled_from([None, UTC, ZoneInfo("Asia/Tokyo")])
# Each is an annotation with a strategy for its values.
LEAVES = st.sampled_from(
    [
        *[(cls, st.from_type(cls)) for cls in (str, bool, bytes, date, time, timedelta, UUID, Status, Right)],
        (int, st.integers() | st.integers(-(2**200), 2**200)),
        (float, st.floats(allow_nan=False, allow_infinity=False)),
        (Decimal, DECIMALS),
        (datetime, st.datetimes(datetime(1980, 1, 1), timezones=ZONES)),
        (Line, st.builds(Line, st.text(), st.none() | DECIMALS)),
        (Deposit | Withdrawal, st.builds(Deposit, amount=DECIMALS) | st.builds(Withdrawal, amount=DECIMALS)),
    ]
)


def containers(pair):
    (key, keys), (part, parts) = pair
    lists, maps = st.lists(parts, max_size=3), st.dictionaries(keys, parts, max_size=3)
    return st.sampled_from(
        [
            *[
                (part | None, parts | st.none()),
                (tuple[key, part], st.tuples(keys, parts)),
                (set[key], st.sets(keys, max_size=3)),
            ],
            *[(list[part], lists), (deque[part], lists.map(deque)), (Page[part], lists.map(Page)), (dict[key, part], maps)],
            *[(OrderedDict[key, part], maps.map(OrderedDict)), (Counter[key], st.lists(keys, max_size=3).map(Counter))],
        ]
    )


@seeded
@given(st.recursive(LEAVES, lambda inner: st.tuples(LEAVES, inner).flatmap(containers), max_leaves=4), st.data())
def test_a_source_of_a_type_reads_what_a_sink_writes_for_it(typed, data):
    annotation, values = list[typed[0]], data.draw(st.lists(typed[1], min_size=1, max_size=5))

    def build(app):
        app._settings |= {"state_backend": "memory", "partitions": 1, "log_segment_bytes": 1 << 16}
        collect(app.source("in", mp.FileSource("in"), annotation))

    with Pond(build) as pond:
        [read] = pond.feed("in", [_millpond.json(values)]).tick().output("out")
    assert (read, [*map(type, read)]) == (values, [*map(type, values)])


def written(directory, records, **options):
    app, channel = mp.StreamingContext("app", directory=directory / "pond", batch_interval=0.05), mp.Channel()
    app.source("in", channel).sink("out", mp.FileSink(directory / "out", **options))
    with app.start():
        for record in records:
            channel.push_blocking(record)
    return lines_in(directory / "out")


@pytest.mark.parametrize("options", [{}, {"format": "json"}, {"own_json": True}], ids=str)
def test_an_excluded_field_or_a_private_attribute_is_never_published(tmp_path, options):
    model = Visitors(card="secret", more=1).visit("secret")
    lines = written(
        tmp_path,
        [
            model,
            (model, {"a": deque([model])}),
            Visitors(more=[model, Session(tokens=[{"text": "secret"}])]),
            Login("ada", "secret", "secret"),
        ],
        **options,
    )
    assert (len(lines), lines[0], lines[3]) == (4, '{"page":null,"more":1}', '{"user":"ada"}')
    assert "secret" not in str(lines)


def test_times_keys_and_long_integers_have_forms_that_others_read(tmp_path):
    record = {DAY: datetime(2026, 3, 1, tzinfo=ZoneInfo("Europe/Berlin")), Status.PAID: 2**200}
    assert json.loads(*written(tmp_path, [record])) == {"2026-03-01": "2026-03-01T00:00:00+01:00", "paid": 2**200}


def test_a_line_break_is_escaped_unless_the_sink_is_exact(tmp_path):
    assert written(tmp_path / "escaped", [("a\tb", "c\nd\\n")], escape=True) == ["a\\tb\tc\\nd\\\\n"]
    assert written(tmp_path / "plain", ["c\nd"]) == ["c\\nd"]
    assert written(tmp_path / "exact", ["c\nd"], exact=True) == ["c", "d"]


Paid = dataclasses.make_dataclass("Paid", [("cents", int)])
Drawn = dataclasses.make_dataclass("Drawn", [("cents", int), ("atm", str)])
OfPaid = dataclasses.make_dataclass("OfPaid", [("op", Paid | None)])
OfDrawn = dataclasses.make_dataclass("OfDrawn", [("op", Drawn | None)])
DRAWN = {"cents": 1, "atm": "x"}


@pytest.mark.parametrize(
    ("annotation", "document", "expected"),
    [
        (list[Paid] | list[Drawn], [DRAWN], [Drawn(1, "x")]),
        (dict[str, Paid] | dict[str, Drawn], {"a": DRAWN}, {"a": Drawn(1, "x")}),
        (tuple[int, Paid] | tuple[int, Drawn], [0, DRAWN], (0, Drawn(1, "x"))),
        (OfPaid | OfDrawn, {"op": DRAWN}, OfDrawn(Drawn(1, "x"))),
        (Page[Paid] | Page[Drawn], {"items": [DRAWN]}, Page([Drawn(1, "x")])),
        (Paid | Annotated[Drawn, ""], DRAWN, Drawn(1, "x")),
        (dict | Paid, DRAWN, DRAWN),
        (Paid | dict, DRAWN, Paid(1)),
        (float | Decimal, LONG, Decimal(LONG)),
        (float | Decimal, "0.1", 0.1),
        (list[float | None] | list[int], [2**60 + 1], [2**60 + 1]),
    ],
)
def test_a_union_keeps_fields_and_digits_at_any_depth(annotation, document, expected):
    with Pond(lambda app: collect(app.source("in", mp.FileSource("in"), tuple[annotation]))) as pond:
        text = document if isinstance(document, str) else json.dumps(document)
        assert pond.feed("in", [f"[{text}]"]).tick().output("out") == [(expected,)]
