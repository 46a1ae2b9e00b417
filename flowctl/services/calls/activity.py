"""What a processor, socket or plug did lately: its latest calls and failures with their inputs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from flowctl.errors import StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.values import Value
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.model.summaries import Activity, LatestFailure
from flowctl.services.calls import replays
from flowctl.services.control import Control

CALLS = 60
"""The number of latest calls that are read."""
FAILURES = 200
"""The number of latest failures that are grouped."""
_GROUPS = 5


class Subject(NamedTuple):
    """Whose calls are read: those of some processors, or only those of one of their sockets or plugs."""

    network: str
    processors: tuple[str, ...] = ("",)
    """The empty name stands for all."""
    socket: str = ""
    plug: str = ""


def latest(control: Control, subject: Subject, rows: int, before: Activity | None) -> Activity:
    """Return the latest calls, and the inputs of the first `rows`; those in `before` are not read again."""
    calls = _newest(control, subject, CALLS)
    known: Mapping[str, Value | None] = before.inputs if before else {}
    inputs = {
        str(call.id): known[call.id] if call.id in known else _input(control, call)
        for call in calls[:rows]
        if call.status in TERMINAL
    }
    workers = [
        worker
        for name in subject.processors
        for worker in control.store.fleet.workers(subject.network, name)
    ]
    return Activity(calls, inputs, sorted({worker.agent for worker in workers}))


def failures(control: Control, subject: Subject) -> list[LatestFailure]:
    """Return the latest failure of each socket and exception, the newest first; retried ones are left out."""
    calls = replays.not_replayed(control, _newest(control, subject, FAILURES, (CallStatus.FAILED,)))
    kinds = [(call.socket, call.failure.type if call.failure else "") for call in calls]
    return [
        LatestFailure(call, _input(control, call), count)
        for kind, count in [*Counter(kinds).items()][:_GROUPS]
        for call in [calls[kinds.index(kind)]]
    ]


def _newest(
    control: Control, subject: Subject, limit: int, status: tuple[CallStatus, ...] = ()
) -> Sequence[Call]:
    calls: list[Call] = []
    for name in subject.processors:
        which = CallFilter(
            network=subject.network, processor=name, socket=subject.socket, status=status, limit=limit
        )  # fmt: skip
        calls += control.store.traffic.calls.page_after(which)[0]
    if len(subject.processors) > 1:
        now = control.clock.now()
        calls.sort(key=lambda call: call.received_at or call.finished_at or now, reverse=True)
    return [call for call in calls if subject.plug in ("", call.plug)][:limit]


def _input(control: Control, call: Call) -> Value | None:
    with suppress(StateDenied):  # an account may not be allowed to read payloads
        return control.store.traffic.calls.input(call.id)
    return None
