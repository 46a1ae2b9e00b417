"""What each delivery is."""

import msgspec

from agentd.execution.identity import Identity
from agentd.worker.call.active_call import CallState
from agentd.worker.intake.triage import Triage
from flowctl.base.clock import SystemClock
from flowctl.broker.base import Broken
from flowctl.broker.properties import from_properties, to_properties
from flowctl.broker.replies import reply_message
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import CallStatus, DeploymentStatus, Desired
from tests.support.flows import NET, RECORD, delivery, item, plug, processor, route, socket

INBOUND = plug("read.file", "parse.rows")
FILL = plug("read.left", "parse.rows", argument="left")
DEPLOYMENT = Deployment(
    id="d", name="parse.deploy1", network=NET, processor="parse", agent="h1", concurrency=1,
    requested_status=Desired.RUNNING, status=DeploymentStatus.RUNNING, **RECORD,
)  # fmt: skip


def intake(*, has_accounts: bool = False) -> Triage:
    identity = Identity(
        worker="w1", deployment="parse.deploy1", network=NET, agent="h1", python="", status=""
    )
    made = Triage(identity, SystemClock(), lambda: has_accounts)
    made.assign(
        Assignment(
            deployment=DEPLOYMENT, processor=processor(), sockets=(socket(),),
            inbound=(INBOUND, FILL), outbound=(plug("parse.rows", "store.save"),), targets=(),
        )
    )  # fmt: skip
    return made


def test_worker_consumes_the_queues_of_its_sockets_and_inbound_plugs() -> None:
    assert intake().queues() == {"shop.parse.rows", INBOUND.queue, FILL.queue}


def test_the_queues_of_a_function_wait_until_it_is_loaded() -> None:
    triage = intake()
    assert triage.lanes().keys() == triage.queues()
    triage.unloaded = {socket().spec.task}
    assert triage.lanes() == {}


def test_a_new_message_becomes_a_call_with_the_plugs_of_its_socket() -> None:
    (call,) = intake().sort([delivery()], {}).calls.values()
    assert (call.message.id, call.state) == ("c1", CallState.RECEIVED)
    assert [plug.name for plug in call.route.outbound] == ["parse.rows-store.save"]


def test_the_same_call_twice_in_one_batch_runs_once() -> None:
    found = intake().sort([delivery(1), delivery(2, call_id="c1")], {})
    assert [i.tags for i in found.calls.values()] == [[(1, 1)]]
    assert found.duplicates == [(1, 2)]


def test_a_redelivery_replaces_the_delivery_of_a_held_call() -> None:
    """After a short partition the channel is the same, but only the new delivery is valid."""
    flight = intake().sort([delivery(1)], {}).calls

    found = intake().sort([delivery(2, call_id="c1", redelivered=True)], flight)

    assert [call.tags for call in flight.values()] == [[(1, 2)]]
    assert (found.duplicates, found.calls) == ([(1, 1)], {})


def test_with_accounts_a_reply_is_not_run_as_a_call() -> None:
    """Else a sender could name the queue of a socket that it may not call as the address for replies."""
    request = delivery(3, reply_to="shop.parse.rows")
    answer = Answer(
        id=request.message.id, socket="other.echo", status=CallStatus.FINISHED, result=Value(b"1")
    )
    sent = reply_message(request.message, answer)
    assert sent.queue == request.queue
    received = from_properties(to_properties(sent.message), sent.message.body)
    batch = [msgspec.structs.replace(request, message=received)]
    assert len(intake().sort(batch, {}).calls) == 1  # as in clusters without accounts
    found = intake(has_accounts=True).sort(batch, {})
    assert not found.calls
    assert found.duplicates == [(1, 3)]


def test_a_duplicate_of_a_call_in_flight_is_acknowledged_and_its_sender_answered() -> None:
    held = item(route())
    again = delivery(9, call_id="c1", keyed=True, reply_to="somebody")
    found = intake().sort([again], {("c1", 1): held})
    assert not found.calls
    assert found.duplicates == [(1, 9)]
    assert held.take_tags() == [(1, 1)]
    assert held.joined == (again.message,)


def test_a_released_message_is_no_duplicate_of_the_call_that_is_still_being_stored() -> None:
    held = item(route())
    held.state = CallState.STORING
    found = intake().sort([delivery(9, call_id="c1", again=True)], {("c1", 1): held})
    assert (found.calls, found.duplicates) == ({}, [])
    assert (held.tags, held.deferred_tags) == ([(1, 1)], ((1, 9),))


def test_a_call_in_flight_gets_the_tag_of_the_new_connection() -> None:
    held = item(route())
    back = msgspec.structs.replace(delivery(4, call_id="c1", redelivered=True), tag=(2, 4))
    assert not intake().sort([back], {("c1", 1): held}).calls
    assert held.tags == [(2, 4)]


def test_a_retry_that_comes_before_its_call_is_released_is_run() -> None:
    held = item(route())
    found = intake().sort([delivery(9, call_id="c1", attempt=2)], {("c1", 1): held})
    assert [i.tags for i in found.calls.values()] == [[(1, 9)]]
    assert held.tags == [(1, 1)]


def test_a_returned_claim_and_its_redelivered_message_do_not_both_run() -> None:
    message = delivery(8, call_id="c1", redelivered=True)
    claim = delivery(9, call_id="c1", attempt=2, again=True)
    other = delivery(10, call_id="c2", attempt=2, again=True)

    for first, second in ((message, claim), (claim, message)):
        found = intake().sort([first, second, other], {})
        assert [call.message for call in found.calls.values()] == [first.message, other.message]
        assert [call.message for call in found.rivals] == [second.message]


def test_a_returned_claim_waits_until_the_outcome_of_its_message_is_recorded() -> None:
    held = item(route())
    held.state = CallState.ENDED
    found = intake().sort([delivery(9, call_id="c1", attempt=2, again=True)], {("c1", 1): held})
    assert not found.calls
    assert [call.message.attempt for call in found.rivals] == [2]


def test_malformed_message_is_rejected_with_a_stable_id() -> None:
    broken = Broken(tag=(1, 1), queue="shop.parse.rows", body=b"\xff", reason="not UTF-8")
    ids = {intake().sort([broken], {}).unreadable[0][0].message.id for _ in range(2)}
    assert len(ids) == 1


def test_message_from_a_just_unbound_queue_is_requeued() -> None:
    broken = Broken(tag=(1, 1), queue="shop.gone.rows", body=b"\xff", reason="no JSON")
    found = intake().sort([broken, delivery(2, queue="shop.gone.rows")], {})
    assert not found.calls
    assert found.unbound == [(1, 1), (1, 2)]


def test_an_eager_step_holds_the_first_delivery_of_its_message() -> None:
    triage, published = intake(), delivery(1, again=True)
    step = Outgoing(queue=published.queue, message=delivery(1).message)
    eager = triage.eager(step, {})
    assert eager is not None
    assert (eager.tags, eager.outbox_entry) == ([], step)
    flight, eager.tags = {("c1", 1): eager}, [(0, 7), (1, 8)]  # the first is of a lost connection
    assert triage.eager(step, flight) is None
    assert triage.sort([published, delivery(2, call_id="c1")], flight).duplicates == [(1, 2)]
    assert (eager.tags, eager.outbox_entry) == ([(1, 8), (1, 1)], None)


def test_a_delayed_step_or_one_for_another_worker_is_not_eager() -> None:
    queue, message = delivery().queue, delivery().message
    steps = [
        Outgoing(queue="shop.store.save", message=message),
        Outgoing(queue=queue, message=message, delay=1.0),
    ]
    assert [intake().eager(step, {}) for step in steps] == [None] * len(steps)
