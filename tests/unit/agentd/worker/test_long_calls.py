"""Which running calls are shown, and which are held by a lease."""

import dataclasses

from msgspec.structs import replace

from agentd.worker.commit.long_calls import CLAIMED_AFTER, SHOWN_AFTER, LongCalls
from flowctl.base.clock import SystemClock
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.states import CallStatus
from flowctl.portable.celery.names import BEAT_TASK
from tests.support.flows import NOW, item, route


def test_short_calls_are_recorded_only_at_their_end() -> None:
    made = item(route())
    made.start(100.0, NOW)
    assert LongCalls("w", SystemClock()).due([made], 100.0 + SHOWN_AFTER) == ([], [])


def test_a_call_of_seconds_is_shown_once() -> None:
    ledger, made = LongCalls("w", SystemClock()), item(route())
    made.start(100.0, NOW)
    begun, claims = ledger.due([made], 101.5)
    assert ([c.status for c in begun], claims) == ([CallStatus.RUNNING], [])
    assert ledger.due([made], 102.0) == ([], [])


def test_a_long_call_is_claimed_once_with_its_message_and_queue() -> None:
    ledger, made = LongCalls("w", SystemClock()), item(route())
    made.start(100.0, NOW)
    _, claims = ledger.due([made], 101.0 + CLAIMED_AFTER)
    ((claimed, claim),) = claims
    assert claimed is made
    assert (claim.call_id, claim.queue, claim.worker) == ("c1", "shop.parse.rows", "w")
    assert ledger.due([made], 102.0 + CLAIMED_AFTER) == ([], [])


def test_a_check_of_beat_is_shown_only_if_it_is_stuck() -> None:
    checking = route(source=Source(kind=SourceKind.PATH, path="/shop", celery="shop"))
    socket = replace(checking.socket, spec=replace(checking.socket.spec, task=BEAT_TASK))
    check = item(dataclasses.replace(checking, socket=socket))
    check.start(100.0, NOW)
    long_calls = LongCalls("w", SystemClock())
    assert [len(long_calls.due([check], now)[0]) for now in (109.0, 131.0)] == [0, 1]


def test_a_call_that_blocks_a_return_is_shown_and_claimed_at_once() -> None:
    long_calls, running, waiting = LongCalls("w", SystemClock()), item(route()), item(route())
    running.start(100.0, NOW)

    begun, claims = long_calls.claim_now([running, waiting])

    assert ([record.status for record in begun], len(claims)) == ([CallStatus.RUNNING], 1)
    assert claims[0][0] is running
    assert long_calls.claim_now([running]) == ([], [])
