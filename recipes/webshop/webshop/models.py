"""The values that the web server and the tasks exchange."""

from dataclasses import dataclass
from decimal import Decimal
from enum import StrEnum
from uuid import UUID

from pydantic import BaseModel, Field, PositiveInt


class Product(StrEnum):
    TEA = "tea"
    CUP = "cup"


PRICES = {Product.TEA: Decimal("4.50"), Product.CUP: Decimal("9.90")}


class Order(BaseModel):
    id: UUID = Field(description="Chosen by the browser, so that it can repeat a request.")
    email: str
    card: str = Field(description="A token of the bank: valid, flaky or declined.")
    items: dict[Product, PositiveInt] = Field(min_length=1)

    def total(self) -> Decimal:
        return sum((PRICES[product] * count for product, count in self.items.items()), Decimal(0))


@dataclass(frozen=True)
class Receipt:
    order: UUID
    total: Decimal
