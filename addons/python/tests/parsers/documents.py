"""Generates annotations, as Python's text, with documents for them. As a program, it records what the installed release makes of some.

usage: python -m parsers.documents RELEASE
"""

import base64
import collections
import dataclasses
import datetime
import decimal
import enum
import ipaddress
import json
import lzma
import pathlib
import random
import sys
import typing
import uuid
import warnings
from unittest import mock

import millpond as mp
import msgspec
import pydantic
from millpond.testing import Pond
from typing_extensions import TypedDict

FIXTURES = pathlib.Path(__file__).parent / "fixtures"
ID = '"0000000A-0000-4000-8000-000000000001"'
Color = enum.Enum("Color", {"RED": "red", "BLUE": 2})
# The annotations that all releases obey.
OBEYED = {
    "str": ['"a"', '"2026-03-04"'],
    "int": ["5", "18446744073709551615"],
    "bool": ["true"],
    "float": ["5", "0.10", "1e3", "-0", "0.12379999458789825"],
    "Decimal": ["10.50", "3.0", "3", '"10.50"', "1e2", "1E-7", "-0.0"],
    "datetime": ['"2026-03-04 10:00:00+00"', '"2026-03-04T10:00:00Z"', '"2026-03-04T10:00"', '"2026-03-04"'],
    "date": ['"2026-03-04"', '"20260304"'],
    "time": ['"10:00"', '"10:00:00+01:00"'],
    "UUID": [ID, ID.replace("-", ""), f'"urn:uuid:{ID[1:]}'],
    "Color": ['"RED"', '"red"', "2"],
    "Any": ["1.50", "[1]", "null"],
}
LEAVES = OBEYED | {
    "NewType('Id', UUID)": [ID],
    "IPv4Address": ['"192.0.2.1"'],
    "Path": ['"a//b/"'],
    "timedelta": ["90", '"PT1S"'],
    "bytes": ['"YWI="', "[1]"],
    "Literal['a', Color.RED]": ['"a"', '"RED"'],
    "Union[Literal['NA'], float]": ['"NA"', "5"],
    "Union[Decimal, float]": ["10.50", "0.12379999458789825"],
    "Union[datetime, str]": ['"2026-03-04T10:00+01:00[Europe/Berlin]"', '"2026-03-04"'],
    "dict[date, int]": ['{"2026-03-04":1}'],
    "Counter[str]": ['{"a":1}'],
}
_CONVERSIONS = {
    "timedelta, lambda k: timedelta(seconds=k)": ["90", "1.5"],
    "bytes, b64decode": ['"YWI="'],
    "bytes, bytes.fromhex": ['"abcd"'],
    "PosixPath, lambda k: Path('/data', k)": ['"a"'],
    "IPv4Address, IPv4Address": ['"192.0.2.1"', "7"],
    "deque, lambda k: deque(k, 1)": ["[1,2]"],
    "NewType('Id', UUID), UUID": [ID],
    "NewType('Cents', int), int": ['"12"'],
    "Literal['a'], str.lower": ['"A"'],
    "list[timedelta], lambda k: [timedelta(minutes=one) for one in k]": ["[1]", "[]"],
    "dict[date, int], lambda k: {date.fromisoformat(day): k[day] for day in k}": ['{"2026-03-04":1}'],
    "Sequence[date], lambda k: [*map(date.fromisoformat, k)]": ['["2026-03-04"]'],
}
# Classes that convert their own input.
CONVERTING = {
    f"converting({hook!r}, {conversion})": [f'{{"k":{one}}}' for one in documents]
    for hook in ("__post_init__", "__init__", "__setattr__", "__new__", "struct", "model_validate")
    for conversion, documents in _CONVERSIONS.items()
}
PLAIN_WRAPPERS = {
    **dict.fromkeys(["list[%s]", "tuple[%s]", "tuple[%s, ...]"], "[%s]"),
    **dict.fromkeys(["record(%s)", "named(%s)", "struct(%s)"], '{"k":%s}'),
    **{"Optional[%s]": "%s", "dict[str, %s]": '{"a":%s}', "dict[int, %s]": '{"1":%s}'},
}
OBEYED_WRAPPERS = PLAIN_WRAPPERS | dict.fromkeys(["model(%s)", "checked(%s)"], '{"k":%s}')
WRAPPERS = OBEYED_WRAPPERS | {"Sequence[%s]": "[%s]", "typed(%s)": '{"k":%s}', "Annotated[%s, '']": "%s", "Union[%s, bool]": "%s"}


def record(annotation, **methods):
    return dataclasses.make_dataclass("Record", [("k", annotation)], namespace=methods, init="__init__" not in methods)


def named(annotation):
    return typing.NamedTuple("Named", [("k", annotation)])


def struct(annotation, **methods):
    return msgspec.defstruct("Struct", [("k", annotation)], namespace=methods)


def model(annotation):
    return pydantic.create_model("Model", k=(annotation, ...))


def checked(annotation):
    return pydantic.dataclasses.dataclass(type("Checked", (), {"__annotations__": {"k": annotation}}))


def typed(annotation):
    return TypedDict("Typed", {"k": annotation})


def converting(hook, annotation, convert):
    def own(k):
        return k if type(k) is annotation else convert(k)

    def assign(self, *arguments, **given):
        object.__setattr__(self, "k", own([*arguments, *given.values()][-1]))

    if hook == "__new__":
        return type("Named", (named(annotation),), {hook: lambda cls, k: tuple.__new__(cls, [own(k)])})
    if hook == "model_validate":
        return type("Model", (model(typing.Any),), {hook: classmethod(lambda cls, value: cls(k=own(value["k"])))})
    if hook in ("__init__", "__setattr__"):
        return record(annotation, **{hook: assign})
    return (struct if hook == "struct" else record)(annotation, __post_init__=lambda self: setattr(self, "k", own(self.k)))


def annotation_of(text):
    modules = (typing, base64, collections, datetime, decimal, ipaddress, pathlib, uuid)
    return eval(text, globals() | {name: one for module in modules for name, one in vars(module).items() if callable(one)})


def generated(chance, count, leaves=LEAVES, wrappers=WRAPPERS):
    """Returns annotations, each with its documents. The last one is that of another annotation."""
    cases = {}
    while len(cases) < count:
        text, documents = chance.choice(list(leaves.items()))
        documents = [*documents, chance.choice(chance.choice(list(OBEYED.values())))]
        for outer, around in chance.choices(list(wrappers.items()), k=chance.randint(1, 3)):
            text, documents = outer % text, [around % one for one in documents]
        try:
            annotation_of(text)
        except pydantic.PydanticSchemaGenerationError:  # pydantic does not know the classes of msgspec.
            continue
        cases[text] = list(dict.fromkeys(documents))
    return cases


def as_directory(number):
    """Gives the parsers of new directories the flags of another number."""
    from millpond import _opening

    settle = _opening.Opening.settle
    return mock.patch.object(_opening.Opening, "settle", lambda self, task, _, facts: settle(self, task, number, facts))


def parsed(cases, show=repr):
    """Returns what a source makes of each document of each annotation, or None if it refuses the document."""

    def build(app):
        app._settings |= {"state_backend": "memory", "partitions": 1, "log_segment_bytes": 1 << 20}
        for number, text in enumerate(cases):
            good, _ = app.source(f"in{number}", mp.FileSource("in"), annotation_of(text)).map(show).split_errors()
            good.sink(f"out{number}", mp.FileSink(f"out{number}"))

    results = {text: {} for text in cases}
    with warnings.catch_warnings(action="ignore"), Pond(build) as pond:
        for turn in range(max(map(len, cases.values()))):
            fed = [(number, text, [*cases[text]][turn]) for number, text in enumerate(cases) if turn < len(cases[text])]
            for number, _, document in fed:
                pond.feed(f"in{number}", [document])
            pond.tick()
            for number, text, document in fed:
                results[text][document] = next(iter(pond.new_output(f"out{number}")), None)
    return results


def is_obeyed(text):
    """A source refuses an annotation that it cannot check."""
    try:
        mp.StreamingContext("app", directory="unused").source("in", mp.FileSource("in"), annotation_of(text))
    except TypeError:
        return False
    return True


def recorded(release):
    return json.loads(lzma.decompress((FIXTURES / f"{release}-documents.json.xz").read_bytes()))


if __name__ == "__main__":
    chance = random.Random(0)
    results = parsed(generated(chance, 300) | CONVERTING | generated(chance, 60, CONVERTING, PLAIN_WRAPPERS))
    with lzma.open(FIXTURES / f"{sys.argv[1]}-documents.json.xz", "xt") as file:
        json.dump(results, file, indent=1)
