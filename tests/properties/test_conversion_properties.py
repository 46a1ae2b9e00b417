"""Values of generated types arrive equal and with equal types, or their send is refused or warns."""

import collections
import dataclasses
import datetime as dt
import enum
import json
import warnings
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict, Union
from uuid import UUID

import msgspec
import pydantic
import pytest
from hypothesis import given, reject, settings
from hypothesis import strategies as st

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.signatures import schema_of
from flowctl.recipe.load.typed_contracts import contract_of


class Color(enum.Enum):
    RED = "a"
    ONE = 1


@dataclasses.dataclass
class Page[T]:
    data: T


@dataclasses.dataclass
class Pages[T](Page[list[T]]):
    pass


class Kind(NamedTuple):
    """An annotation and its values."""

    hint: Any
    values: st.SearchStrategy[Any]


TEXTS = st.sampled_from(["", "a", "1", "null", "YWJj", "2030-01-31", "ü\0", "a/"])
ZONES = st.sampled_from([None, dt.UTC, dt.timezone(dt.timedelta(hours=-2))])
MOMENTS = st.datetimes(timezones=ZONES)
SCALARS = st.sampled_from(
    [
        Kind(type(None), st.none()),
        Kind(bool, st.booleans()),
        Kind(int, st.integers()),
        Kind(float, st.floats(allow_nan=False, allow_infinity=False)),
        Kind(str, TEXTS),
        Kind(bytes, st.sampled_from([b"", b"abc"])),
        Kind(Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
        Kind(UUID, st.uuids()),
        Kind(dt.date, st.dates()),
        Kind(dt.datetime, MOMENTS.filter(lambda moment: moment.tzinfo or not moment.fold)),
        Kind(dt.time, st.times(timezones=ZONES)),
        Kind(dt.timedelta, st.timedeltas()),
        Kind(Color, st.sampled_from(Color)),
        Kind(Literal["a", "1"], st.sampled_from(["a", "1"])),
    ]
)


def _collections(item: Kind) -> st.SearchStrategy[Kind]:
    hint: Any = item.hint
    items = st.lists(item.values, max_size=2)
    return st.sampled_from(
        [
            Kind(list[hint], items),
            Kind(tuple[hint, ...], items.map(tuple)),
            Kind(collections.deque[hint], items.map(collections.deque)),
            Kind(hint | None if hint is not type(None) else hint, st.none() | item.values),
            Kind(Page[hint], st.builds(Page, item.values)),
            Kind(Pages[hint], st.builds(Pages, items)),
        ]
    )


def _set(item: Kind) -> Kind:
    return Kind(set[item.hint], st.sets(item.values, max_size=2))  # type: ignore[name-defined]


def _mapping(key: Kind, item: Kind) -> Kind:
    return Kind(dict[key.hint, item.hint], st.dictionaries(key.values, item.values, max_size=2))  # type: ignore[name-defined]


def _union(first: Kind, second: Kind) -> Kind:
    return Kind(Union[first.hint, second.hint], first.values | second.values)  # noqa: UP007


def _record(make: Any, first: Kind, second: Kind) -> Kind:
    """Return a new class; all have one name, which must not confuse them."""
    cls = make("Record", [("a", first.hint), ("b", second.hint)])
    return Kind(cls, st.builds(lambda a, b: cls(a=a, b=b), first.values, second.values))


def _typed_dict(name: str, fields: list[tuple[str, Any]]) -> Any:
    return TypedDict(name, dict(fields))  # type: ignore[operator]


def _model(first: Kind, second: Kind) -> Kind:
    """Return a model whose fields may be unset; its values are not validated, which could convert them."""
    fields: Any = {"a": (first.hint, None), "b": (second.hint, pydantic.Field(None, alias="B"))}
    try:
        cls = pydantic.create_model("Record", **fields)
    except pydantic.PydanticUserError:  # it does not know all types
        reject()
    given_fields = st.fixed_dictionaries({}, optional={"a": first.values, "b": second.values})
    return Kind(cls, given_fields.map(lambda values: cls.model_construct(**values)))


def _plain(inner: st.SearchStrategy[Kind]) -> st.SearchStrategy[Kind]:
    makers = st.sampled_from([dataclasses.make_dataclass, NamedTuple, _typed_dict])
    return st.one_of(
        inner.flatmap(_collections),
        st.builds(_set, SCALARS),
        st.builds(_mapping, SCALARS, inner),
        st.builds(_record, makers, inner, inner),
    )


def _ambiguous(inner: st.SearchStrategy[Kind]) -> st.SearchStrategy[Kind]:
    return st.one_of(
        _plain(inner),
        st.builds(_union, inner, inner),
        st.builds(_model, inner, inner),
        st.builds(_record, st.just(msgspec.defstruct), inner, inner),
    )


UNUSUAL = st.sampled_from(
    [
        Kind(float, st.floats()),
        Kind(dt.datetime, MOMENTS),  # one without a zone loses its `fold`
        Kind(Path, TEXTS.map(Path)),
        Kind(Any, st.one_of(TEXTS, st.dates(), st.just(1j), st.just({1: 2}))),
    ]
)


def described(value: Any) -> Any:
    """Return plain values that are equal only if the values and all their types are."""
    if isinstance(value, pydantic.BaseModel):
        return type(value), described(dict(value)), value.model_fields_set
    if isinstance(value, msgspec.Struct):
        return type(value), described(msgspec.structs.asdict(value))
    if dataclasses.is_dataclass(value):
        return type(value), described(vars(value))
    if isinstance(value, list | tuple | dict | collections.deque):
        items = value.items() if isinstance(value, dict) else value
        return type(value), [described(item) for item in items]
    if isinstance(value, set):
        return set, {described(item) for item in value}
    return type(value), value


@pytest.mark.slow
@settings(max_examples=100)
@given(st.recursive(SCALARS, _plain, max_leaves=5), st.data())
def test_a_value_of_a_plain_type_arrives_and_matches_its_schema(kind: Kind, data: Any) -> None:
    value = data.draw(kind.values)
    found = converter(kind.hint)
    written = json.loads(json.dumps(found.dump(value), allow_nan=False))
    assert described(found.load(written)) == described(value)
    contract = contract_of(json.dumps(schema_of(found), separators=(",", ":")))
    assert contract.violations(written) == []


@pytest.mark.slow
@settings(max_examples=150)
@given(st.recursive(SCALARS | UNUSUAL, _ambiguous, max_leaves=5), st.data())
def test_no_value_changes_silently(kind: Kind, data: Any) -> None:
    value = data.draw(kind.values)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        try:
            found = converter(kind.hint)
            written = found.dump(value)
        except Mismatch, UserWarning:
            return
    arrived = found.load(json.loads(json.dumps(written, allow_nan=False)))
    assert described(arrived) == described(value)
