"""What type checkers infer for tasks; each ignore must be needed."""

# pyright: strict, reportUnnecessaryTypeIgnoreComment=true
from datetime import timedelta
from decimal import Decimal
from typing import Any, NoReturn, TypedDict, assert_type

from flowctl import (
    App,
    Approved,
    Composition,
    Context,
    Failure,
    Flow,
    Handle,
    Route,
    ScheduleSummary,
    parallel,
)

app = App("shop", concurrency=2, env={"A": "b"})
App("orders", env_file=[".env", {"shell": ["DATABASE_URL"]}, {"secret": "env"}])


@app.task(retry=3, timeout="30s")
def invoice(order: int, vat: Decimal = Decimal("0.19"), key: bool = False) -> Decimal:
    return order * vat


@app.task
async def mail(to: str) -> int:
    return len(to)


@app.task(context=True)
def report(context: Context, pages: int) -> str:
    return context.socket * pages


@app.task(context=True, processor="slow")
async def crawl(context: Context, *, url: str) -> list[str]:
    return [context.socket, url]


@app.task
def total(amounts: list[Decimal], fee: int = 0) -> Decimal:
    return sum(amounts, Decimal(fee))


@app.task
def label(amount: Decimal) -> str:
    return str(amount)


@app.task
def both(pair: tuple[Decimal, int]) -> bool:
    return pair[0] > pair[1]


review = app.approval("review", Decimal, timeout="2d")


@app.task
def checkout(orders: list[int]) -> Composition[str]:
    return invoice.map(orders).then(total, fee=1) | review | label


@app.task(retry=1)
async def decide(amount: Decimal) -> Composition[str] | str:
    return review.s(amount) | label if amount > 500 else "small"


async def compose() -> None:
    assert_type(invoice.s(1), Composition[Decimal])
    assert_type(invoice.map([1, 2], on_failure="omit"), Composition[list[Decimal]])
    assert_type((invoice.map([1]) | total | label | mail).call(), int)
    assert_type(invoice.map([1]).then(total, 2).send(), Handle[Decimal])
    assert_type(parallel(invoice.s(1), mail.s("a")).then(both), Composition[bool])
    assert_type(parallel([invoice.s(1), invoice.s(2)]), Composition[list[Decimal]])
    assert_type((invoice | label | mail).call(1, key=True), int)
    assert_type(await (invoice.s(1) | mail.s("a")).acall(), int)
    assert_type(invoice.send_many([1, 2]), list[Handle[Decimal]])
    assert_type(checkout.call([1]), str)
    assert_type(invoice.s(1) | decide, Composition[str])
    assert_type(mail.s("a") | report, Composition[str])
    app.plug(invoice, review)
    signature = app.approval("signature", int, with_approver=True)
    assert_type(signature.s(1), Composition[Approved[int]])
    assert_type(Context().run_input(invoice), int)
    assert_type(invoice.send(1).run_result(mail), int)
    assert_type(Route(1, plugs=[mail, review, "tasks.label"]), Route[int])

    invoice.s("1")  # type: ignore[arg-type]
    invoice.map(["1"])  # type: ignore[list-item]
    review.s(1)  # type: ignore[arg-type]
    _ = invoice.s(1) | mail  # type: ignore[operator]
    _ = invoice | total  # type: ignore[operator]
    invoice.s(1).then(total)  # type: ignore[arg-type]
    invoice.map([1]).then(total, fee="1")  # type: ignore[arg-type]


@app.task
def refund(failure: Failure, order: int) -> bool:
    return failure.type == str(order)


@app.task
def undo(failure: Failure) -> NoReturn:
    raise failure


@app.task(retry=3)
async def undo_later(failure: Failure) -> NoReturn:
    raise failure


@app.task(context=True)
def undo_with_context(context: Context, failure: Failure) -> NoReturn:
    context.progress("undone")
    raise failure


@app.task(context=True)
async def unlock(context: Context, failure: Failure | None, *, name: str = "") -> None:
    context.progress([name, failure is None])


@app.task
def escalate(failure: Failure) -> Composition[int]:
    return mail.s(failure.message)


@app.task
def count(outcomes: list[Decimal | Failure]) -> int:
    return len(outcomes)


def handle() -> None:
    assert_type(invoice.s(1).catch(refund, 1), Composition[Decimal | bool])
    assert_type(invoice.s(1).catch(undo), Composition[Decimal])
    assert_type(invoice.s(1).catch(undo) | label, Composition[str])
    assert_type(invoice.s(1).catch(undo_later).catch(undo_with_context), Composition[Decimal])
    assert_type(invoice.s(1).catch(escalate), Composition[Decimal | int])
    assert_type(invoice.s(1).catch(unlock), Composition[Decimal | None])
    assert_type(invoice.s(1).always(unlock, name="a"), Composition[Decimal])
    assert_type((invoice | label).catch(refund, order=1).map([1]), Composition[list[str | bool]])
    assert_type(invoice.catch(undo).always(unlock).call(1, key=True), Decimal)
    assert_type(invoice.s(1) | label.catch(undo), Composition[str])
    assert_type(invoice.map([1], on_failure="keep"), Composition[list[Decimal | Failure]])
    assert_type(invoice.map([1], on_failure="keep") | count, Composition[int])
    pair = parallel(invoice.s(1), mail.s("a"), errors="keep")
    assert_type(pair, Composition[tuple[Decimal | Failure, int | Failure]])
    assert_type(parallel([invoice.s(1)], errors="keep"), Composition[list[Decimal | Failure]])
    assert_type(parallel(label, decide, errors="keep").call(Decimal(1)), list[str | Failure])
    assert_type(invoice.s(1).options(deadline="1h", tags={"a": 1}).send(), Handle[Decimal])
    assert_type(invoice.s(1) | label.options(delay=5, priority="low"), Composition[str])
    assert_type(invoice.s(1) | review.options(deadline="1d"), Composition[Decimal])
    assert_type((invoice | label).options(deadline=5).map([1]), Composition[list[str]])

    invoice.s(1).catch(label)  # type: ignore[arg-type]
    invoice.s(1).catch(refund)  # type: ignore[call-arg]
    invoice.s(1).catch(refund, "1")  # type: ignore[arg-type]
    invoice.s(1).always(undo)  # type: ignore[arg-type]
    invoice.always(undo)  # type: ignore[arg-type]
    _ = invoice.s(1).catch(refund, 1) | label  # type: ignore[operator]
    _ = invoice.map([1], on_failure="keep") | total  # type: ignore[operator]
    invoice.s(1).options(priority="urgent")  # type: ignore[arg-type]
    invoice.s(1).options(expires=5)  # type: ignore[call-arg]


async def use(flow: Flow) -> None:
    assert_type(invoice(1), Decimal)
    assert_type(invoice.send(1, vat=Decimal(1)), Handle[Decimal])
    assert_type(invoice.options(delay=timedelta(hours=1), key="k").call(1, key=True), Decimal)
    assert_type(invoice.handle("id").result(), Decimal)
    assert_type(await mail("a"), int)
    assert_type(mail.call("a"), int)
    assert_type(await (await mail.asend("a")).aresult(), int)
    assert_type(report.call(1), str)
    assert_type(await crawl.acall(url="a"), list[str])
    assert_type(flow.handle("id").result(), Any)
    app.plug(invoice, mail, on="error")
    app.processor("both", type="pipeline", steps=[invoice, mail])

    invoice.send()  # type: ignore[call-arg]
    invoice.send("1")  # type: ignore[arg-type]
    invoice.options(key="k").send(1, delay=1)  # type: ignore[call-arg]
    await crawl.acall(url=1)  # type: ignore[arg-type]
    app.task(retry="3")  # type: ignore[call-overload]
    App("shop", concurency=2)  # type: ignore[call-arg]


class Payment(TypedDict):
    order: int


paid = app.event("paid", Payment, by="order", keep="7d", tags={"order": "order"})


@app.task
def ship(payment: Payment | None, order: int) -> str:
    return f"{payment} {order}"


@app.task
def book(payment: Payment) -> int:
    return payment["order"]


async def wait_for_events() -> None:
    assert_type(paid.wait(7, timeout="3d").then(ship, 7), Composition[str])
    assert_type(paid.wait(7) | book, Composition[int])
    assert_type(await paid.asend(Payment(order=7)), Handle[str])
    paid.wait(7, timeout="3d").then(book)  # type: ignore[arg-type]
    paid.send(7)  # type: ignore[arg-type]


async def manage_schedules() -> None:
    daily = invoice.schedule("k", cron="@daily", overlap="skip", tags={"tenant": 7})
    assert_type(daily.save(1), ScheduleSummary)
    assert_type(await app.schedules.alist(tags={"tenant": 7}), list[ScheduleSummary])
    assert_type(invoice.schedules.delete("k"), int)
    await daily.asave("1")  # type: ignore[arg-type]
    invoice.schedule("k", every="1h", overlap="never")  # type: ignore[arg-type]
