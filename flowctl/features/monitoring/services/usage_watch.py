"""Tells the agents that somebody watches the CPU usage and memory of workers."""

from contextlib import suppress
from datetime import timedelta

from flowctl.errors import FlowError
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.services.control import Control

LASTS = timedelta(seconds=30)
"""The time for which agents measure more often; all watchers share one request."""


def renew(control: Control) -> None:
    """Keep the measurements fresh; a view calls this with each of its reads."""
    requests = control.store.requests
    kind = RequestKind.USAGE
    now = control.clock.now()

    # Who may not write, or was overtaken by another watcher, still sees the usual measurements.
    with suppress(FlowError):
        control.refuse_readonly()
        if requests.open([kind], now + LASTS / 2) or requests.renew(kind.value, now + LASTS):
            return
        requests.add(Request(id=kind.value, kind=kind, body="{}", expires_at=now + LASTS), now)
