"""What a processor, socket or plug did lately: its latest calls and failures with their inputs."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from flowctl.errors import NotFound, StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.values import Value
from flowctl.model.states import TERMINAL
from flowctl.model.summaries import Activity, FailedCall, LatestFailure
from flowctl.services.control import Control
lazy from flowctl.services.calls import due_labels
lazy from flowctl.services.networks import versions
lazy from flowctl.services.repairs import failed_calls

CALLS = 60
"""The number of latest calls that are read."""
_GROUPS = 5


class Subject(NamedTuple):
    """Whose calls are read: those of some processors, or of one of their sockets or plugs."""

    network: str
    processors: tuple[str, ...] = ("",)
    """The empty name stands for all."""
    socket: str = ""
    plug: str = ""


def latest(control: Control, subject: Subject, before: Activity | None = None) -> Activity:
    """Return the latest calls with their inputs; those in `before` are not read again."""
    calls = _newest_calls(control, subject, CALLS)
    known = before.inputs if before else {}
    inputs = {str(call.id): known[call.id] for call in calls if call.id in known}
    inputs |= _inputs(control, [call for call in calls if call.id not in known], cut=True)
    workers = [
        worker
        for name in subject.processors
        for worker in control.store.fleet.workers(subject.network, name)
    ]
    agents = sorted({worker.agent for worker in workers})
    version = next(iter(versions.list_versions(control, subject.network, limit=1)), None)
    return Activity(calls, inputs, agents, version)


def failures(control: Control, subject: Subject) -> list[LatestFailure]:
    """Return the latest failure of each socket and exception, the newest first.

    Failures that were retried are left out.
    """
    within = CallFilter(network=subject.network, plug=subject.plug)
    groups = [
        group
        for name in subject.processors
        for group in failed_calls.count_by_error(
            control, failed_calls.Choice(processor=name, socket=subject.socket, filter=within)
        )
    ]
    now = control.clock.now()
    groups.sort(
        key=lambda group: group.newest.received_at or group.newest.finished_at or now, reverse=True
    )
    all_calls = sum(group.calls for group in groups)

    listed = groups[:_GROUPS]
    inputs = _inputs(control, [group.newest for group in listed])
    return [
        LatestFailure(call, inputs.get(call.id), calls, all_calls, len(groups))
        for call, calls, _ in listed
    ]


def failed_call(control: Control, call: Call) -> FailedCall:
    """Return a failed call with what explains it; a task that was deleted has no code."""
    code, version = "", 0
    with suppress(NotFound, StateDenied):
        socket = control.store.flows.socket(call.socket, call.network)
        processor = control.store.flows.processor(socket.processor, call.network)
        of_task = socket.task and (socket.task.code or socket.task.source)
        code, version = of_task or processor.spec.source.code, processor.network_version

    given = _inputs(control, [call], cut=True).get(call.id)
    return FailedCall(call, given, due_labels.tags_of(control, call.run_id), code, version)


def _newest_calls(control: Control, subject: Subject, limit: int) -> Sequence[Call]:
    calls: list[Call] = []
    for name in subject.processors:
        call_filter = CallFilter(
            network=subject.network,
            processor=name,
            socket=subject.socket,
            plug=subject.plug,
            limit=limit,
        )
        calls += control.store.traffic.calls.page_after(call_filter)[0]
    if len(subject.processors) > 1:
        now = control.clock.now()
        calls.sort(key=lambda call: call.received_at or call.finished_at or now, reverse=True)
    return calls[:limit]


def _inputs(
    control: Control, calls: Sequence[Call], *, cut: bool = False
) -> dict[str, Value | None]:
    """Return the inputs of those calls that have ended; only then are they recorded."""
    ids = [str(call.id) for call in calls if call.status in TERMINAL]
    with suppress(StateDenied):  # an account may not be allowed to read payloads
        return control.store.traffic.calls.inputs(ids, cut=cut) if ids else {}
    return dict.fromkeys(ids)
