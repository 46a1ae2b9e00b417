"""Which running calls are shown, and which are held by a lease."""

import dataclasses
from math import inf

from msgspec.structs import replace

from agentd.worker.commit.duplicates import UNSEEN
from agentd.worker.commit.long_calls import (
    CLAIMED_AFTER,
    SHOWN_AFTER,
    CallToNote,
    LongCalls,
)
from flowctl.base.clock import SystemClock
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.states import CallStatus
from flowctl.portable.celery.names import BEAT_TASK
from tests.support.flows import NOW, item, route


def test_short_calls_are_recorded_only_at_their_end() -> None:
    long_calls, made = LongCalls("w", SystemClock()), item(route())
    made.start(100.0, NOW)
    assert long_calls.notes([made], 100.9) == []
    assert long_calls.notes_from == 100.0 + SHOWN_AFTER

    due = [long_calls.notes_due(calls) for calls in range(3)]
    assert due == [inf, 101.0, 101.5]
    assert due[-1] - 100.0 <= UNSEEN / 2


def test_a_call_of_seconds_is_shown_once() -> None:
    long_calls, made = LongCalls("w", SystemClock()), item(route())
    made.start(100.0, NOW)
    assert [note.record.status for note in long_calls.notes([made], 101.5)] == [CallStatus.RUNNING]
    assert long_calls.claims([made], 101.5) == []
    assert long_calls.notes([made], 102.0) == []
    assert long_calls.notes_from == 102.0 + SHOWN_AFTER


def test_a_waiting_call_is_leased_only_if_other_workers_may_receive_a_copy() -> None:
    long_calls, waiting = LongCalls("w", SystemClock()), item(route())
    waiting.delivered = 100.0
    assert long_calls.notes([], 101.5) == []
    assert long_calls.notes([], 100.9, [waiting]) == []
    assert long_calls.notes_from == 100.0 + SHOWN_AFTER
    assert long_calls.notes([], 101.5, [waiting]) == [CallToNote(waiting.message.id)]


def test_a_long_call_is_claimed_once_with_its_message_and_queue() -> None:
    ledger, made = LongCalls("w", SystemClock()), item(route())
    made.start(100.0, NOW)
    ledger.notes([made], 101.0 + CLAIMED_AFTER)
    claims = ledger.claims([made], 101.0 + CLAIMED_AFTER)
    ((claimed, claim),) = claims
    assert claimed is made
    assert (claim.call_id, claim.queue, claim.worker) == ("c1", "shop.parse.rows", "w")
    assert ledger.claims([made], 102.0 + CLAIMED_AFTER) == []


def test_a_check_of_beat_is_shown_only_if_it_is_stuck() -> None:
    checking = route(source=Source(kind=SourceKind.PATH, path="/shop", celery="shop"))
    socket = replace(checking.socket, spec=replace(checking.socket.spec, task=BEAT_TASK))
    check = item(dataclasses.replace(checking, socket=socket))
    check.start(100.0, NOW)
    long_calls = LongCalls("w", SystemClock())
    assert [len(long_calls.notes([check], now)) for now in (109.0, 131.0)] == [0, 1]


def test_a_call_that_blocks_a_return_is_shown_and_claimed_at_once() -> None:
    long_calls, running, waiting = LongCalls("w", SystemClock()), item(route()), item(route())
    running.start(100.0, NOW)

    begun, claims = long_calls.claim_now([running, waiting])

    assert ([note.record.status for note in begun], len(claims)) == ([CallStatus.RUNNING], 1)
    assert claims[0][0] is running
    assert long_calls.claim_now([running]) == ([], [])
