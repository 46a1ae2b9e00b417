"""Since Python 3.14, any module may annotate with names that only the type checker imports."""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING

from flowctl import App
from flowctl.portable.celery import publishing
from flowctl.portable.django import results

if TYPE_CHECKING:
    from decimal import Decimal

    from flowctl import Context


def reset(password: str, amount: Decimal) -> None: ...


def test_a_hook_is_accepted() -> None:
    def around(context: Context) -> Iterator[None]:
        yield

    assert App("shop").around_call(around) is around


def test_a_task_of_django_keeps_its_parameters() -> None:
    task = SimpleNamespace(func=reset, takes_context=False)
    assert [parameter.name for parameter in results.parameters_of(task)] == ["password", "amount"]


def test_a_task_of_celery_keeps_its_parameters() -> None:
    task = SimpleNamespace(run=reset)
    assert publishing.parameters_of(task) == ("password", "amount")
