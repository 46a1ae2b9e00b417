"""`flowctl demo`: a private instance with the app `shop` and a steady stream of orders.

The app is a project in the temporary home. As under `flowctl dev`, each saved change is applied.
"""

import json
import math
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from importlib.resources import files
from pathlib import Path
from typing import NamedTuple

from flowctl.base.config.settings import Settings
from flowctl.base.system.polling import poll
from flowctl.errors import FlowError
from flowctl.model.addresses import dead_queue, socket_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Payload
from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.services.control import Control, open_control
from flowctl.services.local.fresh_recipes import RecipeReader
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import calls
lazy from flowctl.services.cluster import health
lazy from flowctl.services.local import dev, private_instances, run_recipe
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.queues import queues

NETWORK = "shop"
SLOTS = 16
_FILE = "shop.py"
_PYPROJECT = '[project]\nname = "shop"\nversion = "1"\n'
"""Marks the root of the project; without it, a folder above the home might be uploaded."""
_RATE = 4.0
"""Average orders a second; one executor of `reserve` handles 2.7."""
_FIRST_ORDER = 4700
_CUSTOMERS = ("acme", "globex", "initech", "umbrella", "hooli")
_BASKETS = (("tea", "cup"), ("pot",), ("cup", "pot", "tea"), ("tea",))
_FAILS_EVERY = 17
_LARGE_EVERY = 41
_START_TIMEOUT = 90.0
_QUICK_CHARTS = {"FLOWCTL_SAMPLE_EVERY": "2"}


class Progress(NamedTuple):
    """What the user has changed in the demo."""

    is_repaired: bool = False
    is_retried: bool = False
    has_decided: bool = False
    is_scaled: bool = False


@contextmanager
def running(
    report: Callable[[str], None], on_change: Callable[[dev.Status], None] = lambda _status: None
) -> Iterator[Settings]:
    """Run the demo for a `with` block, then stop it and delete its files.

    `report` gets the steps of the start and the end. `on_change` gets the outcome of each saved
    change, from another thread.

    Raises:
        Refused: a daemon or a processor cannot run.
        TimedOut: they were not ready in time.
    """
    with ExitStack() as stack:
        settings = stack.enter_context(private_instances.private_home())

        file = _write_project(settings)
        reader = RecipeReader("shop:app", file.parent, os.environ | settings.environment())
        stack.enter_context(closing(reader)).prepare()
        control = stack.enter_context(private_instances.private_control(settings, "flowctl demo"))

        report("starting a scheduler and an agent")
        recipe = reader.read()
        assert recipe is not None, "nothing outdates it"
        run_recipe.apply(control, recipe)

        stack.enter_context(
            private_instances.running_daemons(
                settings, control, slots=SLOTS, interrupt=True, environment=_QUICK_CHARTS
            )
        )

        report(f"starting the tasks of {NETWORK}")
        waiting.until(lambda: _readiness(control), control.clock, timeout=_START_TIMEOUT)

        watcher = dev.Watcher(control.for_user("cli"), reader, recipe, file, on_change)
        with watcher.running(), _orders(settings):
            yield settings
        report("removing the demo")


def _write_project(settings: Settings) -> Path:
    file = settings.paths.data.parent / NETWORK / _FILE
    file.parent.mkdir()
    file.write_text((files("flowctl.recipe") / "demo" / _FILE).read_text())
    file.with_name("pyproject.toml").write_text(_PYPROJECT)
    return file


def order(number: int) -> dict[str, object]:
    """Return the order with this number, counted from 0.

    >>> order(1)
    {'id': 4701, 'customer': 'globex', 'items': ['pot']}
    >>> order(2)["items"], order(0)["items"]
    (['cup', 'pot', 'tea', 'mug'], ['tea', 'cup', 'samovar'])
    """
    items = list(_BASKETS[number % len(_BASKETS)])
    if number % _FAILS_EVERY == 2:
        items.append("mug")
    elif number % _LARGE_EVERY == 0:
        items.append("samovar")
    customer = _CUSTOMERS[number % len(_CUSTOMERS)]
    return {"id": _FIRST_ORDER + number, "customer": customer, "items": items}


def progress(control: Control) -> Progress:
    """Return what the user has changed; deleting a processor removes its fault."""
    processors = control.store.flows.processors(NETWORK)
    warehouse = next((processor for processor in processors if processor.name == "warehouse"), None)
    is_repaired = _prices_mugs(control)
    dead = dead_queue(socket_queue(NETWORK, "tasks", "price"))
    changes = control.store.journal.entries(network=NETWORK)
    return Progress(
        is_repaired=is_repaired,
        is_retried=is_repaired and not queues.count_waiting(control, [dead]),
        has_decided=any(change.action in ("approve", "reject") for change in changes),
        is_scaled=warehouse is None or warehouse.spec.concurrency > 1,
    )


def _prices_mugs(control: Control) -> bool:
    """Return whether one of the latest successful calls of `price` was for a mug."""
    finished = CallFilter(
        network=NETWORK, socket="tasks.price", status=(CallStatus.FINISHED,), limit=50, most=0
    )
    latest, _ = calls.page(control, finished)
    inputs = control.store.traffic.calls.inputs([call.id for call in latest], cut=True)
    return any(value and b'"mug"' in value.body for value in inputs.values())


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
            # The user may rename or delete `tasks`, and undo that.
            with suppress(FlowError):
                socket = sockets.find(control, f"{NETWORK}/tasks.checkout")
                for number in numbers:
                    calls.send(control, socket, [Payload(body=json.dumps(order(number)).encode())])
