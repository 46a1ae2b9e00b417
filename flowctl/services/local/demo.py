"""`flowctl demo`: a private instance with the network `shop` and a steady stream of orders."""

from __future__ import annotations

import json
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import NamedTuple

from flowctl.config.settings import Settings
from flowctl.errors import FlowError
from flowctl.model.addresses import dead_queue, socket_queue
from flowctl.model.calls.messages import Payload
from flowctl.model.states import ProcessorStatus
from flowctl.services import waiting
from flowctl.services.calls import calls
from flowctl.services.cluster import health
from flowctl.services.control import Control, open_control
from flowctl.services.local import run_recipe
from flowctl.services.networks import recipes, sockets
from flowctl.services.queues import queues
from flowctl.system.polling import poll

NETWORK = "shop"
SLOTS = 16
_RATE = 8.0
"""Average orders a second; one executor of `stock` handles 5."""
_FIRST_ORDER = 4700
_ITEMS = ("tea", "cup", "tea", "pot", "cup")
_FAILS_EVERY = 17
_START_TIMEOUT = 90.0
_QUICK_CHARTS = {"FLOWCTL_SAMPLE_EVERY": "2"}


class Progress(NamedTuple):
    """Which faults of the demo the user has removed."""

    is_scaled: bool = False
    is_repaired: bool = False
    is_retried: bool = False


@contextmanager
def running(report: Callable[[str], None]) -> Iterator[Settings]:
    """Run the demo for a `with` block, then stop it and delete its files.

    Raises:
        Refused: a daemon or a processor cannot run.
        TimedOut: they were not ready in time.
    """
    with (
        run_recipe.private_home() as settings,
        run_recipe.private_control(settings, "flowctl demo") as control,
    ):
        report("starting a scheduler and an agent")
        recipes.apply(control, recipes.plan(control, recipe()))
        with run_recipe.running_daemons(
            settings, control, slots=SLOTS, interrupt=True, environment=_QUICK_CHARTS
        ):
            report(f"starting the processors of {NETWORK}")
            waiting.until(lambda: _readiness(control), control.clock, timeout=_START_TIMEOUT)
            with _orders(settings):
                yield settings
            report("removing the demo")


def recipe() -> recipes.Recipe:
    """Return the recipe of the demo."""
    text = files("flowctl.recipe").joinpath("demo.yaml").read_text()
    return recipes.parse_recipe(text, "demo", Path())


def order(number: int) -> dict[str, object]:
    """Return the order with this number, counted from 0.

    >>> order(1), order(3)
    ({'id': 4701, 'item': 'cup', 'count': 2}, {'id': 4703, 'item': 'mug', 'count': 1})
    """
    item = "mug" if number % _FAILS_EVERY == 3 else _ITEMS[number % len(_ITEMS)]
    return {"id": _FIRST_ORDER + number, "item": item, "count": 1 + number % 3}


def progress(control: Control) -> Progress:
    """Return which faults the user has removed; deleting a processor removes its fault."""
    specs = {
        processor.name: processor.spec for processor in control.store.flows.processors(NETWORK)
    }
    stock = specs.get("stock")
    price = specs.get("price")
    is_repaired = price is None or price.source.code != _first_code()
    dead = dead_queue(socket_queue(NETWORK, "price", "price"))
    return Progress(
        is_scaled=stock is None or stock.concurrency > 1,
        is_repaired=is_repaired,
        is_retried=is_repaired and not queues.count_waiting(control, [dead]),
    )


@cache
def _first_code() -> str:
    return next(spec.source.code for spec in recipe().spec.processors if spec.name == "price")


def _readiness(control: Control) -> waiting.ConditionState:
    for processor in control.store.flows.processors(NETWORK):
        health.refuse_broken(processor)
        if processor.status is not ProcessorStatus.RUNNING:
            return waiting.ConditionState(False, f"{processor.name} is {processor.status}")
    return waiting.ConditionState(True, "ready")


@contextmanager
def _orders(settings: Settings) -> Iterator[None]:
    stop = threading.Event()
    sender = threading.Thread(target=_send_orders, args=(settings, stop), daemon=True)
    sender.start()
    try:
        yield
    finally:
        stop.set()
        sender.join()


def _send_orders(settings: Settings, stop: threading.Event) -> None:
    """Send orders at a rate that rises and falls by a fifth, each as a separate run."""
    with open_control(settings, name="flowctl demo") as control:
        sent = 0
        for seconds in poll(0.25, stop=stop):
            due = int(_RATE * (seconds + 1 - math.cos(seconds / 5)))
            # After the machine was suspended, the missed orders are left out.
            numbers = range(max(sent, due - int(_RATE)), due)
            sent = due
            # The user may rename or delete `parse`, and undo that.
            with suppress(FlowError):
                socket = sockets.find(control, f"{NETWORK}/parse.parse")
                for number in numbers:
                    calls.send(control, socket, [Payload(body=json.dumps(order(number)).encode())])
