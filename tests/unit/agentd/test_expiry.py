"""Expiry of calls that wait in a batch, in a join, or for a limit."""

import selectors
from collections.abc import Iterator
from datetime import timedelta

import pytest
from msgspec import structs

from agentd.runtime.failures import EXPIRED_WHILE_WAITING
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.partitions import held_call_of
from agentd.worker.call.routing import EXPIRED, CallEnd
from agentd.worker.commit.commits import commit_of, unrun_commits
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.executors.executor import ExecutorCallbacks
from agentd.worker.intake.batching import OpenBatch
from flowctl import App, CallFailed, Context, LocalFlow
from flowctl.base.clock import SystemClock
from flowctl.client.values import payload
from flowctl.model.calls.messages import Failure, SendOptions
from flowctl.model.networks.limits import Batch, PartitionLimit, QueueLimits
from flowctl.recipe.load.parse import parse
from tests.support import flows
from tests.support.flows import NOW

app = App("expiry")


@app.task
def source(number: int) -> int:
    return number


@app.task(limit={"rate": "1/m"})
def paced(number: int) -> int:
    return number


@app.task
def second_source(number: int) -> int:
    return number


@app.task(limit={"concurrency": 1}, retry={"max": 1, "backoff": "5m"}, context=True)
def flaky(context: Context, number: int) -> int:
    if context.attempt == 1:
        raise OSError("once")
    return number


app.plug(source, paced, queue={"ttl": "90s"})
app.plug(second_source, flaky, queue={"ttl": "90s"})

JOINS = """network: joins
processors:
  p:
    source: {code: "def add(a, b): return a + b"}
    sockets: {zipped: {task: add, join: zip}, latest: {task: add, join: latest}}
"""


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened


def expiring(seconds: float, reason: str = "") -> ActiveCall:
    return flows.item(flows.route(), expires=NOW + timedelta(seconds=seconds), reason=reason)


@pytest.mark.slow
def test_held_calls_expire_after_the_ttl_of_their_plug(flow: LocalFlow) -> None:
    for number in range(3):
        source.send(number)
    flow.advance("5m")
    assert flow.results(paced) == [0, 1]
    assert [call.failure and call.failure.type for call in flow.failures()] == ["expired"]


def test_the_wait_for_a_retry_does_not_count_for_the_ttl(flow: LocalFlow) -> None:
    second_source.send(7)
    flow.advance("2h")
    assert flow.results(flaky) == [7]


def test_a_join_expires_with_its_first_value_unless_values_are_used_again(flow: LocalFlow) -> None:
    flow.load(parse(JOINS))
    for socket in ("p.zipped", "p.latest"):
        flow._send(flow._socket(socket), payload(1, "a"), SendOptions(lifetime=60))
    flow.send("p.latest", 10, argument="b")
    flow.advance("2m")
    with pytest.raises(CallFailed, match="expired"):
        flow.send("p.zipped", 20, argument="b").result()
    assert flow.send("p.latest", 20, argument="b").result() == 21


def test_a_dead_letter_loses_its_expiry_and_gets_the_ttl_again() -> None:
    assert [expiring(-1, reason).is_late(NOW) for reason in ("", "expired")] == [True, False]
    limit, late = PartitionLimit(concurrency=1), NOW - timedelta(hours=1)
    plug = flows.plug("a.read", "b.save", queue=QueueLimits(ttl=5))
    direct, plugged = (
        held_call_of(flows.item(route, expires=late, reason="expired"), ()).message
        for route in (flows.route(limit=limit), flows.route(inbound=plug, limit=limit))
    )
    assert direct.expires is None
    assert (plugged.expires, plugged.reason, plugged.again) == (
        NOW + timedelta(seconds=5),
        "",
        True,
    )


@pytest.mark.parametrize(("seconds", "due"), [(60, 12), (10, 9), (1, 0.5)])
def test_a_batch_is_due_before_its_calls_expire(seconds: float, due: float) -> None:
    batch, call = OpenBatch(Batch(size=9, wait=12)), expiring(seconds)
    batch.add(call)
    assert batch.due == call.delivered + due


def test_expired_calls_leave_their_batch_but_not_while_the_admission_reads_its_line(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    returned: list[ActiveCall] = []
    callbacks = ExecutorCallbacks(print, returned.extend, print, print)
    late, other = expiring(-1e9), flows.item(flows.route())
    other.delivered = SystemClock.monotonic()
    socket = late.route.socket
    socket = structs.replace(
        socket, spec=structs.replace(socket.spec, batch=Batch(size=9, wait=60))
    )
    with selectors.DefaultSelector() as selector:
        manager = BatchManager(selector, lambda _: None, callbacks, SystemClock())
        manager.set_batches([socket], [{"name": socket.spec.task, "is_batch": True}])
        monkeypatch.setattr(manager, "has_room", lambda: True)
        assert (manager.take(late), manager.take(other), returned) == (True, True, [])
        manager.flush()
        assert (returned, manager.withdraw_batches()) == ([late], [other])


@pytest.mark.parametrize("by_celery", [False, True])
@pytest.mark.parametrize(("redelivered", "again"), [(False, False), (True, False), (False, True)])
def test_the_expiry_of_a_repeated_message_warns_of_effects(redelivered, again, by_celery) -> None:
    call = flows.item(flows.route(), again=again)
    call.redelivered = redelivered

    if by_celery:
        revoked = Failure(type="cancelled", message=EXPIRED_WHILE_WAITING)
        outcome = CallEnd(NOW, NOW, 0.0, failure=revoked, reported_failure=revoked)
        commit = commit_of(call, outcome)
        assert outcome.failure is outcome.reported_failure
    else:
        (commit,) = unrun_commits((), [(call, EXPIRED)], NOW)

    failure = commit.finished.call.failure
    assert failure.type == ("cancelled" if by_celery else "expired")
    assert ("may have started and had effects" in failure.message) == (redelivered or again)
