"""An app whose compositions wait for events."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal

from flowctl import App, Composition, Context

app = App("billing")


@dataclass
class Bank:
    name: str


@dataclass
class Payment:
    invoice: str
    amount: Decimal
    bank: Bank | None = None


@dataclass
class Extension:
    tenant: int
    days: int


paid = app.event(
    "paid", Payment, by="invoice", keep="2d", webhook=True, tags={"invoice": "invoice"}
)
extended = app.event("extended", Extension, by="tenant")
review = app.approval("review", str)


@app.task
def dun(invoice: str) -> Composition[str]:
    """Wait three days, remind for an hour, and wait four more days."""
    return paid.wait(invoice, timeout="3d").then(after_wait, invoice, is_last=False)


@app.task
def after_wait(payment: Payment | None, invoice: str, is_last: bool) -> Composition[str] | str:
    if payment:
        return f"paid {payment.amount}"
    if is_last:
        return "suspended"
    second = paid.wait(invoice, timeout="4d").options(delay="1h")
    return second.then(after_wait, invoice, is_last=True)


@app.task
def trial(extension: Extension | None, tenant: int, days: int) -> Composition[int] | int:
    """Return the days of all extensions."""
    if extension is None:
        return days
    wait = extended.wait(tenant, timeout="14d")
    return wait.then(trial, tenant, days + extension.days)


@app.task
def book(payment: Payment, fails: bool) -> str:
    sent = paid.send(payment)
    if fails:
        raise ValueError("the ledger is closed")
    return sent.id


@app.task(retry={"max": 1, "backoff": "10ms"}, context=True)
def book_instalments(context: Context, payment: Payment) -> None:
    """Send two equal events in each of two attempts."""
    paid.send(payment)
    paid.send(payment)
    if context.attempt == 1:
        raise ConnectionError("the ledger is down")
