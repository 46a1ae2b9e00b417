"""Daemons, workers and executors are killed or told what to do while work goes on; nothing is lost."""

import itertools
import os
import signal
from collections import Counter
from datetime import datetime

import psutil
import pytest

from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.services.calls import schedules
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, has_ended, until
from tests.support.cluster_fixtures import start_cluster

TICKS = """
def tick(_payload, context=None):
    note(context.call_id)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(
        request,
        slots=16,
        schedulers=2,
        env={
            "FLOWCTL_CLAIM_AFTER": "1",
            "FLOWCTL_CLAIM_LEASE": "10",
            "FLOWCTL_LEASE_TTL": "4",
            "FLOWCTL_LEASE_RENEW": "1",
        },
    )


def kill(pid: int) -> None:
    """End a process the hard way and wait until it is gone."""
    process = psutil.Process(pid)
    os.kill(pid, signal.SIGKILL)
    until(lambda: has_ended(process), "it dies")


def test_worker_killed_during_a_call_produces_one_result(cluster: Cluster) -> None:
    with stage(cluster, "wkill") as net:
        net.apply({"a": net.code_processor(STEPS, "gated")})
        ids = net.send("a.gated", [7])
        net.await_executions(1)
        kill(net.pid("a"))
        net.await_executions(2)
        net.open_gate()
        assert net.values(ids) == [7]
        assert len(net.calls("a.gated")) == 1
        until(lambda: net.ready("a.gated") == 0, "the queue is empty")
        assert net.executions() == ["7", "7"]


def test_an_executor_killed_in_a_call_makes_a_second_attempt(cluster: Cluster) -> None:
    with stage(cluster, "xkill") as net:
        net.apply({"a": net.code_processor(STEPS, "gated")})
        worker = net.pid("a")
        ids = net.send("a.gated", [7])
        net.await_executions(1)
        (executor,) = net.until_executors("a", 1)
        kill(executor)
        net.await_executions(2)
        net.open_gate()
        (call,) = net.wait_for_end(ids).values()
        assert (call.status, call.attempt) == (CallStatus.FINISHED, 2)
        assert net.pid("a") == worker


def test_killed_agentd_adopts_its_workers_after_restart(cluster: Cluster) -> None:
    with stage(cluster, "akill") as net:
        net.apply({"a": net.code_processor(STEPS, "gated"), "b": net.code_processor(STEPS, "step")})
        before = net.pids("a") | net.pids("b")
        ids = net.send("a.gated", [1])
        net.await_executions(1)
        agent = cluster.daemons["a1"].process.pid
        cluster.daemons["a1"].kill()
        assert net.values(net.send("b.step", [2, 3])) == [2, 3]
        until(lambda: _agent_pid(net) not in (agent, 0), "the agent is back")
        net.command("scale", "a=3", "--wait", "--timeout", "120s")
        assert net.pids("a") | net.pids("b") == before
        net.open_gate()
        assert net.values(ids) == [1]
        assert net.executions().count("1") == 1


def _agent_pid(net: Stage) -> int:
    return net.control.store.fleet.agents()[0].pid


def test_killed_leader_is_replaced(cluster: Cluster) -> None:
    with stage(cluster, "skill") as net:
        net.apply({"a": net.code_processor(STEPS, "step")})
        scheduling = net.control.store.scheduling
        lease = until(scheduling.lease, "a scheduler leads")
        leader = lease.holder.partition("#")[0]
        cluster.daemons[leader].kill()
        now = until(
            lambda: found if (found := scheduling.lease()).holder != lease.holder else None,
            "another leads",
        )
        assert now.term > lease.term
        net.command("scale", "a=2", "--wait", "--timeout", "120s")
        assert net.values(net.send("a.step", [1])) == [1]


def test_schedule_fires_each_due_time_once_across_leader_changes(cluster: Cluster) -> None:
    with stage(cluster, "ticks") as net:
        beat = net.code_processor(STEPS + TICKS, "tick")
        beat["sockets"] = {"tick": {"task": "tick", "every": "1s", "catchup": "all"}}
        net.apply({"a": beat})
        for count in (2, 5, 8):
            net.await_executions(count)
            holder = cluster.until_leader()
            cluster.daemons[holder.partition("#")[0]].kill()
            cluster.until_leader(other_than=holder)

        def due() -> list[datetime]:
            return sorted(call.sent_at for call in net.calls("a.tick"))

        def is_whole() -> bool:
            gaps = {(late - soon).total_seconds() for soon, late in itertools.pairwise(due())}
            return len(due()) >= 12 and gaps == {1.0}

        # What a killed leader had fired and not sent comes later than what its follower fires.
        until(is_whole, "each second has its call")
        net.command("stop", "a", "--wait", "--timeout", "120s")
        assert is_whole()
        assert max(Counter(net.executions()).values()) == 1


DUE = """
def tick(_payload, context):
    if context.attempt == 1:
        raise ValueError("once")
    return context.due_at.isoformat()

def after(due, context):
    return [due, context.due]
"""


def test_the_due_time_of_a_backfill_survives_retries_plugs_and_replays(cluster: Cluster) -> None:
    with stage(cluster, "dues") as net:
        processor = net.code_processor(DUE, "after", retry={"max": 1, "backoff": "10ms"})
        times = {"cron": "@daily", "timezone": "Asia/Tokyo", "overlap": "skip", "paused": True}
        processor["sockets"]["tick"] = times
        net.apply({"a": processor}, ["a.tick -> a.after"])
        net.command("schedule", "backfill", "a.tick", "--from", "2025-01-01", "--to", "2025-01-02")
        first, second = net.wait_for_finished("a.after", 2)
        days = [f"2025-01-0{day}T00:00:00+09:00" for day in (1, 2)]
        assert net.values([first.id, second.id]) == [[day, day] for day in days]
        net.command("replay", first.id)
        assert net.value(net.wait_for_finished("a.after", 3)[-1].id) == [days[0], days[0]]


def test_a_pause_cancels_queued_runs_but_not_the_running_one(cluster: Cluster) -> None:
    with stage(cluster, "pile") as net:
        processor = net.code_processor(STEPS)
        processor["sockets"] = {"gated": {"every": "200ms", "payload": 1}}
        net.apply({"a": processor})
        until(lambda: net.executions() and net.ready("a.gated") >= 3, "runs pile up")
        net.command("schedule", "pause", "a.gated")
        fired = schedules.fire(net.control, f"{net.name}/a.gated")
        net.command("cancel", "0" * 32)  # returns when the workers have read all earlier changes
        net.open_gate()
        net.wait_for_end([fired])
        (socket,) = net.control.store.flows.sockets(net.name)
        finished = net.calls("a.gated", CallStatus.FINISHED)
        # A time may become due between the start of the pause and its commit.
        assert len([call for call in finished if call.sent_at < socket.timed_at]) == 1
        assert len(net.calls("a.gated", CallStatus.CANCELLED)) >= 3
        assert len(net.executions()) == len(finished)


def test_stop_start_pause_resume_restart_lose_nothing(cluster: Cluster) -> None:
    with stage(cluster, "steer") as net:
        net.apply({"a": net.code_processor(STEPS, "step"), "b": net.code_processor(STEPS, "step")})
        other = net.pids("b")
        first = net.pid("a")
        sent = []

        net.command("pause", "a", "--wait", "--timeout", "120s")
        sent += net.send("a.step", list(range(30)))
        assert (net.ready("a.step"), net.pid("a")) == (30, first)
        net.command("resume", "a", "--wait", "--timeout", "120s")
        assert net.values(sent) == list(range(30))
        assert net.pid("a") == first

        net.command("stop", "a", "--wait", "--timeout", "120s")
        until(lambda: not net.pids("a"), "its worker is gone")
        waiting = net.send("a.step", list(range(30, 60)))
        assert net.ready("a.step") == 30
        net.command("start", "a", "--wait", "--timeout", "120s")
        assert net.values(waiting) == list(range(30, 60))

        second = net.pid("a")
        sent += waiting + net.send("a.step", list(range(60, 90)))
        net.command("restart", "a", "--wait", "--timeout", "120s")
        assert net.pid("a") not in (first, second)
        assert net.values(sent) == list(range(90))
        assert Counter(net.executions()) == Counter(map(str, range(90)))
        assert net.pids("b") == other


def test_scaling_with_queued_messages_disrupts_no_calls(cluster: Cluster) -> None:
    with stage(cluster, "scaled") as net:
        net.apply({"a": net.code_processor(STEPS, "step"), "b": net.code_processor(STEPS, "step")})
        other, worker = net.pids("b"), net.pid("a")
        sent = net.send("a.step", list(range(100)))
        net.command("scale", "a=4", "--wait", "--timeout", "120s")
        net.until_executors("a", 4)
        assert net.pid("a") == worker
        sent += net.send("a.step", list(range(100, 200)))
        net.command("scale", "a=0", "--wait", "--timeout", "120s")
        net.until_processor("a", lambda a: a.status is ProcessorStatus.READY, "is at rest")
        until(lambda: not net.pids("a"), "its worker is gone")
        sent += net.send("a.step", list(range(200, 300)))
        net.command("scale", "a=2", "--wait", "--timeout", "120s")
        assert net.values(sent) == list(range(300))
        net.until_executors("a", 2)
        assert Counter(net.executions()) == Counter(map(str, range(300)))
        assert net.pids("b") == other


def test_long_call_is_claimed_and_redelivered_when_its_worker_dies(cluster: Cluster) -> None:
    with stage(cluster, "claims") as net:
        net.apply({"a": net.code_processor(STEPS, "gated")})
        ids = net.send("a.gated", [5])
        net.await_executions(1)
        queue = "claims.a.gated"
        until(
            lambda: net.control.broker.depth([queue])[queue].unacked == 0,
            "the call is taken out of its queue",
        )
        (call,) = net.calls("a.gated", CallStatus.RUNNING)
        assert call.id == ids[0]
        kill(net.pid("a"))
        net.await_executions(2)
        net.open_gate()
        assert net.values(ids) == [5]
        assert len(net.executions()) == 2


def test_messages_prefetched_behind_a_stuck_call_go_to_other_workers(cluster: Cluster) -> None:
    with stage(cluster, "stuck") as net:
        net.apply({"a": net.code_processor(STEPS, "gated", "step")})
        ids = net.send("a.gated", [-1])
        net.await_executions(1)
        quick = net.send("a.step", list(range(50, 80)))
        until(lambda: net.ready("a.step") == 30, "the worker keeps nothing for later")
        net.command("scale", "a=2", "--wait", "--timeout", "120s")
        assert net.values(quick) == list(range(50, 80))
        net.open_gate()
        assert net.values(ids) == [-1]


def test_a_running_call_can_be_cancelled(cluster: Cluster) -> None:
    with stage(cluster, "cancels") as net:
        many = "\ndef many(n):\n    yield from range(n)\n"
        net.apply(
            {"a": net.code_processor(STEPS + many, "many", "gated", "step")}, ["a.many -> a.gated"]
        )
        ids = net.send("a.gated", [1])
        until(lambda: net.calls("a.gated", CallStatus.RUNNING), "the call is seen to run")
        net.await_executions(1)
        net.command("cancel", ids[0])
        (call,) = net.wait_for_end(ids).values()
        assert call.status is CallStatus.CANCELLED
        assert call.failure is not None
        assert call.failure.type == "cancelled"
        assert net.ready("a.gated.dead") == 0, "nobody wants it back"
        assert net.values(net.send("a.step", [2])) == [2]
        refused = cluster.invoke("cancel", ids[0])
        assert refused.returncode != 0
        assert "there is nothing to cancel" in refused.stderr

        (run,) = net.send("a.many", [5])
        net.await_executions(3)
        result = cluster.invoke("cancel", "--run", run)
        assert f"run {run} cancelled" in result.stderr
        until(lambda: len(net.calls("a.gated", CallStatus.CANCELLED)) == 6, "all of it is dropped")
        assert net.values(net.send("a.step", [3])) == [3]
        assert len(net.executions()) == 4, "of five only one had begun"
