"""Promises about once, loss and time, checked by what the user's function noted.

One cluster for each broker, with a worker on each of two agents where a processor has two cpus.
"""

import time
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from flowctl.model.states import CallStatus
from flowctl.state.db.database import writing
from flowctl.state.db.rows import exactly, update
from flowctl.state.db.tables import SocketRow
from flowctl.state.networks.flows import Flows
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = (
    STEPS
    + """
def timed(n):
    note(time.time())
    return n

def fails(n):
    note(time.time())
    raise ValueError("never")

class Tool:
    def __init__(self):
        note(f"made-{os.getpid()}")

    def use(self, n):
        note(f"used-{os.getpid()}")
        time.sleep(0.05)
"""
)


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    if request.param == "servers":
        request.getfixturevalue("rabbit_server")  # a separate virtual host
    return start_cluster(request, request.param, agents=2, slots=8)


def wait_until_drained(net: Stage, socket: str) -> None:
    """Wait until what was sent to a socket before has ended, also what comes back after a second."""
    net.wait_for_end(net.send(socket, ["end"], "--delay", "3s"))


def runs(net: Stage) -> Counter[str]:
    found = Counter(net.executions())
    del found["end"]
    return found


def test_a_key_runs_each_line_of_a_call_once(cluster: Cluster) -> None:
    with stage(cluster, "lines") as net:
        net.apply({"a": net.code_processor(CODE, "step", concurrency=2)})
        for _ in range(2):
            output = net.command("call", "a.step", "-", "--each", "--key", "k", stdin="1\n2\n3\n")
            assert output == "1\n2\n3\n"
        net.values(net.send("a.step", [1, 2, 3, 4], "--key", "k"))
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter({"1": 1, "2": 1, "3": 1, "4": 1})


def test_a_key_runs_once_whichever_socket_of_a_function_it_goes_to(cluster: Cluster) -> None:
    """The first socket is busy whenever a repeat comes, so that the repeat goes to the other."""
    with stage(cluster, "either") as net:
        source = {"code": CODE, "module": "work"}
        both = {name: {**net.code_processor(CODE, "step"), "source": source} for name in ("a", "b")}
        net.apply(both)
        one = ("function/work.step", "1", "--key", "one")
        item = ("function/work.step", "-", "--each", "--key", "each")
        assert net.command("call", *one) == "1\n"
        net.command("pause", "a", "--wait")
        queued = net.command("send", "function/work.step", "5", "--key", "queued")
        waiting = net.send("a.step", [6, 7, 8, 9, 10])
        assert net.command("send", "function/work.step", "5", "--key", "queued") == queued
        assert net.command("call", *one) == "1\n"
        assert net.command("call", *item, stdin="2\n3\n") == "2\n3\n"
        net.command("resume", "a")
        net.values(waiting)
        assert net.command("call", *item, stdin="2\n3\n4\n") == "2\n3\n4\n"
        wait_until_drained(net, "a.step")
        wait_until_drained(net, "b.step")
        assert runs(net) == Counter(map(str, range(1, 11)))


@pytest.mark.parametrize("cluster", ["servers"], indirect=True)
def test_a_call_runs_once_while_the_broker_restarts(
    cluster: Cluster, rabbit_server: RabbitServer
) -> None:
    with stage(cluster, "restart") as net:
        net.apply({"a": net.code_processor(CODE, "gated", "step")})
        ids = [*net.send("a.gated", ["x"])]
        net.await_executions(1)
        ids += net.send("a.step", list(range(20)))
        rabbit_server.save_queue_names()
        rabbit_server.kill()
        rabbit_server.start()
        net.open_gate()
        net.values(ids)
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter(["x", *map(str, range(20))])


@writing
def _due_since(flows: Flows, queue: str, moment: datetime) -> None:
    update(flows.database, SocketRow, exactly(SocketRow, queue=queue), timed_at=moment)


def test_missed_schedule_times_run_according_to_catchup(cluster: Cluster) -> None:
    """The scheduler finds schedules of every ten minutes that did not run for 65 minutes."""
    with stage(cluster, "missed") as net:
        a = net.code_processor(CODE, "step")
        a["sockets"] |= {
            how: {"task": "step", "every": "10m", "payload": how, "catchup": how}
            for how in ("skip", "once", "all")
        }
        net.apply({"a": a})
        cluster.daemons["s1"].stop()
        for how in ("skip", "once", "all"):
            began = datetime.now(UTC) - timedelta(minutes=65)
            _due_since(net.control.store.flows, f"{net.name}.a.{how}", began)
        cluster.start_daemon("s1", "schedulerd", "--name", "s1")
        net.wait_for_finished("a.all", 6)
        holder = cluster.until_leader()
        cluster.daemons["s1"].kill()
        cluster.until_leader(other_than=holder)
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter({"once": 1, "all": 6})


def test_expired_messages_never_run_and_others_do(cluster: Cluster) -> None:
    with stage(cluster, "expired") as net:
        a = net.code_processor(CODE, "step")
        a["sockets"] |= {
            "brief": {"task": "step", "queue": {"ttl": "1s"}},
            "long": {"task": "step", "queue": {"ttl": "1h"}},
        }
        net.apply({"a": a})
        net.command("pause", "a", "--wait")
        net.send("a.brief", [1, 2])
        kept = net.send("a.long", [3, 4])
        until(lambda: net.ready("a.brief.dead") == 2, "both are dead letters")
        net.command("resume", "a")
        net.values(kept)
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter({"3": 1, "4": 1})
        assert net.ready("a.brief.dead") == 2


def test_a_cancelled_call_ends_without_waiting_for_its_retry(cluster: Cluster) -> None:
    with stage(cluster, "patient") as net:
        retry = {"max": 1, "backoff": "365d", "cap": "365d"}
        net.apply({"a": net.code_processor(CODE, "fails", retry=retry)})
        (sent,) = net.send("a.fails", [0])
        until(lambda: net.calls("a.fails", CallStatus.RETRYING), "it fails")
        (message,) = cluster.json("queue", "peek", "patient/a.fails")["items"]
        assert (message["id"], message["attempt"]) == (sent, 2)
        left = datetime.fromisoformat(message["delayed_until"]) - datetime.now(UTC)
        assert timedelta(days=364) < left < timedelta(days=365, seconds=1)
        net.command("cancel", sent)
        assert net.wait_for_end([sent])[sent].status is CallStatus.CANCELLED
        assert len(net.executions()) == 1


def test_a_delayed_call_never_begins_before_its_time(cluster: Cluster) -> None:
    with stage(cluster, "delayed") as net:
        net.apply({"a": net.code_processor(CODE, "timed")})
        for delay in (0.3, 1.1, 2.0):
            sent = time.time()
            net.values(net.send("a.timed", [0], "--delay", f"{delay}s"))
            assert float(net.executions()[-1]) - sent >= delay
        assert len(net.executions()) == 3


def test_retry_count_and_delay_follow_the_recipe(cluster: Cluster) -> None:
    with stage(cluster, "retried") as net:
        retry = {"max": 3, "backoff": "300ms", "cap": "600ms"}
        net.apply({"a": net.code_processor(CODE, "fails", "step", retry=retry)})
        (call,) = net.wait_for_end(net.send("a.fails", [0])).values()
        assert call.attempt == 4
        wait_until_drained(net, "a.step")
        times = [float(execution) for execution in net.executions() if execution != "end"]
        assert len(times) == 4
        pauses = [later - earlier for earlier, later in pairwise(times)]
        assert all(pause >= least for pause, least in zip(pauses, (0.3, 0.6, 0.6), strict=True))


def test_rate_limit_applies_across_all_workers(cluster: Cluster) -> None:
    with stage(cluster, "rate") as net:
        net.apply({"a": net.code_processor(CODE, "timed", concurrency=2, rate="20/s")})
        assert len(net.pids("a")) == 2
        sent = time.time()
        net.values(net.send("a.timed", list(range(64))))
        times = sorted(map(float, net.executions()))
        assert len(times) == 64
        # Each worker may begin two calls at once after a rest.
        assert times[-1] - sent >= (64 - 4) / 20


@pytest.mark.parametrize("cluster", ["embedded"], indirect=True)
def test_class_is_instantiated_once_per_executor(cluster: Cluster) -> None:
    with stage(cluster, "made") as net:
        a = {
            **net.code_processor(CODE, "use", concurrency=4),
            "source": {"code": CODE, "module": "work:Tool"},
        }
        net.apply({"a": a})
        pids = net.until_executors("a", 4)
        net.values(net.send("a.use", list(range(60))))
        found = runs(net)
        assert {word: n for word, n in found.items() if word.startswith("made")} == {
            f"made-{pid}": 1 for pid in pids
        }
        assert sum(n for word, n in found.items() if word.startswith("used")) == 60


def test_held_messages_run_once_when_released(cluster: Cluster) -> None:
    """At the old rate the calls would take hours, which is more than the test waits."""
    with stage(cluster, "held") as net:
        gate, plugs = {"type": "gate", "sockets": {"in": {}}}, ["g.in -> a.step"]

        def limit(rate: str) -> None:
            net.apply({"a": net.code_processor(CODE, "step", rate=rate), "g": gate}, plugs)

        limit("1/h")
        net.values(net.send("a.step", [0]))
        held = net.send("a.step", [1, 2])
        assert runs(net) == Counter("0")
        limit("1000/s")
        net.values(held)
        net.command("gate", "close", "g")
        net.command("pause", "a", "--wait")
        held = [*net.send("g.in", [3]), *net.send("a.step", [4])]
        net.command("gate", "open", "g")
        net.command("resume", "a")
        net.values(held)
        net.command("agent", "drain", "a1", "a2")
        file = net.write(
            {
                "a": net.code_processor(CODE, "step"),
                "b": net.code_processor(CODE, "step"),
                "g": gate,
            },
            plugs,
        )
        cluster.flowctl("apply", str(file), "-y")
        held = net.send("b.step", [5])
        assert net.pids("b") == {}
        net.command("agent", "resume", "a1", "a2")
        net.values(held)
        wait_until_drained(net, "a.step")
        assert runs(net) == Counter(map(str, range(6)))


@pytest.mark.parametrize("cluster", ["servers"], indirect=True)
def test_outputs_blocked_by_a_broker_alarm_run_once(
    cluster: Cluster, rabbit_server: RabbitServer
) -> None:
    with stage(cluster, "alarm") as net:
        net.apply(
            {"a": net.code_processor(CODE, "gated"), "b": net.code_processor(CODE, "step")},
            ["a.gated -> b.step"],
        )
        ids = net.send("a.gated", [1])
        net.await_executions(1)
        rabbit_server.limit_memory("10MB")
        try:
            until(net.control.broker.block_reason, "the broker takes no messages")
            net.open_gate()
            net.values(ids)
            assert net.executions() == ["1"]
        finally:
            rabbit_server.limit_memory("1GB")
        net.wait_for_finished("b.step", 1)
        wait_until_drained(net, "b.step")
        assert runs(net) == Counter({"1": 2})


def test_a_run_is_not_done_while_one_of_its_calls_is_queued(cluster: Cluster) -> None:
    with stage(cluster, "unstarted") as net:
        one, twice = (
            net.code_processor(STEPS, "step"),
            {"type": "pipeline", "steps": ["a.step"] * 2},
        )
        net.apply({"a": one, "twice": twice, "b": one}, ["twice.start -> b.step"])
        wait = ["-n", net.name, "wait", "run", "--for", "done", "--timeout"]
        net.command("stop", "b", "--wait")
        (run,) = net.send("twice.start", [1])
        net.wait_for_finished("twice.complete", 1)
        early = cluster.invoke(*wait, "5s", run)
        assert (early.returncode, "1 call not started" in early.stderr) == (124, True)
        net.command("start", "b")
        cluster.flowctl(*wait, "120s", run)
        assert [call.status for call in net.calls("b.step")] == [CallStatus.FINISHED]
