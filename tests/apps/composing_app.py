"""The source of an app whose tasks return compositions; each function notes its calls in the file `$LEDGER`."""

SOURCE = """
import os
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal

from flowctl import App, Approved, Composition, Context, Route, parallel

app = App("shop", concurrency=2, env={"LEDGER": os.environ["LEDGER"]})
PRICES = {"tea": Decimal("4.5"), "cup": Decimal(9), "samovar": Decimal(900)}


def note(*words: object) -> None:
    with open(os.environ["LEDGER"], "a") as ledger:
        print(*words, file=ledger)


@dataclass
class Order:
    id: int
    items: list[str]


review = app.approval("review", Decimal)


@app.task
def price(item: str, factor: int = 1) -> Decimal:
    note("price", item)
    is_repaired = os.path.exists(os.environ["LEDGER"] + ".repaired")
    return factor * (PRICES.get(item, Decimal(1)) if is_repaired else PRICES[item])


@app.task
def total(prices: list[Decimal], order: Order) -> Composition[str]:
    amount = sum(prices, Decimal(0))
    if amount > 500:
        return review.s(amount).then(charge, order.id)
    return charge.s(amount, order.id)


@app.task(limit={"by": "order_id", "concurrency": 1}, processor="bank")
def charge(amount: Decimal, order_id: int) -> str:
    note("charge", order_id, amount)
    return f"{order_id}: {amount}"


@app.task
def checkout(order: Order) -> Composition[str]:
    note("checkout", order.id)
    return price.map(order.items).then(total, order)


@app.task
def split(orders: list[Order]) -> Iterator[Order]:
    yield from orders


@app.task(limit={"by": "order.id", "concurrency": 1}, tags={"order": "order.id"})
def plugged(order: Order) -> Composition[str] | str:
    audit.send(f"order {order.id}")
    return checkout.s(order) if order.items else "empty"


@app.task
def summary(receipts: list[str]) -> list[str]:
    return receipts


@app.task
def report(failure: dict) -> str:
    return failure["type"]


@app.task
def audit(text: str) -> None:
    note("audit", text)


@app.task
async def count_down(n: int) -> Composition[int] | int:
    return count_down.s(n - 1) if n else 0


@app.task
def first_item(order: Order) -> str:
    return order.items[0]


@app.task
def size(data: bytes) -> int:
    return len(data)


@app.task
def blob(n: int) -> bytes:
    return b"x" * n


@app.task
def lengths(n: int) -> Composition[tuple[int, int]]:
    return parallel(blob.s(n) | size, blob.s(1) | size.s(b"y" * n))


@app.task
def impatient(item: str) -> None:
    price.s(item).send()


signature = app.approval("signature", Order, with_approver=True)


@app.task
def decide(order: Order) -> Route[Order]:
    return Route(order, plugs=[signature if order.items else ship])


@app.task(context=True)
def confirm(context: Context, approved: Approved[Order]) -> str:
    first = context.run_input(decide)
    return f"{approved.comment}: {approved.value.id} of {first.items}, by {bool(approved.by)}"


@app.task(join={"by": "id"})
def ship(order: Order, payment: Order) -> list[str]:
    return payment.items


app.plug(decide, signature)
app.plug(decide, ship, argument="order")
app.plug(signature, confirm)
app.plug(split, plugged)
app.plug(plugged, summary, gather=split, on_failure="wait")
"""
