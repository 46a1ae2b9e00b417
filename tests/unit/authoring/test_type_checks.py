"""`plan` reports the mistakes that the annotations of an app reveal, and nothing else."""

import importlib
import sys

import pytest

from flowctl.errors import InvalidInput, RecipeError
from flowctl.services.networks import python_flows

SOURCE = """\
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from pydantic import BaseModel, Field
from flowctl import App, Composition, Route
app = App("shop")
@dataclass
class Order:
    customer: str
    items: list[int]
    parent: "Order | None" = None
@dataclass
class Other:
    customer: int
    items: list[int]
class Job(BaseModel):
    account_id: int = Field(alias="accountId")
    at: datetime
@app.task
def split(n: int) -> Iterator[int]: yield n
@app.task
def source(n: int) -> {result}: ...
@app.task({keys})
def ship({parameters}) -> None: ...
{plugs}
"""
GATHER = 'app.plug(split, source); app.plug(source, ship, gather=split, on_failure="wait")'


@pytest.fixture
def warnings_of(tmp_path, monkeypatch):
    def read(result="int", parameters="order: Order", keys="", plugs=""):
        text = SOURCE.format(result=result, parameters=parameters, keys=keys, plugs=plugs)
        (tmp_path / "checked_shop.py").write_text(text)
        return python_flows.recipe(importlib.import_module("checked_shop").app).warnings

    monkeypatch.syspath_prepend(tmp_path)
    yield read
    sys.modules.pop("checked_shop", None)


@pytest.mark.parametrize(
    ("result", "parameters", "reason"),
    [
        ("str", "order: Order", "expected object, got string"),
        ("Order | None", "order: Order", "expected object, got null"),
        ("Other", "order: Order", 'in the field "customer": expected string, got integer'),
        ("Job", "order: Order", 'the field "customer" is missing'),
        ("list[str]", "order: list[int]", "in its items: expected integer, got string"),
        ("Composition[float]", "order: int", "expected integer, got number"),
        ("Route[str]", "order: int", "expected integer, got string"),
    ],
)
@pytest.mark.slow
def test_a_plug_whose_values_do_not_fit(warnings_of, result, parameters, reason):
    (warning,) = warnings_of(result, parameters, plugs="app.plug(source, ship)")
    assert warning.startswith("checked_shop.py:26: tasks.ship takes ")
    assert warning.endswith(reason)


@pytest.mark.parametrize(
    ("result", "parameters", "plugs"),
    [
        ("Order", "order: Order | None, force: bool = False", "app.plug(source, ship)"),
        ("Order", "order: dict", "app.plug(source, ship)"),
        ("dict", "order: Order", "app.plug(source, ship)"),
        ("int", "order: Decimal", "app.plug(source, ship)"),
        ("Order", "customer: str, items: list[int]", "app.plug(source, ship)"),
        ("str", "failure: dict", 'app.plug(source, ship, on="error")'),
        ("int", "order: int", "app.plug(split, ship)"),
        ("Order", "orders: list[Order]", GATHER),
        ("Job", "job: Job", 'app.plug(source, ship, delay={"until": "at"})'),
    ],
)
@pytest.mark.slow
def test_a_plug_whose_values_may_fit(warnings_of, result, parameters, plugs):
    assert warnings_of(result, parameters, plugs=plugs) == ()


def test_a_gather_needs_a_list(warnings_of):
    (warning,) = warnings_of("Order", plugs=GATHER)
    assert warning.endswith("brings list[Order]: expected object, got array")


@pytest.mark.parametrize(
    ("parameters", "keys", "reason"),
    [
        ("order: Order", 'limit={"by": "order.custmer", "concurrency": 1}', '"customer"?)'),
        ("order: Order", 'tags={"who": "custmer"}', '"customer"?)'),
        ("order: Order", 'fair={"by": "items"}', "but to array"),
        ("order: Order", 'fair={"by": "customer.id"}', 'string has no field "id"'),
        ("job: Job", 'fair={"by": "job.account_id"}', '"accountId"?)'),
        ("document: int, n: int", 'debounce={"by": "documnet", "wait": "1s"}', '"document"?)'),
        ("order: Order, job: Job", 'join={"by": "customer"}', 'no field "customer"'),
    ],
)
def test_a_path_that_cannot_match(warnings_of, parameters, keys, reason):
    with pytest.raises(InvalidInput) as raised:
        warnings_of(parameters=parameters, keys=keys)
    assert raised.value.message.startswith("checked_shop.py:24: ship(): ")
    assert raised.value.message.endswith(reason)


@pytest.mark.parametrize(
    ("parameters", "path"),
    [
        ("order: Order", "order.parent.customer"),
        ("order: Order", "items[0]"),
        ("order: Order | None, n: int", "customer"),
        ("order: dict", "any.thing"),
        ("order", "any.thing"),
        ("n: int", "."),
        ("n: int, **others: str", "region"),
    ],
)
@pytest.mark.slow
def test_a_path_that_may_match(warnings_of, parameters, path):
    assert warnings_of(parameters=parameters, keys=f'fair={{"by": "{path}"}}') == ()


@pytest.mark.parametrize(
    ("keys", "plugs", "line"),
    [('limit={"concurency": 1}', "", 24), ("", 'app.plug(source, ship, on="eror")', 26)],
)
def test_an_invalid_key_has_its_file_and_line(warnings_of, keys, plugs, line):
    with pytest.raises(RecipeError) as raised:
        warnings_of(keys=keys, plugs=plugs)
    assert f"at checked_shop.py:{line}" in str(raised.value.problems[0])
