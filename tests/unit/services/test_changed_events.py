"""`plan` checks the declaration of an event, and warns of changes while steps wait or events are kept."""

import importlib
import sys

import pytest

from flowctl import LocalFlow
from flowctl.errors import InvalidInput, Refused
from flowctl.services.networks import python_flows, recipes

EVENT = 'paid = app.event("paid", Payment, by="invoice")'
SOURCE = f"""
from dataclasses import dataclass
from flowctl import App

app = App("billing")

@dataclass
class Payment:
    invoice: int
    cents: int

{EVENT}

@app.task
def book(payment: Payment) -> int: return 1
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import a version of the app; each has its own module."""
    monkeypatch.syspath_prepend(tmp_path)
    names = []

    def load(old="", new=""):
        names.append(f"changed_billing_{len(names)}")
        (tmp_path / f"{names[-1]}.py").write_text(SOURCE.replace(old, new))
        importlib.invalidate_caches()
        return importlib.import_module(names[-1])

    yield load
    for name in names:
        del sys.modules[name]


@pytest.mark.slow
def test_changes_with_an_open_wait_and_a_kept_event(load):
    billing = load()
    with LocalFlow() as flow:

        def warnings(old, new):
            planned = recipes.plan(flow._control, python_flows.recipe(load(old, new).app))
            return "\n".join(planned.warnings)

        flow.load(billing.app)
        assert "event" not in warnings("cents: int", "cents: str")
        (billing.paid.wait(1) | billing.book).send()
        kept = billing.paid.send(billing.Payment(2, 900))
        changed = warnings("cents: int", "cents: str")
        assert "the type of the event events.paid changes with 1 open wait" in changed
        assert f"does not fit 1 kept event: {kept.id[:12]}" in changed
        assert "kept event" not in warnings("cents: int", "cents: float")

        for old, new, message in (
            ('by="invoice"', 'by="cents"', "1 open wait and 1 kept event keep their names"),
            (EVENT, "", "1 message waits in billing.events.paid, 1 message waits in .*wait_for"),
        ):
            planned = recipes.plan(flow._control, python_flows.recipe(load(old, new).app))
            with pytest.raises(Refused, match=message):
                recipes.apply(flow._control, planned)


@pytest.mark.parametrize(
    ("old", "new"),
    [('by="invoice"', 'by="order"'), ('Payment, by="invoice"', 'int, by="."')],
)
def test_the_name_must_be_a_field_of_the_type(load, old, new):
    with pytest.raises(InvalidInput, match=r'the event "paid": `by` .* cannot match its type'):
        python_flows.recipe(load(old, new).app)
