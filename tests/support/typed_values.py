"""Generated annotations with values that must arrive as they are, whichever way they are sent.

    @given(typed_values())
    def test_it_arrives(typed):
        assert described(send(typed.hint, typed.value)) == described(typed.value)

All classes are at the top level of this module, so another process can import them.
"""

import collections
import dataclasses
import datetime as dt
import enum
from collections.abc import Mapping, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
from hypothesis import strategies as st


class Kind(NamedTuple):
    """An annotation and its values."""

    hint: Any
    values: st.SearchStrategy[Any]


class Typed(NamedTuple):
    """An annotation and one value."""

    hint: Any
    value: Any


class Color(enum.Enum):
    RED = "a"
    ONE = 1


class Size(enum.StrEnum):
    SMALL = "s"


class Html(str):
    __slots__ = ()


class Point(NamedTuple):
    x: int
    y: Any


@dataclasses.dataclass
class Page[T]:
    data: T


@dataclasses.dataclass
class Cart[T]:
    data: T
    discount: Decimal = dataclasses.field(init=False, default=Decimal(0))


@attrs.define
class Account[T]:
    _data: T
    note: Any = attrs.field(init=False, default=None)


class Entry[T](TypedDict):
    data: T


class Order(pydantic.BaseModel):
    due: dt.datetime | None = None
    details: Any = None
    discount: int = pydantic.Field(default=0, exclude=True)
    _credit: Decimal = Decimal(0)


class Orders(pydantic.BaseModel):
    by_name: dict[str, Order]


class Parcel(msgspec.Struct, frozen=True):
    due: dt.datetime
    details: Any


def _with(value: Any, name: str, attribute: Any) -> Any:
    setattr(value, name, attribute)
    return value


TEXTS = st.sampled_from(["", "a", "1", "null", "YWJj", "2030-01-31", 'ü"\\', "a/"])
KEYS = TEXTS | st.sampled_from(["$flowctl_unset", "$flowctl"])
ZONES = st.sampled_from(
    [
        None,
        dt.UTC,
        dt.timezone(dt.timedelta(hours=-2)),
        dt.timezone(dt.timedelta(hours=1), "CET"),
        ZoneInfo("Europe/Berlin"),
        ZoneInfo("UTC"),
    ]
)
_CLOCK_CHANGES = [dt.datetime(2030, 3, 31, 2, 30), dt.datetime(2030, 10, 27, 2, 30)]  # noqa: DTZ001
MOMENTS = st.builds(
    lambda moment, zone, fold: moment.replace(tzinfo=zone, fold=fold),
    st.sampled_from(_CLOCK_CHANGES)
    | st.datetimes(dt.datetime(1970, 1, 1), dt.datetime(2100, 1, 1)),  # noqa: DTZ001
    ZONES,
    st.sampled_from([0, 1]),
)
DECIMALS = st.decimals(allow_nan=False, allow_infinity=False)
_WITHOUT_ANNOTATION = [
    Kind(type(None), st.none()),
    Kind(bool, st.booleans()),
    Kind(int, st.integers()),
    Kind(float, st.floats(allow_nan=False, allow_infinity=False)),
    Kind(str, TEXTS | st.sampled_from([Size.SMALL, Html("<b>")])),
    Kind(Decimal, DECIMALS),
    Kind(UUID, st.uuids()),
    Kind(Path, TEXTS.map(Path)),
    Kind(dt.date, st.dates()),
    Kind(dt.datetime, MOMENTS),
    Kind(dt.time, st.times(timezones=ZONES)),
    Kind(dt.timedelta, st.timedeltas()),
]
SCALARS = st.sampled_from(
    [
        *_WITHOUT_ANNOTATION,
        Kind(bytes, st.sampled_from([b"", b"abc"])),
        Kind(Color, st.sampled_from(Color)),
        Kind(Literal["a", "1"], st.sampled_from(["a", "1"])),
    ]
)


def _sequences(items: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    lists = st.lists(items, max_size=3)
    return lists | lists.map(tuple) | lists.map(lambda some: collections.deque(some, 5))


def _dicts(keys: st.SearchStrategy[Any], items: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    classes = [dict, collections.OrderedDict, lambda some: collections.defaultdict(list, some)]
    members = st.dictionaries(keys, items, max_size=2)
    return st.builds(lambda cls, some: cls(some), st.sampled_from(classes), members)


def _untyped_collections(items: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.one_of(
        _sequences(items),
        _dicts(KEYS, items),
        _dicts(st.integers() | st.tuples(TEXTS, st.dates()), items),
        st.dictionaries(KEYS, items, max_size=2).map(frozendict),
        st.lists(TEXTS).map(collections.Counter),
        st.frozensets(st.integers() | TEXTS, max_size=2),
        st.builds(Point, st.integers(), items),
    )


UNTYPED = st.recursive(
    st.one_of(kind.values for kind in _WITHOUT_ANNOTATION), _untyped_collections, max_leaves=4
)
"""Values that need no annotation."""
_DETAILS = st.recursive(
    st.one_of(st.none(), st.integers(), TEXTS, DECIMALS, MOMENTS, st.just(Size.SMALL)),
    lambda items: st.tuples(items, items) | st.dictionaries(TEXTS, items, max_size=2),
    max_leaves=3,
)
_ORDERS = st.builds(
    lambda fields, credit: _with(Order(**fields), "_credit", credit),
    st.fixed_dictionaries(
        {}, optional={"due": MOMENTS, "details": _DETAILS, "discount": st.integers(1, 9)}
    ),
    DECIMALS,
)
_LEAVES = SCALARS | st.sampled_from(
    [
        Kind(Any, UNTYPED),
        Kind(str | Path, TEXTS | TEXTS.map(Path)),
        Kind(Point, st.builds(Point, st.integers(), UNTYPED)),
        Kind(Order, _ORDERS),
        Kind(Orders, st.builds(Orders, by_name=st.dictionaries(TEXTS, _ORDERS, max_size=2))),
        Kind(Parcel, st.builds(Parcel, MOMENTS, _DETAILS)),
    ]
)


def _around(item: Kind) -> st.SearchStrategy[Kind]:
    hint: Any = item.hint
    values = item.values
    items = st.lists(values, max_size=2)
    return st.sampled_from(
        [
            Kind(list[hint], items),
            Kind(tuple[hint, ...], items.map(tuple)),
            Kind(tuple[hint, int], st.tuples(values, st.integers())),
            Kind(Sequence[hint], _sequences(values)),
            Kind(dict[str, hint], _dicts(KEYS, values)),
            Kind(Mapping[dt.datetime, hint], _dicts(st.just(_NOON), values)),
            Kind(hint | None if hint is not type(None) else hint, st.none() | values),
            Kind(Page[hint], st.builds(Page, values)),
            Kind(Entry[hint], st.fixed_dictionaries({"data": values})),
            Kind(Cart[hint], st.builds(_with, values.map(Cart), st.just("discount"), DECIMALS)),
            Kind(Account[hint], st.builds(_with, values.map(Account), st.just("note"), UNTYPED)),
        ]
    )


_NOON = dt.datetime(2030, 1, 31, 12, tzinfo=ZoneInfo("Europe/Berlin"))
KINDS = st.recursive(_LEAVES, lambda inner: inner.flatmap(_around), max_leaves=4)
"""Annotations of which no value is refused."""


@st.composite
def typed_values(draw: st.DrawFn) -> Typed:
    """Return an annotation with a value that must arrive as it is."""
    kind = draw(KINDS)
    return Typed(kind.hint, draw(kind.values))


def described(value: Any) -> Any:
    """Return plain values that are equal only if the values, their classes and their zones are."""
    return type(value), _content(value)


def _content(value: Any) -> Any:
    if (fields := _fields(value)) is not None:
        return {name: described(part) for name, part in fields.items()}
    if isinstance(value, set | frozenset):
        return sorted(repr(described(item)) for item in value)
    if isinstance(value, Mapping):
        members = [(described(key), described(item)) for key, item in value.items()]
        return members, getattr(value, "default_factory", None)
    if isinstance(value, list | tuple | collections.deque):
        return [described(item) for item in value], getattr(value, "maxlen", None)
    if isinstance(value, dt.datetime | dt.time):
        # pydantic has its own class for a fixed offset, with other names.
        name = value.tzname() if value.tzname() == "CET" else None
        return value.isoformat(), value.fold, getattr(value.tzinfo, "key", name)
    return str(value) if isinstance(value, Decimal) else value


def _fields(value: Any) -> dict[str, Any] | None:
    if isinstance(value, pydantic.BaseModel):
        private = value.__pydantic_private__ or {}
        return {**dict(value), **private, "given fields": value.model_fields_set}
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if attrs.has(type(value)):
        return attrs.asdict(value, recurse=False)
    if dataclasses.is_dataclass(value):
        return {
            field.name: getattr(value, field.name) for field in dataclasses.fields(value)
        } | getattr(value, "__dict__", {})
    return None
