"""Streams whose attempts differ, and lengths and expiry of calls that wait outside their queues."""

import os
import signal
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

from agentd.worker.commit.streams import MAX_WAITING
from flowctl import Flow
from flowctl.errors import CallFailed, TimedOut
from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = (
    STEPS
    + """
import itertools

def path(name):
    return pathlib.Path(f"{os.environ['JOURNAL']}.{name}")

def blocked(name):
    note(f"began-{name}")
    while not path(name).exists():
        time.sleep(0.02)
    return name

def words(name):
    '''Yield the words of a file; some are commands.'''
    for word in path(name).read_text().split():
        if word == "raise":
            raise OSError("lost")
        if word == "hang":
            time.sleep(600)
        yield word * 2_000_000 if len(word) == 1 else word

def book(word):
    note(word[:20])

def endless(_):
    yield from itertools.count()

def same(value):
    return value

def each(names):
    return [blocked(name) for name in names]
"""
)
TTL = 10
"""Seconds; the calls that must not expire have to start within them, also on a busy machine."""


def apply(net: Stage, *, streams: bool = True) -> None:
    def processor(**sockets: dict[str, Any]) -> dict[str, Any]:
        return net.code_processor(CODE) | {"sockets": sockets}

    hourly = {"task": "same", "limit": {"rate": "1/h"}}
    source = processor(
        words={"stream": streams},
        retried={"task": "words", "stream": True, "retry": 3},
        endless={"stream": True},
        bounded={"task": "endless", "stream": True},
        same={},
    )
    target = processor(
        book={},
        hourly=hourly,
        bounded=hourly,
        blocked={"limit": {"concurrency": 1}},
        each={"batch": {"size": 9, "wait": "5m"}},
    )
    plugs = [
        {"from": "source.words", "to": "target.book"},
        {"from": "source.retried", "to": "target.book"},
        {"from": "source.endless", "to": "target.hourly"},
        {"from": "source.bounded", "to": "target.bounded", "name": "bounded", "queue": {"max_length": 50}},
        {"from": "source.same", "to": "target.blocked", "queue": {"ttl": f"{TTL}s"}},
    ]  # fmt: skip
    net.apply({"source": source, "target": target}, plugs)


@pytest.fixture(scope="module", params=BACKENDS)
def net(request: pytest.FixtureRequest) -> Iterator[Stage]:
    cluster = start_cluster(request, request.param)
    with cluster.control() as control:
        made = Stage(cluster, control, "attempts")
        apply(made)
        yield made


@pytest.fixture
def flow(net: Stage) -> Iterator[Flow]:
    settings = net.control.settings
    with Flow(net.name, state=settings.state, broker=settings.broker) as opened:
        yield opened


def write(net: Stage, name: str, text: str = "") -> None:
    Path(f"{net.journal}.{name}").write_text(text)


def booked(net: Stage, socket: str, before: int) -> list[str]:
    """Return what the target has noted since `before` words, with all that is queued behind a socket."""
    write(net, "end", "end")
    net.send(socket, ["end"])
    until(lambda: "end" in net.executions()[before:], "a later value has passed the plug")
    return net.executions()[before:-1]


def retry(net: Stage, socket: str, call_id: str) -> None:
    until(lambda: net.ready(f"{socket}.dead"), "the dead letter")
    net.command("errors", "retry", call_id)


def test_other_values_after_the_death_of_the_worker_end_the_stream(net: Stage, flow: Flow) -> None:
    before = len(net.executions())
    write(net, "killed", "you may hang")
    handle = flow.source.retried.send("killed")
    values = handle.stream(TIMEOUT)
    assert list(islice(values, 2)) == ["you", "may"]
    write(net, "killed", "do not delete hang")
    os.kill(net.pid("source"), signal.SIGKILL)
    with pytest.raises(CallFailed, match="diverged"):
        next(values)
    assert handle.call.attempt == 1
    write(net, "killed", "you may read")
    retry(net, "source.retried", handle.id)
    assert list(flow.handle(handle.id).stream(TIMEOUT)) == ["you", "may", "read"]
    assert booked(net, "source.retried", before) == ["you", "may", "read"]


@pytest.mark.parametrize("streams", [True, False])
def test_dead_letter_continues_only_behind_the_same_large_values(
    net: Stage, flow: Flow, streams: bool
) -> None:
    before = len(net.executions())
    apply(net)
    write(net, "large", "a one raise")
    handle = flow.source.words.send("large")
    with pytest.raises(CallFailed, match="lost"):
        handle.result(TIMEOUT)
    apply(net, streams=streams)
    for text in ("b one two", "a"):
        write(net, "large", text)
        retry(net, "source.words", handle.id)
        with pytest.raises(CallFailed, match="diverged"):
            flow.handle(handle.id).result(TIMEOUT)
    write(net, "large", "a one two")
    retry(net, "source.words", handle.id)
    flow.handle(handle.id).result(TIMEOUT)
    assert booked(net, "source.words", before) == ["a" * 20, "one", "two"]


def test_held_call_expires_after_the_ttl_of_its_plug(net: Stage, flow: Flow) -> None:
    def has_arrived() -> bool:
        queue = "attempts.source.same-target.blocked"
        held = net.control.store.traffic.partitions.lengths([queue], 1)[queue]
        return bool(held or net.calls("target.blocked", CallStatus.FAILED))

    flow.source.same.send("first")
    until(lambda: "began-first" in net.executions(), "the first call has the place")
    flow.source.same("second", timeout=TIMEOUT)
    until(has_arrived, "the second call is held")
    arrived = net.control.clock.monotonic()
    until(lambda: net.control.clock.monotonic() > arrived + TTL + 1, "the ttl is over")
    write(net, "first")
    (late,) = until(lambda: net.calls("target.blocked", CallStatus.FAILED), "it fails")
    assert late.failure
    assert (late.failure.type, "began-second" in net.executions()) == ("expired", False)
    write(net, "second")
    retry(net, "target.blocked", late.id)
    assert net.values([late.id]) == ["second"]


def test_batch_starts_before_an_expiry_or_without_the_expired_call(net: Stage, flow: Flow) -> None:
    early = flow.target.each.options(expires="6s").send("early")
    until(lambda: "began-early" in net.executions(), "the batch starts before its `wait`")
    late = flow.target.each.options(expires="2s").send("late")
    sent = net.control.clock.monotonic()
    until(lambda: net.control.clock.monotonic() > sent + 2, "it has expired")
    for name in ("late", "early"):
        write(net, name)
    with pytest.raises(CallFailed, match="expired"):
        late.result(TIMEOUT)
    assert (early.result(TIMEOUT), "began-late" in net.executions()) == ("early", False)


def test_stream_waits_for_held_calls(net: Stage, flow: Flow) -> None:
    handle, seen = flow.source.endless.send(0), []
    until(lambda: "a stream waits until queue" in net.cluster.invoke("why", "attempts/source").stdout, "why")  # fmt: skip
    with pytest.raises(TimedOut):
        seen.extend(islice(handle.stream(2), 5 * MAX_WAITING))
    handle.cancel()
    assert MAX_WAITING <= len(seen) < 3 * MAX_WAITING


def test_held_calls_fill_the_max_length_of_their_plug(net: Stage, flow: Flow) -> None:
    def held() -> int:
        queue = "attempts.bounded"
        return net.control.store.traffic.partitions.lengths([queue], 9999)[queue]

    handle, seen = flow.source.bounded.send(0), []
    until(lambda: held() >= 50 and net.ready("bounded") >= 50, "the queue is full")
    with pytest.raises(TimedOut):
        seen.extend(islice(handle.stream(2), MAX_WAITING))
    assert held() <= 100
    handle.cancel()
    net.command("queue", "purge", "bounded", "--for-good", "-y")


def test_a_worker_empties_the_full_queue_that_its_own_calls_wait_for(net: Stage) -> None:
    with stage(net.cluster, "short") as own:
        sockets = {"sockets": dict.fromkeys(("first", "second", "third"), "step")}
        plugs = [
            {"from": source, "to": target, "queue": {"max_length": 1}}
            for source, target in (("p.first", "p.second"), ("p.second", "p.third"))
        ]
        own.apply({"p": own.code_processor(STEPS) | sockets}, plugs)
        own.send("p.first", range(40))
        own.wait_for_finished("p.third", 40)
        assert len(own.executions()) == 120
