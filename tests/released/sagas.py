"""The sagas of the stored installations; their processor serves the tasks of `steps.py`, too."""

from typing import NoReturn

from steps import app, bill, note, page, price, receive  # noqa: F401

from flowctl import Composition, Context, Fail, Failure, parallel

task = app.task(processor="steps")
task_with_context = app.task(processor="steps", context=True)


def wait_for_retry(context: Context) -> None:
    if context.attempt == 1:
        raise TimeoutError("first attempt")


@task
def reserve(order: int) -> int:
    note("reserve", order)
    return order


@task_with_context
def pay(context: Context, order: int) -> int:
    note("pay", order)
    wait_for_retry(context)
    return order


@task
def deliver(order: int) -> int:
    note("deliver", order)
    raise Fail("no such street")


@task_with_context
def refund(context: Context, failure: Failure, order: int) -> NoReturn:
    """Undo a payment and pass the failure on; the first attempt with an odd order fails."""
    note("refund", [order, failure.type])
    if order % 2:
        wait_for_retry(context)
    raise failure


@task
def release(failure: Failure, order: int) -> str:
    note("release", [order, failure.type])
    return f"released {order}"


@task
def close(failure: Failure | None, order: int) -> None:
    note("close", [order, failure and failure.type])


@task
def buy(order: int) -> Composition[int | str]:
    note("buy", order)
    paid = (pay.s(order) | deliver).catch(refund, order)
    body = (reserve.s(order) | paid).options(deadline="36000d")
    return body.catch(release, order).always(close, order)


@task
def undo(order: int) -> Composition[int | str]:
    note("undo", order)
    return deliver.s(order).catch(refund, order).catch(release, order).always(close, order)


@task
def hurry(order_and_seconds: tuple[int, int]) -> Composition[int | str]:
    order, seconds = order_and_seconds
    note("hurry", order)
    body = reserve.s(order) | reserve.s(-order).options(delay="36000d")
    return body.options(deadline=seconds).catch(release, order)


@task
def abandon(order: int) -> Composition[int]:
    note("abandon", order)
    return (reserve.s(order) | reserve.s(-order).options(delay="36000d")).always(close, order)


@task
def count(parts: tuple[int | Failure, int | Failure]) -> list[str | int]:
    outcomes = [part.type if isinstance(part, Failure) else part for part in parts]
    note("count", outcomes)
    return outcomes


@task
def survey(order: int) -> Composition[list[str | int]]:
    note("survey", order)
    return parallel(deliver.s(order), pay.s(order), errors="keep") | count


@task
def serial(order: int) -> Composition[int]:
    note("serial", order)
    return pay.s(order) if order % 2 else reserve.s(order)
