"""Causes of the state of a processor, for `flowctl why`; the most important first."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from flowctl.errors import BrokerUnavailable
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.networks.flow import Processor
from flowctl.model.states import CallStatus, DeploymentStatus, ProcessorStatus
from flowctl.services.cluster import fleet, health, locks, obstacles, processors, running_calls
from flowctl.services.cluster.obstacles import Reason
from flowctl.services.control import Control
from flowctl.services.monitoring import blocked_messages
from flowctl.services.networks import edited_files, outdated_copies
from flowctl.services.queues import queues
from flowctl.text.formatting import first_of, plural


def why(control: Control, address: str) -> tuple[Processor, list[Reason]]:
    """Return a processor and the reasons for its state, the likeliest first.

    If it stands for a network, these are the reasons of all its copies.
    """
    found = locks.with_locks(control, [processors.find(control, address)])[0]
    if found.spec.network:
        _, *copies = processors.with_copies(control, found)
        parts = [(copy.name, why(control, f"{copy.network}/{copy.name}")[1]) for copy in copies]
        reasons = [
            replace(reason, what=f"{name}: {reason.what}") for name, own in parts for reason in own
        ]
        behind = outdated_copies.reason(control, found.network)
        return found, [behind, *reasons] if behind else reasons
    state = health.check_desired(found)
    reasons = [
        *blocked_messages.asked(found),
        *_missing(control, found),
        *_error(found),
        *_ending(control, found),
        *_placement(control, found),
        *_code(control, found),
        *_waiting(control, found),
        *_failed(control, found),
    ]
    if not reasons:
        reasons = [Reason(what=state.sentence + (", as requested" if state.done else ""))]
    return found, [*reasons, *_lock(found)]


def _missing(control: Control, found: Processor) -> list[Reason]:
    """Return missing daemons, if the processor is not in its desired state."""
    if health.check_desired(found).done:
        return []
    return obstacles.daemons(fleet.leader(control), fleet.agents(control))


def _lock(found: Processor) -> Iterator[Reason]:
    if lock := found.lock:
        what = f"{lock.object} is {lock.sentence}; others cannot change it"
        address = f"{lock.network}/{lock.name}" if lock.name else lock.network
        yield Reason(what=what, remedy=f"flowctl unlock {lock.kind} {address}")


def _error(found: Processor) -> Iterator[Reason]:
    if found.error:
        remedy = f"flowctl show processor {found.name}"
        yield Reason(what=found.error.strip(), remedy=remedy)
    elif found.status is ProcessorStatus.PENDING:
        yield Reason(what="its workers have not been placed yet", remedy="flowctl ls agents")


def _ending(control: Control, found: Processor) -> Iterator[Reason]:
    if calls := running_calls.of_ending_workers(control, [found]):
        yield Reason(what=f"{found.name} {calls}")


def _placement(control: Control, found: Processor) -> Iterator[Reason]:
    for item in fleet.deployments(control, found.network, found.name):
        if item.status in (DeploymentStatus.ERROR, DeploymentStatus.LOST):
            what = f"deployment {item.name} on {item.agent} is {item.status}: {item.reason.strip()}"
            if item.reason.strip() not in found.error:
                yield Reason(what=what, remedy=f"flowctl logs {found.name}")
    for worker in fleet.workers(control, found.network, found.name):
        if worker.reason and worker.reason.strip() not in found.error:
            yield Reason(what=f"worker {worker.name} is {worker.status}: {worker.reason}")


def _code(control: Control, found: Processor) -> Iterator[Reason]:
    """Yield how the code that runs differs from the code on its hosts."""
    restart = f"flowctl restart {found.name}"
    code = edited_files.ask(control, found.network, [found.spec])
    for paths in code.files.values():
        yield Reason(what=f"{first_of(paths)} changed since it was loaded", remedy=restart)
    for warning in code.warnings():
        yield Reason(what=warning)
    workers = fleet.workers(control, found.network, found.name)
    commits = {worker.short_commit: worker.agent for worker in workers if worker.commit}
    if len(commits) > 1:
        shown = [f"{commit} on {agent}" for commit, agent in sorted(commits.items())]
        kind = "images" if found.spec.container.image else "commits"
        yield Reason(what=f"its workers run different {kind}: {first_of(shown)}", remedy=restart)


def _waiting(control: Control, found: Processor) -> Iterator[Reason]:
    """Yield the waiting messages of the processor, with a remedy."""
    try:
        rows = queues.counted(control, found.network)
    except BrokerUnavailable as error:
        yield Reason(what=error.message, remedy="flowctl doctor")
        return
    if blocked := obstacles.broker(control):
        yield blocked
    mine = {queue.queue for queue in blocked_messages.queues_of(control, found)}
    for row in rows:
        if row.name in mine and row.delayed:
            what = f"{plural(row.delayed, 'message')} in {row.name} delayed, or before a retry"
            yield Reason(what=what, remedy=f"flowctl queue peek {row.name}")
    waits = [row for row in rows if row.name in mine and row.due]
    limit = blocked_messages.rate_of(found)
    if waits and limit:
        yield limit[0]
    more = "" if limit or blocked_messages.of_processor(found) else f"flowctl scale {found.name}=+1"
    for row in waits:
        yield Reason(what=f"{plural(row.due, 'message')} waiting in {row.name}", remedy=more)


def _failed(control: Control, found: Processor) -> Iterator[Reason]:
    wanted = CallFilter(
        network=found.network, processor=found.name, status=(CallStatus.FAILED,), limit=1
    )
    newest, total = control.store.traffic.calls.page(wanted)
    if newest and newest[0].failure:
        failure = newest[0].failure
        what = f"{plural(total, 'call')} failed, the last with {failure.type}: {failure.message}"
        yield Reason(what=what, remedy=f"flowctl show call {newest[0].id[:12]}")
