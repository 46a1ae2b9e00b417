"""What a spare worker does before it knows its deployment.

An agent with idle deployments keeps one such worker, so that the first message for any of them
finds open connections. `is_waiting` returns False once the agent has named a deployment or
dismissed the worker.
"""

from collections.abc import Callable
from contextlib import suppress

from flowctl.base.clock import within
from flowctl.errors import FlowError
from flowctl.model.cluster.requests import RequestKind
from flowctl.services.control import Control

DATABASE_TIMEOUT = 2.0
"""Seconds that it waits for servers: meanwhile it cannot notice its deployment."""


def connect(control: Control, is_waiting: Callable[[], bool]) -> None:
    """Open the connections to broker and database, as long as there is time.

    What fails or is left out is done by the worker, which also reports errors.
    """
    steps: tuple[Callable[[], object], ...] = (
        lambda: control.broker.prepare_replies(),
        control.store.revision,
        lambda: control.broker.check(),
        lambda: control.broker.consume([], prefetch=0, on_delivery=lambda _batch: None).close(),
        lambda: warm_up(control),
    )
    with suppress(FlowError), within(DATABASE_TIMEOUT):
        for step in steps:
            if is_waiting():
                step()


def warm_up(control: Control) -> None:
    """Make a new worker's reads once: Python and a new session of Postgres are slow at first."""
    with suppress(FlowError), within(DATABASE_TIMEOUT):
        store = control.store
        store.fleet.any_assignment()
        store.requests.open([RequestKind.RECEIVED_MESSAGES], control.clock.now())
        store.traffic.cancels.cancelled_after(store.traffic.cancels.last_cancellation())
