"""A plan keeps `after` between networks valid."""

import pytest

from flowctl.errors import NotFound, Refused
from flowctl.recipe.load.environment_copies import as_copy
from flowctl.services.control import Control
from flowctl.services.networks import applying, recipe_reading, recipes, renaming


def recipe(network: str, **keys) -> recipe_reading.Recipe:
    processor = {"source": {"code": "def daily(day): ..."}, "sockets": {"daily": keys}}
    return recipe_reading.from_values({"network": network, "processors": {"p": processor}}, "test")


def apply(control: Control, *given: recipe_reading.Recipe) -> None:
    for planned in applying.plan(control, given):
        recipes.apply(control, planned)


def test_a_task_of_another_network_must_exist_and_stay(control: Control) -> None:
    forecast = recipe("forecast", period="day", after="sales/daily")
    with pytest.raises(NotFound, match="no such task with a period"):
        apply(control, forecast)

    apply(control, forecast, recipe("sales", period="day"))
    with pytest.raises(Refused, match=r"forecast/p\.daily runs after sales/daily"):
        apply(control, recipe("sales", every="1h"))
    apply(control, recipe("sales", period="hour", timezone="Europe/Berlin"))
    with pytest.raises(Refused, match="an hour would lie in two periods"):
        apply(control, recipe("sales", period="hour", timezone="Asia/Kolkata"))
    with pytest.raises(Refused, match="a circle through several networks"):
        apply(control, recipe("sales", period="day", after="forecast/daily"))


def test_after_follows_a_renaming_and_prevents_a_deletion(control: Control) -> None:
    forecast = recipe("forecast", period="day", after="sales/daily")
    apply(control, recipe("sales", period="day"), forecast)

    renaming.rename_network(control, "sales", "shop")
    assert control.store.flows.sockets("forecast")[0].spec.schedule.after == ("shop/daily",)
    with pytest.raises(Refused, match=r"forecast/p\.daily runs after a task of shop"):
        control.store.flows.refuse_needed("shop")


def test_a_copy_follows_the_copy_of_the_other_network() -> None:
    copy = as_copy(recipe("forecast", period="day", after="sales/daily").spec, "staging")
    assert copy.processors[0].sockets[0].schedule.after == ("sales--staging/daily",)
