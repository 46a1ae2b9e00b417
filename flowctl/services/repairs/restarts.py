"""Sends with `restart_failed`: after all checks, the keys of failed work get new calls.

`state/calls/restarted_keys.py` has the rules. Its transaction also stores the new messages, so a
restart is accepted even if its queue is full. A composition is restarted by the transaction that
launches it, after the same `plan`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec import structs

from flowctl.errors import Denied, FlowError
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


def plan(control: Control, ids: Sequence[CallId]) -> RestartPlan:
    """Return which of the present calls of some keys a restart replaces; change nothing.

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
    with needing_database(control, _SUBJECT):
        planned = control.store.traffic.restarts.plan(ids)
        if planned.inherits_events:
            control.store.fleet.refuse_older_daemons(
                "the restart of a run that has waited for events"
            )
        return planned


@dataclass(frozen=True)
class Restart:
    """Replaces the failed work under the keys of some messages by these messages."""

    socket: Socket
    messages: Sequence[Message]
    delay: float

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Find the calls to replace; the warnings name those that cannot start again."""
        planned.keys = plan(control, [message.id for message in self.messages])
        planned.warnings = list(planned.keys.warnings)
        if replaced := list(planned.keys.successors):
            with needing_database(control, _SUBJECT):
                planned.calls = control.store.traffic.calls.find(replaced)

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
