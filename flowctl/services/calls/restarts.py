"""Sends with `restart_failed`: after all checks, the keys of failed work get new calls.

`state/calls/restarted_keys.py` has the rules. Its transaction also stores the new messages, so a
restart is accepted even if its queue is full. These are repairs for `repairs/plans.py`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from flowctl.errors import Denied, FlowError
from flowctl.model.calls.commits import Committed, Finished
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
from flowctl.services.outages import committing, needing_database
from flowctl.services.repairs import plans
from flowctl.services.repairs.plans import Progress, Repaired, RepairPlan
from flowctl.state.calls.restarted_keys import RestartPlan
lazy from flowctl.services.calls import publishing
lazy from flowctl.services.records import send_warnings, tags

_SUBJECT = "a send that restarts failed work"

type PlannedRestart = RepairPlan
"""What a send keeps between the plan and its commit."""


def _prepare(control: Control, ids: Sequence[CallId], planned: RepairPlan) -> None:
    """Find which of the present calls of some keys to replace; the warnings name the others.

    Raises:
        Denied: the account may only call.
        StateUnavailable: it is unknown what became of the work.
    """
    account = control.store.accounts.cached
    if account and account.role is Role.CALLER:
        raise Denied(
            f"nothing was sent: {account.name} may only call, and cannot restart failed work",
            remedy="use an account with the right `send`",
        )

    traffic = control.store.traffic
    with needing_database(control, _SUBJECT):
        planned.keys = traffic.restarts.plan(ids)
        planned.warnings = list(planned.keys.warnings)
        if replaced := list(planned.keys.successors):
            planned.calls = traffic.calls.find(replaced)
        if planned.keys.inherits_events:
            control.store.fleet.refuse_older_daemons(
                "the restart of a run that has waited for events"
            )


@dataclass(frozen=True)
class Restart:
    """Replaces the failed work under the keys of some messages by these messages."""

    socket: Socket
    messages: Sequence[Message]
    delay: float

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Find the calls to replace."""
        _prepare(control, [message.id for message in self.messages], planned)

    def apply(self, control: Control, planned: RepairPlan, _progress: Progress) -> Repaired:
        """Settle the failures, and store the new messages."""
        keys = planned.keys
        new = [_with_new_id(old, keys) for old in self.messages if old.id in keys.successors]
        if not new:
            return Repaired(0)

        socket = self.socket
        publishing.check(control, socket, new)
        try:
            with (
                needing_database(control, _SUBJECT),
                tags.recording(control, socket, new, self.delay, None) as tagged,
                committing([message.id for message in new]),
            ):
                outgoing = [
                    Outgoing(queue=socket.queue, message=m, delay=self.delay) for m in tagged
                ]
                successors = control.store.traffic.successors
                stored = successors.send_restarts(socket.network, keys, outgoing)
        except FlowError as error:
            error.note_send([_with_new_id(message, keys).id for message in self.messages])
            raise
        return Repaired(len(stored), stored=stored)


@dataclass(frozen=True)
class RestartCanvases:
    """Replaces the failed canvases with these IDs, which are those of a key."""

    ids: Sequence[CallId]
    launches: Sequence[Finished] = ()
    """The new canvases, which take their IDs from the plan."""

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Find the canvases to replace."""
        _prepare(control, self.ids, planned)

    def apply(self, control: Control, planned: RepairPlan, _progress: Progress) -> Repaired:
        """Settle the failures, and start the new canvases."""
        committed = control.store.traffic.successors.launch_restarts(planned.keys, self.launches)
        return Repaired(len(planned.keys.successors), committed=committed)


def plan_canvases(control: Control, ids: Sequence[CallId]) -> PlannedRestart:
    """Return the plan for the restart of canvases, or raise its refusal."""
    planned = plans.plan(control, RestartCanvases(ids))
    planned.require_accepted()
    return planned


def launch(control: Control, planned: PlannedRestart, launches: Sequence[Finished]) -> Committed:
    """Carry out the result of `plan_canvases` with these canvases."""
    repair = RestartCanvases(list(planned.keys.successors), launches)
    committed = plans.carry_out(control, replace(planned, repair=repair)).committed
    assert committed is not None, "a restart of canvases commits them"
    return committed


def restart(
    control: Control, socket: Socket, prepared: Sequence[Message], delay: float
) -> tuple[list[Message], list[Outgoing]]:
    """Return the messages with their present IDs, and those that a restart has stored.

    Raises:
        Refused: another repair came first.
    """
    planned = plans.plan(control, Restart(socket, prepared, delay))
    repaired = plans.carry_out(control, planned)

    for warning in planned.warnings:
        send_warnings.warn(warning)
    return [_with_new_id(message, planned.keys) for message in prepared], list(repaired.stored)


def _with_new_id(message: Message, planned: RestartPlan) -> Message:
    run_id = planned.successors.get(CallId(message.run_id), message.run_id)
    call_id = planned.successors.get(message.id, message.id)
    return structs.replace(message, id=call_id, run_id=RunId(run_id))
