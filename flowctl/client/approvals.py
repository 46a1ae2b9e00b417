"""Lists and decides the calls of an approval that an `App` declares."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from flowctl.base.caller_warnings import warn_caller
from flowctl.client.cut_warnings import warn_if_cut
from flowctl.client.threads import in_thread
from flowctl.client.values import load_as
from flowctl.errors import Denied
from flowctl.model.calls.approvals import Approval as Waiting
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.tags import selector
from flowctl.model.networks.flow import Socket
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.tasks.approvals import Approval
from flowctl.portable.tasks.pending_approvals import PendingApproval, Tags
from flowctl.services.control import Control
lazy from flowctl.services.calls import approvals
lazy from flowctl.services.records import tags as run_tags

Opening = Callable[[], AbstractContextManager[tuple[Control, Socket]]]
"""Gives the cluster and the socket of the approval, for one operation."""


class ApprovalClient:
    """The operations of one approval; `Approval` describes them."""

    def __init__(self, approval: Approval[Any, Any], opening: Opening) -> None:
        self._approval = approval
        self._opening = opening

    def pending(self, tags: Tags, run_id: str, limit: int) -> list[PendingApproval[Any]]:
        """Return the oldest calls that wait."""
        with self._opening() as (control, socket):
            oldest = approvals.pending_at(
                control, socket, tags=selector(tags), run_id=run_id, limit=limit
            )
            waiting = warn_if_cut("pending", oldest)
            runs = {call.run_id for call in waiting}
            by_run = {run: _tags_of(control, run) for run in runs}
            typed = (self._typed(control, call, by_run[call.run_id]) for call in waiting)
            return [call for call in typed if call]

    def _typed(
        self, control: Control, call: Waiting, tags: tuple[str, ...]
    ) -> PendingApproval[Any] | None:
        """Return a call with its value; None for a wrong value, which must not hide the others."""
        if call.value is None:
            raise Denied(
                f"this account may not read the values that wait at {call.socket}",
                remedy="use an account whose payloads are not hidden",
            )
        try:
            value = load_as(self._approval.converter, call.value, control)
        except Mismatch as error:
            warn_caller(
                f"{call.socket}: call {call.id} is not listed, because it does not match the "
                f"annotation: {error.inside('value')}; see `flowctl ls approvals`"
            )
            return None
        return PendingApproval(call.id, value, call.run_id, tags, call.since, call.expires_at)

    def decide(self, call_id: str, verdict: str, person: str | None, comment: str) -> None:
        """Approve or reject a call; `verdict` is the value of a `Verdict`."""
        with self._opening() as (control, socket):
            call = approvals.find_at(control, socket, call_id)
            approvals.decide_for(control, call, Verdict(verdict), person, comment)

    async def apending(self, tags: Tags, run_id: str, limit: int) -> list[PendingApproval[Any]]:
        """Return the same as `pending`, from a thread."""
        return await in_thread(self.pending, tags, run_id, limit)

    async def adecide(self, call_id: str, verdict: str, person: str | None, comment: str) -> None:
        """Do the same as `decide`, in a thread."""
        await in_thread(self.decide, call_id, verdict, person, comment)


def _tags_of(control: Control, run_id: str) -> tuple[str, ...]:
    return tuple(f"{tag.name}={tag.value}" for tag in run_tags.of_run(control, run_id))
