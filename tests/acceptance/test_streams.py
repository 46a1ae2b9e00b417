"""Values of streams leave when they are yielded, once each, whatever happens to their calls."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from agentd.worker.commit.streams import MAX_WAITING
from flowctl import Flow
from flowctl.errors import CallFailed, Refused, TimedOut
from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage
from tests.support.api import Api
from tests.support.cluster import TIMEOUT, until
from tests.support.cluster_fixtures import start_cluster

CODE = (
    STEPS
    + """
import asyncio, itertools

def is_open(name):
    return os.path.exists(f"{os.environ['JOURNAL']}.{name}")

def steps(name):
    yield f"{name}-0"
    yield f"{name}-1"
    while not is_open(name):
        time.sleep(0.02)
    yield f"{name}-2"

async def tokens(count):
    for number in range(count):
        yield number

def flaky(name, context):
    yield f"{name}-0"
    if context.attempt == 1:
        raise OSError("not yet")
    yield f"{name}-1"
    if not is_open(name):
        raise OSError("closed")
    yield f"{name}-2"

def endless(name):
    try:
        yield from itertools.count()
    finally:
        note(f"{name}-closed")

def many(count):
    yield from range(count)

def mixed():
    yield "a\\nb"
    yield b"\\xff"
    return "done"

def plain():
    return 1

def same(value):
    return value
"""
)
STREAMS = ("steps", "tokens", "flaky", "endless", "many", "mixed", "plain")


@pytest.fixture(scope="module")
def net(request: pytest.FixtureRequest) -> Iterator[Stage]:
    cluster = start_cluster(request, slots=8)
    with cluster.control() as control:
        made = Stage(cluster, control, "streams")
        source = made.code_processor(CODE, "same", retry={"max": 1, "backoff": "10ms"})
        source["sockets"] |= {name: {"stream": True} for name in STREAMS}
        source["sockets"]["endless"]["timeout"] = "3s"
        processors = {
            "source": source,
            "shared": source | {"calls_per_executor": 20, "concurrency": 20},
            "sink": made.code_processor(CODE, "step", "same"),
            "whole": made.code_processor(CODE, "same"),
            "slow": made.code_processor(CODE, "same"),
        }
        plugs = [{"from": "source.many", "to": "source.same"}]
        for name in ("source", "shared"):
            plugs.append({"from": f"{name}.endless", "to": "slow.same", "name": name})
            for socket in (f"{name}.steps", f"{name}.flaky"):
                plugs.append({"from": socket, "to": "sink.step"})
                plugs.append({"from": socket, "to": "whole.same", "gather": socket})
        made.apply(processors, plugs)
        yield made


@pytest.fixture(scope="module")
def flow(net: Stage) -> Iterator[Flow]:
    with Flow(
        net.name, state=net.control.settings.state, broker=net.control.settings.broker
    ) as made:
        yield made


KINDS = pytest.mark.parametrize("kind", ["source", "shared"])


def open_gate(net: Stage, name: str) -> None:
    Path(f"{net.journal}.{name}").touch()


def ran(net: Stage, name: str) -> list[str]:
    return [word for word in net.executions() if word.startswith(f"{name}-")]


def check_once(net: Stage, name: str) -> None:
    """Check that each of three values ran once, and that the gather got them in order."""
    expected = [f"{name}-{number}" for number in range(3)]

    def lists() -> list[object]:
        return [net.value(call.id) for call in net.calls("whole.same", CallStatus.FINISHED)]

    until(lambda: expected in lists(), "the gather completes")
    until(lambda: len(ran(net, name)) >= 3, "all values run")
    assert ran(net, name) == expected


@KINDS
@pytest.mark.parametrize("victim", ["nobody", "executor", "worker"])
def test_values_leave_while_the_call_runs_and_survive_kills(
    net: Stage, flow: Flow, kind: str, victim: str
) -> None:
    name = f"{kind}_{victim}"
    values = flow[f"{kind}.steps"].stream(name, timeout=TIMEOUT)
    assert list(islice(values, 2)) == [f"{name}-0", f"{name}-1"]
    until(lambda: len(ran(net, name)) == 2, "the next socket runs")
    if victim != "nobody":
        os.kill(net.pid(kind) if victim == "worker" else net.executors(kind)[0], signal.SIGKILL)
    open_gate(net, name)
    assert list(values) == [f"{name}-2"]
    check_once(net, name)


def test_retry_and_dead_letter_continue_after_the_values_that_left(net: Stage, flow: Flow) -> None:
    handle, seen = flow.source.flaky.send("dead"), []
    with pytest.raises(CallFailed, match="closed"):
        seen.extend(handle.stream(TIMEOUT))
    assert seen == ["dead-0", "dead-1"]
    open_gate(net, "dead")
    until(lambda: net.ready("source.flaky.dead"), "the dead letter")
    net.command("errors", "retry", handle.id)
    assert list(flow.handle(handle.id).stream(TIMEOUT, start=2)) == ["dead-2"]
    check_once(net, "dead")
    assert handle.call.outputs == 7  # three values on two plugs, and the end for the gather


@KINDS
def test_stream_waits_for_a_long_queue_beyond_its_timeout_until_it_is_cancelled(
    net: Stage, flow: Flow, kind: str
) -> None:
    net.command("pause", "slow", "--wait")
    handle = flow[f"{kind}.endless"].send(kind)
    until(
        lambda: "a stream waits until queue" in net.cluster.invoke("why", f"streams/{kind}").stdout,
        "why",
    )
    seen: list[int] = []
    with pytest.raises(TimedOut, match="no value after 3 s"):
        seen.extend(handle.stream(3))
    assert seen == list(range(len(seen)))
    assert MAX_WAITING <= len(seen) < MAX_WAITING + 1500
    assert (handle.status, handle.call.attempt) == ("running", 1)
    handle.cancel()
    with pytest.raises(CallFailed, match="cancelled"):
        next(handle.stream(TIMEOUT, start=len(seen)))
    until(lambda: f"{kind}-closed" in net.executions(), "the generator is closed")
    assert net.ready(kind) == len(seen)


def test_stream_into_its_own_processor_does_not_wait_for_itself(flow: Flow) -> None:
    count = 2 * MAX_WAITING
    assert sum(1 for _ in flow.source.many.stream(count, timeout=TIMEOUT)) == count


@KINDS
def test_many_async_streams_are_read_at_once(flow: Flow, kind: str) -> None:
    async def read(count: int) -> list[int]:
        return [value async for value in flow[f"{kind}.tokens"].astream(count, timeout=TIMEOUT)]

    async def read_all() -> list[list[int]]:
        return await asyncio.gather(*map(read, counts))

    counts = [0, 1500, *range(1, 10)]
    assert asyncio.run(read_all()) == [list(range(count)) for count in counts]


def test_what_is_no_stream_is_refused(flow: Flow) -> None:
    with pytest.raises(Refused, match=r"sink\.same is not a stream"):
        flow.sink.same.stream(1)
    with pytest.raises(Refused, match=r"sink\.same is not a stream"):
        list(flow.handle(flow.sink.same.send(1).id).stream(TIMEOUT))
    with pytest.raises(CallFailed, match="expected a generator, got int"):
        flow.shared.plain(timeout=TIMEOUT)


def test_call_prints_each_value_as_it_comes(net: Stage) -> None:
    command = [sys.executable, "-m", "flowctl", "call", "streams/source.steps", '"cli"']
    with subprocess.Popen(
        command, env=net.cluster.env, stdout=subprocess.PIPE, text=True
    ) as caller:
        assert caller.stdout
        assert caller.stdout.readline() == '"cli-0"\n'
        open_gate(net, "cli")
        assert caller.stdout.read() == '"cli-1"\n"cli-2"\n'
    assert caller.returncode == 0
    assert net.command("call", "shared.tokens", "-", "--each", stdin="1\n2\n") == "0\n0\n1\n"
    call_id = net.command("call", "shared.tokens", "2", "--async").strip()
    assert (
        net.command("result", call_id, "--wait") == net.command("result", call_id[:20]) == "0\n1\n"
    )


def test_http_sends_values_as_events_and_continues_after_a_lost_connection(net: Stage) -> None:
    api, at = Api(net.cluster), "/v1/networks/streams/sockets/shared."
    token = net.cluster.flowctl("token", "add", "web", "--role", "operator").strip()
    try:
        with api("POST", at + "steps", token, json="http", stream=True) as first:
            assert first.headers["content-type"].startswith("text/event-stream")
            assert b'data: "http-0"' in first.iter_lines(chunk_size=None)
        open_gate(net, "http")
        rest = api("GET", first.headers["location"], token, headers={"Last-Event-ID": "1"})
        assert rest.text.endswith(
            '\n\nid: 2\ndata: "http-2"\n\nevent: end\nid: end\ndata: null\n\n'
        )
        assert "http-1" not in rest.text
        for last, status in (("end", 204), ("-1", 400)):
            again = api("GET", first.headers["location"], token, headers={"Last-Event-ID": last})
            assert again.status_code == status
        assert api("POST", at + "mixed", token).text.split("\n\n")[1:-1] == [
            'id: 0\ndata: "a\\nb"',
            'event: bytes\nid: 1\ndata: "/w=="',
            'event: end\nid: end\ndata: "done"',
        ]
        _, _, failure = api("POST", at + "flaky", token, json="x").text.partition(
            "event: failed\ndata: "
        )
        assert json.loads(failure)["kind"] == "OSError"
        assert (
            api("POST", at + "mixed", token, headers={"Accept": "application/json"}).json()
            == "done"
        )
        described = api("GET", "/openapi.json", token).json()["paths"][at + "steps"]["post"]
        assert list(described["responses"]["200"]["content"]) == ["text/event-stream"]
    finally:
        api.stop()
