"""A long list is converted at once, and gives what its items give one by one."""

import dataclasses
import json
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any, TypedDict
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest

from flowctl.portable.converters import columns
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.value_files import ValueReader, ValueWriter
from tests.support.typed_values import described

COUNT = 40
NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)
ZONED = NOON.astimezone(ZoneInfo("Europe/Zurich"))


class Text(str):
    __slots__ = ()


@dataclasses.dataclass
class Row:
    id: int
    price: float = 0.5
    tags: list[str] = dataclasses.field(default_factory=list)
    at: datetime | None = None
    total: Decimal = Decimal("1.50")


@dataclasses.dataclass
class SpecialRow(Row):
    pass


@dataclasses.dataclass
class Named:
    id: int = dataclasses.field(kw_only=True)
    size: int


class Entry(TypedDict, total=False):
    id: int
    note: str


class Part(pydantic.BaseModel):
    name: str = "part"
    size: int | None = None


class Model(pydantic.BaseModel, extra="allow"):
    id: int
    at: datetime = NOON
    parts: list[Part] = []
    anything: Any = None


class Record(msgspec.Struct):
    id: int
    anything: Any = None


def with_attribute(value: Any) -> Any:
    value.note = (1, 2)
    return value


def arrival(hint: Any, values: list[Any]) -> Any:
    of_list = converter(list[hint])
    body = ValueWriter().dump(of_list.dump(values))
    return of_list.load(ValueReader(str).load(body, keeps_marks=True))


ORDINARY = [
    (Row, Row(1, tags=["a"], at=NOON)),
    (Entry, {"id": 1, "note": "a"}),
    (Model, Model(id=1, parts=[Part(size=2), Part()], anything={"a": [1]})),
    (Record, Record(1, [1.5])),
    (dict[str, Any], {"id": 1, "tags": ["a"], "price": 0.5}),
    (Any, {"id": 1, "tags": ["a"], "none": None}),
    (list[float] | None, [0.5]),
    (Row, Row(1, at=ZONED)),
    (dict[str, Any], {"id": 1, "place": (52, 13), "at": ZONED, "total": Decimal("1.5")}),
    (Named, Named(2, id=1)),
]


@pytest.mark.parametrize(("hint", "value"), ORDINARY)
def test_ordinary_items_are_converted_together(hint: Any, value: Any) -> None:
    item = converter(hint)
    values = [item.load(item.dump(value)) for _ in range(COUNT)]

    written = columns.dump_all(item, values)
    assert json.dumps(written) == json.dumps([item.dump(one) for one in values])
    assert described(columns.load_all(item, written)) == described(values)


@pytest.mark.parametrize(
    ("hint", "ordinary", "unusual"),
    [
        (Row, Row(1), SpecialRow(2)),
        (Row, Row(1), Row(2, at=ZONED)),
        (Row, Row(1), Row(2, tags=[Text("a")])),
        (Row, Row(1, at=ZONED), Row(2, at=ZONED.astimezone(ZoneInfo("Europe/Berlin")))),
        (Row, Row(1, at=ZONED), Row(2, at=NOON)),
        (dict[str, Any], {"a": (1,)}, {"a": [1]}),
        (dict[str, Any], {"a": NOON}, {"a": NOON.date()}),
        (dict[str, Any], {"$flowctl_unset": ["a"]}, {"$flowctl_unset": ["a"]}),
        (Entry, {"id": 1, "note": "a"}, {"note": "b", "id": 2}),
        (Entry, {"id": 1, "note": "a"}, {"id": 2}),
        (Model, Model(id=1), Model(id=2, at=ZONED)),
        (Model, Model(id=1), Model(id=2, anything=(1, 2))),
        (Model, Model(id=1), with_attribute(Model(id=2))),
        (Record, Record(1), Record(2, {"a": (1,)})),
        (dict[str, Any], {"a": 1}, {Text("a"): 1}),
        (dict[str, Any], {"a": 1}, {"$flowctl_unset": ["a"]}),
        (Any, {"a": [1]}, {"a": (1,)}),
        (Any, {"a": [1]}, {1: NOON}),
    ],
)
def test_one_unusual_item_arrives_as_it_is(hint: Any, ordinary: Any, unusual: Any) -> None:
    values = [*[ordinary] * COUNT, unusual, ordinary]
    arrived = arrival(hint, values)
    assert arrived == values
    assert described(arrived) == described(values)


def test_an_attribute_of_one_dataclass_arrives() -> None:
    assert arrival(Row, [*[Row(1)] * COUNT, with_attribute(Row(2))])[-1].note == (1, 2)


def test_unset_fields_stay_unset() -> None:
    values = [Model(id=n, parts=[Part(size=n) if n % 2 else Part()]) for n in range(COUNT)]
    given = [model.model_dump(exclude_unset=True) for model in arrival(Model, values)]
    assert given == [model.model_dump(exclude_unset=True) for model in values]


@pytest.mark.parametrize(
    ("hint", "ordinary", "wrong", "place"),
    [
        (Row, Row(1), Row(2, price=float("nan")), r"\[40\]\.price"),
        (Row, Row(1), Row(True), r"\[40\]\.id"),
        (Model, Model(id=1), Model.model_construct(id="x"), r"\[40\]\.id"),
        (Any, {"a": 1.5}, {"a": float("inf")}, r"\[40\]\['a'\]"),
    ],
)
def test_an_error_names_its_item(hint: Any, ordinary: Any, wrong: Any, place: str) -> None:
    with pytest.raises(Mismatch, match=place):
        converter(list[hint]).dump([*[ordinary] * COUNT, wrong])


def test_what_was_converted_does_not_change_with_the_original() -> None:
    values = [{"tags": ["a"]} for _ in range(COUNT)]
    written = converter(Any).dump(values)
    values[0]["tags"].append("b")
    assert written[0] == {"tags": ["a"]}


def test_an_iterator_in_a_model_is_read_once() -> None:
    class Lazy(pydantic.BaseModel):
        numbers: Iterable[int]

    holder = dataclasses.make_dataclass("Holder", [("lazy", Lazy), ("pair", tuple[int, int])])
    arrived = arrival(holder, [holder(Lazy(numbers=iter([1, 2])), (1, 2)) for _ in range(COUNT)])
    assert [list(one.lazy.numbers) for one in arrived] == [[1, 2]] * COUNT


def test_a_list_that_contains_itself_ends_in_an_error() -> None:
    values: list[Any] = []
    values += [values] * COUNT
    with pytest.raises(RecursionError):
        converter(Any).dump(values)


@pytest.mark.slow
def test_a_very_long_list_keeps_its_order_and_its_marks() -> None:
    rows = [Row(n, at=ZONED if n > 1500 else NOON) for n in range(2001)]
    assert described(arrival(Row, rows)) == described(rows)


def test_the_settings_of_a_model_apply_to_its_fields_of_any_type() -> None:
    class Reading(pydantic.BaseModel, ser_json_timedelta="float"):
        anything: Any

    item = converter(Reading)
    values = [Reading(anything=timedelta(seconds=2)) for _ in range(COUNT)]
    assert converter(list[Reading]).dump(values) == [item.dump(value) for value in values]


def test_a_key_of_a_model_that_looks_like_a_mark_is_treated_as_in_a_single_model() -> None:
    value = Model(id=1, anything={"$flowctl_unset": ["a"], "a": 1})
    assert arrival(Model, [value] * COUNT) == arrival(Model, [value]) * COUNT
