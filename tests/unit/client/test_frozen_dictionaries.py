"""A `frozendict` is sent like a `dict`, and arrives frozen where the annotation says so."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any, TypedDict

import pydantic
import pytest

from flowctl.client.values import payload, snapshots
from flowctl.errors import InvalidInput
from flowctl.portable.converters.conversion import converter
from flowctl.portable.formats.unset_marks import unmarked


@dataclass(frozen=True)
class Order:
    prices: frozendict[str, Decimal]


class Nested(TypedDict):
    a: dict[str, int]


class Basket(pydantic.BaseModel):
    counts: frozendict[int, int]


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (frozendict, frozendict(a=1)),
        (frozendict, frozendict(a=frozendict(b=1))),
        (Any, frozendict({1: frozendict()})),
        (frozendict[int, Decimal], frozendict({1: Decimal("4.50")})),
        (frozendict[str, int] | None, frozendict(a=1)),
        (set[frozendict[str, int]], {frozendict(a=1), frozendict(b=2)}),
        (Order, Order(frozendict(tea=Decimal("4.50")))),
        (Basket, Basket(counts=frozendict({1: 2}))),
    ],
)
def test_it_arrives_as_annotated(annotation: Any, value: Any) -> None:
    convert = converter(annotation)
    arrived = convert.load(convert.dump(value))

    assert arrived == value
    assert sorted(repr(arrived)) == sorted(repr(value))  # the types, in any order of a set


@pytest.mark.parametrize("annotation", [Any, dict, dict[str, Any], Nested])
def test_it_is_an_object_without_that_annotation(annotation: Any) -> None:
    assert unmarked(converter(annotation).dump(frozendict(a=frozendict(b=1)))) == {"a": {"b": 1}}


def test_a_flow_refuses_keys_that_would_become_text() -> None:
    with pytest.raises(InvalidInput, match="JSON keys must be text, not 1"):
        payload([frozendict({1: "a"})])


def test_its_items_are_copied_before_their_source_changes_them() -> None:
    items = [1]
    (kept,) = snapshots([frozendict(items=items)])
    items.append(2)

    assert unmarked(kept) == {"items": [1]}
