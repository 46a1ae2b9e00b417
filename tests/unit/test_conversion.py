"""Annotations convert values to plain JSON and back, or refuse them with their place."""

import enum
import functools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypedDict,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pandas as pd
import pydantic
import pytest
from hypothesis import given, strategies

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.tasks.signatures import Signature, arguments_of, schema_of
from flowctl.recipe.load.typed_contracts import contract_of
from tests.support.typed_values import described

UserId = NewType("UserId", int)
NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)
REPEATED_HOUR = datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)


class Color(enum.Enum):
    RED = "red"


class Access(enum.IntFlag):
    READ = 1
    WRITE = 2


@dataclass
class Line:
    price: Decimal
    tags: set[Color] = field(default_factory=set)

    def __post_init__(self) -> None:
        if self.price == 13:
            raise ValueError("unlucky")

    def total(self) -> Decimal:
        return self.price


@dataclass
class Gift(Line):
    note: str = ""


class Refund(Line):
    pass


class FreeLine(Line):
    def total(self) -> Decimal:
        return Decimal(0)


@dataclass
class Twin:
    price: Decimal
    tags: set[Color]


@dataclass
class Tree:
    children: list[Tree]
    parent: Tree | None = None


@dataclass
class Page[T]:
    items: list[T]


class Point(NamedTuple):
    day: date
    size: int = 0


class Filter(TypedDict):
    since: date
    limit: NotRequired[int]


class Address(pydantic.BaseModel):
    zip_code: int = pydantic.Field(alias="zip", gt=0)


class Flat(Address):
    floor: int


class NewAddress(Address):
    pass


class Customer(pydantic.BaseModel, strict=True):
    since: datetime
    homes: list[Address]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Reading(pydantic.BaseModel):
    count: int = pydantic.Field(default=0, serialization_alias="n")
    level: float | None = None
    cache: float | None = pydantic.Field(default=None, exclude=True)


class OwnReading(Reading):
    def __init__(self, **fields: Any) -> None:
        super().__init__(**fields)


class Sample(msgspec.Struct):
    levels: list[float | None]


class Note(pydantic.BaseModel):
    details: dict[Any, Any] = {}
    place: str | Path = ""
    score: Annotated[float, pydantic.PlainSerializer(lambda value: round(value, 1))] = 0.0
    cents: Annotated[int, pydantic.AfterValidator(lambda value: value * 100)] = 0


@dataclass
class Price:
    cents: int

    def __post_init__(self) -> None:
        self.cents *= 100


@dataclass
class Job:
    state: str = field(default="new", init=False)


def started(job: Job) -> Job:
    job.state = "running"
    return job


@dataclass
class Groups[T](Page[set[T]]):
    first: T


class Box[T](msgspec.Struct):
    content: T


Nested = list["Nested"]


class Parcel(msgspec.Struct):
    label: bytes
    weight: Annotated[int, msgspec.Meta(gt=0)] = 1


ROUND_TRIPS: list[tuple[Any, Any, Any]] = [
    (datetime, NOON, "2030-01-31T12:00:00+00:00"),
    (datetime, datetime(2030, 1, 31), "2030-01-31T00:00:00"),  # noqa: DTZ001
    (datetime | date, date(2030, 1, 31), "2030-01-31"),
    (date | datetime, NOON, "2030-01-31T12:00:00+00:00"),
    (time, time(1, 2), "01:02:00"),
    (timedelta, timedelta(days=-1, seconds=1), "-PT86399S"),
    (UUID, UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    (Decimal, Decimal("1.10"), "1.10"),
    (Decimal | int, 5, 5),
    (float | int, 5, 5),
    (Path, Path("/a/b"), "/a/b"),
    (Access, Access.READ | Access.WRITE, 3),
    (Literal["a", Color.RED], Color.RED, "red"),
    (UserId, 7, 7),
    (frozenset[int], frozenset({8, 1}), [1, 8]),
    (tuple[int, date], (1, date(2030, 1, 31)), [1, "2030-01-31"]),
    (tuple[int, ...], (1, 2), [1, 2]),
    (tuple, (1, "a"), [1, "a"]),
    (Sequence[bytes], [b"\xff"], ["/w=="]),
    (Mapping[int, bytes | None], {1: None}, {"1": None}),
    (dict[Color, Any], {Color.RED: [1.5]}, {"red": [1.5]}),
    (Line, Line(Decimal(1), {Color.RED}), {"price": "1", "tags": ["red"]}),
    (Line | Gift, Gift(Decimal(1)), {"price": "1", "tags": [], "note": ""}),
    (Tree, Tree([Tree([])]), {"children": [{"children": [], "parent": None}], "parent": None}),
    (tuple[Page[date], Page[int]], (Page([date.min]), Page([1])), [{"items": ["0001-01-01"]}, {"items": [1]}]),
    (Page[list[int]], Page([[1]]), {"items": [[1]]}),
    (tuple[Page[Page[date]], Page[Page[str]]], (Page([Page([date.min])]), Page([Page(["a"])])), [{"items": [{"items": ["0001-01-01"]}]}, {"items": [{"items": ["a"]}]}]),
    (Groups[date], Groups([{date.min}], date.min), {"items": [["0001-01-01"]], "first": "0001-01-01"}),
    (Box[date], Box(date.min), {"content": "0001-01-01"}),
    (Literal[1, True], 1, 1),
    (Point, Point(date.min), {"day": "0001-01-01", "size": 0}),
    (Filter, {"since": date.min}, {"since": "0001-01-01"}),
    (list[Customer], [Customer(since=NOON, homes=[Address(zip=1)])], [{"since": "2030-01-31T12:00:00Z", "homes": [{"zip": 1}]}]),
    (Parcel, Parcel(b"\xff"), {"label": "/w==", "weight": 1}),
    (Annotated[int, pydantic.Field(gt=0)], 1, 1),
    (Annotated[date, "a comment"], date.min, "0001-01-01"),
    (np.int8, np.int8(3), 3),
    (np.float32, np.float32(0.5), 0.5),
    (np.bool_, np.True_, True),
]  # fmt: skip


@pytest.mark.parametrize(
    ("annotation", "value", "wire"), ROUND_TRIPS, ids=lambda item: str(item)[:30]
)
def test_a_value_arrives_as_it_was_sent_and_matches_its_schema(
    annotation: Any, value: Any, wire: Any
) -> None:
    found = converter(annotation)
    assert json.loads(json.dumps(found.dump(value))) == wire
    arrived = found.load(wire)
    assert (arrived, type(arrived)) == (value, type(value))
    contract = contract_of(json.dumps(schema_of(found), separators=(",", ":")))
    assert contract.violations(wire) == []
    assert contract.violations([{"unknown": [[]]}] if annotation is not tuple else 1)


@given(strategies.timedeltas())
def test_durations_lose_nothing(value: timedelta) -> None:
    found = converter(timedelta)
    assert found.load(found.dump(value)) == value


def test_numpy_scalars_are_plain_numbers_for_other_annotations() -> None:
    wire = converter(tuple[int, float, bool, Any]).dump(
        (np.int64(1), np.float32(2), np.True_, np.uint8(3))
    )
    assert json.dumps(unmarked(wire)) == "[1, 2.0, true, 3]"


@pytest.mark.parametrize(
    ("annotation", "wire", "value"),
    [
        (Decimal, 0.1, Decimal("0.1")),
        (timedelta, 90, timedelta(seconds=90)),
        (timedelta, "PT1H30M", timedelta(minutes=90)),
        (datetime, "2030-01-31T12:00:00Z", NOON),
        (int, 3.0, 3),
        (bytes, b"raw", b"raw"),
    ],
)
def test_other_senders_may_write_the_usual_forms(annotation: Any, wire: Any, value: Any) -> None:
    assert converter(annotation).load(wire) == value


@pytest.mark.parametrize(
    ("annotation", "value", "complaint"),
    [
        (int, True, "expected int, got bool True"),
        (float, float("nan"), "expected a finite number"),
        (date, NOON, "expected date, got datetime"),
        (list[str], "abc", "expected list[str], got str 'abc'"),
        (int | None, "1", "expected int, got str '1'"),
        (int | str, None, "expected int | str, got None"),
        (Any, {"at": [1j]}, "['at'][0]: complex is not JSON"),
        (dict, {1: 2, "1": 3}, "two keys would become the same text"),
        (list[Line], [Line(1)], "[0].price: expected Decimal, got int 1"),
        (Line, Gift(Decimal(1)), 'Gift would arrive as Line, without "note"'),
        (Line | Twin, Twin(Decimal(1), set()), "this Twin would arrive as Line"),
        (Address, {"zip": 1}, "expected Address, got dict"),
        (Address, Address.model_construct(zip=0), "zip: Input should be greater than 0"),
        (Parcel, Parcel(b"", 0), "weight: Expected `int` >= 1"),
        (str | bytes, b"ab", "this bytes would arrive as str"),
        (bytes | str, "abcd", "this str would arrive as bytes"),
        (list[str] | list[bytes], [b"ab"], "bytes are sent as base64"),
        (Path | str, "https://a/b", "changes it to PosixPath('https:/a/b'), so put str first"),
        (Decimal | str, "007", "this str would arrive as Decimal"),
        (list[OwnReading], [OwnReading(count=4)], "[0].count: would arrive as its default"),
        (Reading, Reading(level=float("inf")), "level: expected a finite number"),
        (Sample, Sample([1, float("nan")]), "levels[1]: expected a finite number"),
        (Line, FreeLine(Decimal(1)), 'FreeLine would arrive as Line, with another "total"'),
        (Line | Refund, Refund(Decimal(1)), "this Refund would arrive as Line"),
        (
            Customer,
            Customer(since=NOON, homes=[Flat(zip=1, floor=2)]),
            'homes[0]: Flat would arrive as Address, without "floor"; annotate it as Flat | Address',
        ),
        (set[int] | list[int], [1, 1, 2], "changes it to {1, 2}, so put list[int] first"),
        (float, 2**53 + 1, "would arrive as 9007199254740992.0"),
        (datetime, pd.Timestamp(1), "would lose its nanoseconds"),
        (timedelta, pd.Timedelta(1), "would lose its nanoseconds"),
        (datetime, pd.NaT, "NaT is not a time"),
        (list[str], pd.DataFrame({"a": [1]}), "expected list[str], got DataFrame"),
        (Literal["red", Color.RED], Color.RED, "would arrive as 'red'"),
        (Price, Price(2), "cents: 200 would arrive as 20000; the constructor of Price runs again"),
        (Note, Note(cents=2), "cents: 200 would arrive as 20000; validators run again"),
        (Note, Note(details={"color": Color.RED}), "Color is not JSON"),
        (Reading, Reading(level=1, cache=float("inf")), "cache: inf would not arrive"),
        (np.int8, 300, "a value that fits in int8"),
    ],
)
def test_a_wrong_value_is_not_sent(annotation: Any, value: Any, complaint: str) -> None:
    with pytest.raises(Mismatch, match=re.escape(complaint)):
        converter(annotation).dump(value)


@pytest.mark.parametrize(
    ("annotation", "wire", "complaint"),
    [
        (Line, {}, 'missing field "price"'),
        (Line, {"price": 1, "tag": []}, 'unknown field "tag"; did you mean "tags"?'),
        (Line, {"price": 13}, "invalid Line: unlucky"),
        (Line | None, {"price": 1, "tags": ["blue"]}, "tags[0]: expected one of 'red'"),
        (Filter, {"limit": 1}, 'missing field "since"'),
        (datetime, "2030-01-31", 'expected a datetime such as "2030-01-31T12:00:00+01:00"'),
        (Decimal, "1,5", "expected a decimal number"),
        (timedelta, 1e300, "expected seconds"),
        (bytes, "not base64!", "expected bytes as base64"),
        (
            Customer,
            {"since": "2030-01-31T12:00:00Z", "homes": [{}]},
            "homes[0].zip: Field required",
        ),
    ],
)
def test_wrong_json_is_refused_with_its_place(annotation: Any, wire: Any, complaint: str) -> None:
    with pytest.raises(Mismatch, match=re.escape(complaint)):
        converter(annotation).load(wire)


@pytest.mark.parametrize(
    ("annotation", "complaint"),
    [
        (complex, "complex cannot"),
        (Login, "asterisks"),
        (Annotated[Exception, pydantic.Field()], "cannot use the annotation: PydanticSchema"),
    ],
)
def test_types_that_would_lose_data_are_refused(annotation: Any, complaint: str) -> None:
    with pytest.raises(Mismatch, match=complaint):
        converter(annotation)


@pytest.mark.parametrize(
    ("annotation", "value", "arrived"),
    [
        (bytes | str, "not base64!", "not base64!"),
        (list[str] | list[bytes], [], []),
        (Flat | Address, Flat(zip=1, floor=2), Flat(zip=1, floor=2)),
    ],
)
def test_a_value_may_arrive_in_another_form_if_nothing_is_lost_by_accident(
    annotation: Any, value: Any, arrived: Any
) -> None:
    found = converter(annotation)
    assert found.load(found.dump(value)) == arrived


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (datetime, REPEATED_HOUR),
        (time, time(9, tzinfo=ZoneInfo("Europe/Berlin"))),
        (str | Path, Path("a/b")),
        (date | str, "2030-01-31"),
        (list[int] | set[int], {1}),
        (int | Access, Access.READ),
        (Line, Refund(Decimal(1))),
        (Address, NewAddress(zip=1)),
        (Note, Note(place=Path("a"))),
        (Note, Note(score=1.26)),
        (Note, Note(details={"at": date.min})),
        (Note, Note(details={1: 2})),
        (Job, started(Job())),
    ],
)
def test_a_value_arrives_although_its_json_does_not_determine_it(annotation, value) -> None:
    found = converter(annotation)
    assert described(found.load(found.dump(value))) == described(value)


def test_classes_of_one_name_keep_their_own_converters() -> None:
    dated, texts = (make_dataclass("Item", [("value", cls)]) for cls in (date, str))
    found = converter(tuple[Page[dated], Page[texts]])  # type: ignore[valid-type]
    value = Page([dated(date.min)]), Page([texts("0001-01-01")])
    assert found.load(found.dump(value)) == value


def test_an_alias_that_contains_itself_is_named() -> None:
    def function(value: Nested) -> None: ...

    with pytest.raises(Mismatch, match="contains itself; use `type Nested = "):
        Signature(function)


def test_a_decorator_gets_the_arguments_in_a_form_that_it_accepts() -> None:
    def function(day: date, size: int = 1) -> tuple[date, int]:
        return day, size

    wrappers = [
        lambda *args: function(*args),
        lambda first, *args, **kwargs: function(first, *args, **kwargs),
        lambda **kwargs: function(**kwargs),
        lambda day: function(day),
    ]
    for wrapper in map(functools.wraps(function), wrappers):
        outer = functools.wraps(wrapper)(functools.partial(wrapper))
        for decorated in (wrapper, functools.cache(outer)):
            args, kwargs = Signature(decorated).load({"day": "0001-01-01"})
            assert decorated(*args, **kwargs) == (date.min, 1)


def test_all_kinds_of_parameters_pass_as_one_object() -> None:
    def function(a: date, /, b: int = 1, *rest: Decimal, self: int, **more: Path) -> Iterator[date]:
        yield a

    signature = Signature(function)
    wire = signature.dump((date.min, 2, Decimal(3)), {"self": 4, "more": Path("x")})
    assert wire == {"a": "0001-01-01", "b": 2, "rest": ["3"], "self": 4, "more": "x"}
    assert signature.load(wire) == ([date.min, 2, Decimal(3)], {"self": 4, "more": Path("x")})
    assert signature.load({"a": "0001-01-01", "self": 4}) == ([date.min, 1], {"self": 4})
    assert (signature.yields.name, signature.result.load(None)) == ("date", None)
    with pytest.raises(Mismatch, match='missing arguments "a", "self"'):
        signature.dump((), {})
    with pytest.raises(Mismatch, match='more than one value for the argument "b"'):
        signature.dump((date.min, 2), {"b": 3})


def test_a_value_that_contains_itself_is_refused() -> None:
    cycle: list[Any] = []
    cycle.append(cycle)
    with pytest.raises(Mismatch, match="contains itself"):
        Signature(lambda value: None).dump((cycle,), {})


def test_a_function_without_parameters_takes_no_value() -> None:
    assert arguments_of(None, []) == arguments_of({}, []) == {}
    with pytest.raises(Mismatch, match="expected no input values, got 1"):
        arguments_of(1, [])


class Entity(pydantic.BaseModel):
    id: int
    data: dict[str, Any] = {}

    def __eq__(self, other):
        return self.id == other.id

    def __hash__(self):
        return self.id


class Entities(pydantic.BaseModel):
    items: list[Entity] = []
    members: set[Entity] = set()
    by_time: dict[datetime, Entity] = {}


def test_a_model_that_compares_only_its_id_must_arrive_whole():
    dump = converter(Entities).dump
    whole = Entity(id=1, data={"a": 1})
    written = dump(Entities(items=[whole], by_time={NOON: whole}))
    assert written["items"] == [*written["by_time"].values()] == [{"id": 1, "data": {"a": 1}}]
    changed = Entity(id=1, data={"price": Decimal("1.5")})
    for value in (Entities(items=[changed]), Entities(members={changed})):
        arrived = converter(Entities).load(dump(value))
        assert [entity.data for entity in (*arrived.items, *arrived.members)] == [changed.data]


@dataclass
class Picture:
    pixels: np.ndarray
    scale: float

    def __post_init__(self):
        self.pixels /= self.scale


def test_the_constructor_of_a_dataclass_is_tried_on_a_copy_of_its_array():
    scaled = Picture(np.full(3, 255.0), 255)
    with pytest.raises(Mismatch, match="the constructor of Picture runs again"):
        converter(Picture).dump(scaled)
    assert scaled.pixels.tolist() == [1, 1, 1]


CHANGES = {
    "price": lambda frame: frame.assign(price=frame.price * 1.25),
    "labels": lambda frame: frame.add_prefix("f_"),
    "index": lambda frame: frame.set_axis(frame.index + 1),
    "cells": lambda frame: frame.words.iloc[0].append("end") or frame,
}


@dataclass
class Report:
    frame: pd.DataFrame
    change: str

    def __post_init__(self):
        self.frame = CHANGES[self.change](self.frame)


@pytest.mark.parametrize("change", CHANGES)
def test_a_table_that_its_constructor_changes_again_is_refused(change):
    columns = {
        "price": [80.0],
        "count": pd.array([None], "Int64"),
        "at": [10**18],
        "words": [["a"]],
    }
    report = Report(pd.DataFrame(columns), change)
    before = report.frame.to_json()
    with pytest.raises(Mismatch, match="the constructor of Report runs again"):
        converter(Report).dump(report)
    assert report.frame.to_json() == before


@dataclass
class Direction:
    vector: np.ndarray
    plain: list[float]

    def __post_init__(self):
        self.vector = self.vector / np.linalg.norm(self.vector)
        self.plain = [float(item / np.linalg.norm(self.plain)) for item in self.plain]


def test_the_rounding_of_a_constructor_is_no_change():
    for vector in np.random.default_rng(1).random((20, 50)):
        direction = Direction(vector, vector.tolist())
        assert converter(Direction).dump(direction)["plain"] == direction.plain


@dataclass
class Position:
    status: str = field(init=False, default="new")


class Basket(pydantic.BaseModel):
    positions: list[Position]


def test_a_field_without_init_arrives_inside_a_model():
    basket = Basket(positions=[Position()])
    converter(Basket).dump(basket)
    basket.positions[0].status = "paid"
    found = converter(Basket)
    assert found.load(found.dump(basket)).positions[0].status == "paid"


def test_the_end_of_the_day_is_not_read_as_its_start() -> None:
    with pytest.raises(Mismatch, match="24:00"):
        converter(time).load("24:00")
