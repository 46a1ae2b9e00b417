"""Values of generated types arrive equal and with equal types, or their send is refused."""

import collections
import dataclasses
import json
import re
from typing import Any, NamedTuple, TypedDict, Union

import msgspec
import pydantic
import pytest
from hypothesis import given, reject, settings
from hypothesis import strategies as st

from flowctl.portable.converters.conversion import converter, list_of
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.unset_marks import unmarked, without_marks
from flowctl.portable.formats.value_files import ValueReader, ValueWriter
from flowctl.portable.tasks.signatures import schema_of
from flowctl.recipe.load.typed_contracts import contract_of
from tests.support.typed_values import SCALARS, TEXTS, Kind, Page, Typed, described, typed_values


@dataclasses.dataclass
class Pages[T](Page[list[T]]):
    pass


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
        Kind(Any, st.one_of(TEXTS, st.dates(), st.just(1j), st.just({1: 2}))),
    ]
)


def arrival(of_type: Converter, value: Any) -> tuple[Any, bytes]:
    """Return what a typed receiver gets, and the body of the message."""
    body = ValueWriter().dump(of_type.dump(value))
    return of_type.load(ValueReader(str).load(body, keeps_marks=True)), body


@pytest.mark.slow
@settings(max_examples=300)
@given(typed_values())
def test_a_common_value_arrives_and_other_readers_get_plain_json(typed: Typed) -> None:
    found = converter(typed.hint)
    arrived, body = arrival(found, typed.value)
    assert described(arrived) == described(typed.value)

    plain = json.loads(without_marks(body))
    assert plain == ValueReader(str).load(body) == unmarked(found.dump(typed.value))
    contract = contract_of(json.dumps(schema_of(found), separators=(",", ":")))
    assert contract.violations(plain) == []


@pytest.mark.slow
@settings(max_examples=100)
@given(st.recursive(SCALARS, _plain, max_leaves=5), st.data())
def test_a_value_of_a_plain_type_arrives_and_matches_its_schema(kind: Kind, data: Any) -> None:
    value = data.draw(kind.values)
    found = converter(kind.hint)
    arrived, body = arrival(found, value)
    assert described(arrived) == described(value)
    contract = contract_of(json.dumps(schema_of(found), separators=(",", ":")))
    assert contract.violations(json.loads(without_marks(body))) == []


@pytest.mark.slow
@settings(max_examples=150)
@given(st.recursive(SCALARS | UNUSUAL, _ambiguous, max_leaves=5), st.data())
def test_no_value_changes(kind: Kind, data: Any) -> None:
    value = data.draw(kind.values)
    try:
        found = converter(kind.hint)
        found.dump(value)
    except Mismatch:
        return
    assert described(arrival(found, value)[0]) == described(value)


@pytest.mark.slow
@settings(max_examples=100)
@given(st.recursive(SCALARS | UNUSUAL, _ambiguous, max_leaves=5), st.data())
def test_a_long_list_is_converted_as_its_items_are(kind: Kind, data: Any) -> None:
    samples = data.draw(st.lists(kind.values, min_size=1, max_size=3))
    try:
        item = converter(kind.hint)
    except Mismatch:
        return

    def outcome(of_item: Converter) -> Any:
        try:
            arrived, body = arrival(list_of(of_item), samples * 16)
        except Mismatch as error:
            return str(error)
        return described(arrived), body

    assert outcome(item) == outcome(item._replace(dump_all=None, load_all=None))


@pytest.mark.slow
@settings(max_examples=150)
@given(st.recursive(SCALARS | UNUSUAL, _ambiguous, max_leaves=5), st.data())
def test_a_long_list_gives_what_its_items_give(kind: Kind, data: Any) -> None:
    values = data.draw(st.lists(kind.values, min_size=1, max_size=3)) * 16
    try:
        item = converter(kind.hint)
    except Mismatch:
        return
    together = list_of(item)
    singly = list_of(item._replace(dump_all=None, load_all=None))

    try:
        singly.dump(values)
    except Mismatch as error:
        with pytest.raises(Mismatch, match=re.escape(error.path)):
            together.dump(values)
        return

    arrived, body = arrival(together, values)
    assert body == arrival(singly, values)[1]
    assert described(arrived) == described(values)
