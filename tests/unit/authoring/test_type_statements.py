"""An alias of a `type` statement means the same as its value, also for streams and batches."""

from collections.abc import Iterator
from decimal import Decimal
from typing import Annotated, TypedDict

import pydantic
import pytest

from flowctl import Composition
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.signatures import Signature

type Prices = Iterator[Decimal]
type Stream[T] = Iterator[T]
type Usual[T = Decimal] = Iterator[T]
type Total = Composition[Decimal]
type Batch = list[Decimal]
type Unknown = Iterator[Missing]  # noqa: F821


@pytest.mark.parametrize("annotation", [Prices, Stream[Decimal], Usual, Prices | None])
def test_the_values_of_a_generator_are_converted_and_checked(annotation) -> None:
    def prices() -> annotation:
        yield Decimal("4.50")

    yields = Signature(prices).yields
    assert yields.dump(Decimal("4.50")) == "4.50"
    with pytest.raises(Mismatch):
        yields.dump([])


@pytest.mark.parametrize("annotation", [Total, Total | None])
def test_a_composition_has_its_result(annotation) -> None:
    def checkout() -> annotation: ...

    assert Signature(checkout).result.load("4.50") == Decimal("4.50")


def test_a_batch_has_its_items() -> None:
    def double(prices: Batch) -> Batch: ...

    signature = Signature(double, is_batch=True)
    assert (
        signature.converters["prices"].load("4.50")
        == signature.result.load("4.50")
        == Decimal("4.50")
    )


def test_a_missing_name_is_reported() -> None:
    def prices() -> Unknown:
        yield

    with pytest.raises(Mismatch, match="'Missing' is not defined"):
        Signature(prices)


class Box[T](pydantic.BaseModel):
    content: T


type Boxed[T] = Box[T]
type Boxes[T = Decimal] = list[Box[T]]
type Several[T = Decimal] = list[T]
type Quoted = Iterator["Decimal"]


class Prices(TypedDict, extra_items=Decimal):
    currency: str


@pytest.mark.parametrize(
    ("annotation", "written", "value"),
    [
        (Boxed[Decimal], {"content": "1.5"}, Box(content=Decimal("1.5"))),
        (Boxes, [{"content": "1.5"}], [Box(content=Decimal("1.5"))]),
        (Several, ["1.5"], [Decimal("1.5")]),
        (Prices, {"currency": "EUR", "tea": "1.5"}, {"currency": "EUR", "tea": Decimal("1.5")}),
    ],
)
def test_the_types_inside_an_annotation_are_read(annotation, written, value) -> None:
    assert converter(annotation).load(written) == value


@pytest.mark.parametrize("annotation", [Quoted, Annotated[Iterator[Decimal], "prices"]])
def test_a_generator_yields_the_type_inside_its_annotation(annotation) -> None:
    def prices():
        yield Decimal(1)

    prices.__annotations__ = {"return": annotation}
    assert Signature(prices).yields.name == "Decimal"
