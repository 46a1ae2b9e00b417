"""The events and maps of the stored installations, beside the tasks of `sagas.py`."""

from dataclasses import dataclass

from sagas import *  # noqa: F403
from sagas import app, note, task, task_with_context, wait_for_retry

from flowctl import Composition, Context


@dataclass
class Payment:
    order: int


paid = app.event("paid", Payment, by="order")


@task
def book(payment: Payment | None, order: int) -> bool:
    note("book", [order, payment and payment.order])
    return payment is not None


@task
def invoice(order: int) -> Composition[bool]:
    note("invoice", order)
    return paid.wait(order).then(book, order)


@task
def remind(order_and_seconds: tuple[int, int]) -> Composition[bool]:
    order, seconds = order_and_seconds
    note("remind", order)
    return paid.wait(order, timeout=seconds).then(book, order)


@task_with_context
def charge(context: Context, customer: int) -> int:
    note("charge", customer)
    wait_for_retry(context)
    return customer


@task
def monthly(customers: list[int]) -> Composition[list[int]]:
    note("monthly", customers)
    return charge.map(customers, omit_cancelled=True)


@task
def report(customer: int) -> int:
    note("report", customer)
    return customer
