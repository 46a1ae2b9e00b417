"""Stores calls that arrive at approvals, or ends them by their decisions; also in local runs.

`call/approvals.py` computes what is stored and sent.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.approvals import outcome_of, request_of
from agentd.worker.commit.commits import Commit, commit_of
from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.model.calls.approvals import ApprovalRequest
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.values import Value
from flowctl.services.control import Control


class Stored(NamedTuple):
    """What became of calls."""

    held: list[ApprovalRequest]
    """The requests of those that have begun to wait."""
    decided: list[Commit]


def store_approvals(control: Control, holds: Sequence[tuple[ActiveCall, HeldCall]]) -> Stored:
    """Hold the calls without a decision, and return the outcomes of the others."""
    traffic = control.store.traffic
    # The copy of an attempt that has timed out must not hide its retry.
    latest = dict(sorted((call.message.id, call.message.attempt) for call, _ in holds))
    holds = [
        (call, held) for call, held in holds if call.message.attempt == latest[call.message.id]
    ]
    deadlines = traffic.deadlines.of_messages(call.message for call, _ in holds)
    arrived = traffic.approvals.arrive(
        [request_of(call, held, deadlines.get(call.message.id)) for call, held in holds]
    )
    shown = traffic.calls.inputs(list(arrived.decided)) if arrived.decided else {}
    decided = []
    for call, _ in holds:
        if decision_record := arrived.decided.get(call.message.id):
            decision, first_received_at, requests = decision_record
            call.received_at = first_received_at or call.received_at
            # A repeat of its key may be ahead of the released message, with another value.
            recorded = shown.get(call.message.id)
            if recorded and not _is_recorded_as(call.input, recorded):
                call.input = recorded
            commit = commit_of(call, outcome_of(call, decision, control.clock.now()))
            record = commit.finished.call
            commit.finished.call = structs.replace(record, outputs=record.outputs + requests)
            decided.append(commit)
    return Stored(arrived.held, decided)


def _is_recorded_as(value: Value, recorded: Value) -> bool:
    """Return whether a value is that of a record, which lacks the links of other approvals."""
    is_same_type = value.content_type == recorded.content_type
    return is_same_type and hide_links_in_body(value.body) == recorded.body
