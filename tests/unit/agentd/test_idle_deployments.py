"""A deployment that nobody calls has no worker, and one again with the first message."""

from typing import Any

from msgspec.structs import replace

from agentd.execution.fork_requests import SpareKind
from agentd.machine.idle_deployments import WAKING, fingerprint, spare_kind
from agentd.machine.inputs import IdleRecovered, Key, MessageArrived
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import Desired, WorkerStatus
from tests.support.agent_transcript import SITE, Playbook, make_assignment
from tests.support.flows import plug, socket

PARSE = "parse.deploy1"
KEY = Key("shop", PARSE)
WORKER = "h1.shop.parse.worker.1"
START = [f"record {PARSE} in use", f"start {WORKER} v1.0"]


def rarely_called(*, plugs: tuple[Any, ...] = (), **fields: Any) -> Assignment:
    """Return an assignment whose worker may end."""
    found = make_assignment(**{"idle_after": 60.0, **fields})
    return replace(found, sockets=(socket("parse.rows"),), inbound=plugs)


def idle(play: Playbook, desired: Assignment) -> list[str]:
    """Bring a deployment to where its worker ends because it has no calls."""
    play.runs(desired)
    return play.exits(PARSE, 0, was_idle=True)


def test_an_idle_deployment_is_watched_and_starts_with_the_first_message() -> None:
    play = Playbook()
    desired = rarely_called(plugs=(plug("load.all", "parse.rows"), plug("load.all", "other.rows")))
    assert idle(play, desired) == [
        f"record {PARSE} idle",
        "watch shop.load.all-parse.rows shop.parse.rows",
        f"report {PARSE} running",
    ]
    assert play.reasons[PARSE] == "idle, starts with the first message"
    assert play.machine.sentence == "1 deployment idle"
    assert play.waits(60) == []
    assert play.lists(desired) == []
    assert play.receives(MessageArrived(KEY)) == START
    play.spawns(PARSE)
    assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]
    assert play.reasons[PARSE] == ""
    assert play.exits(PARSE, 0, was_idle=True)[0] == f"record {PARSE} idle"
    assert play.machine.restarts == 0


def test_a_start_for_a_message_is_reported_only_if_it_takes_long() -> None:
    play = Playbook()
    idle(play, rarely_called())
    reports = len(play.seen)
    assert play.receives(MessageArrived(KEY)) == START
    assert play.spawns(PARSE) == []
    assert len(play.seen) == reports
    assert play.ticks(WAKING) == [f"report {PARSE} starting"]
    assert play.seen[-1].beat.status is WorkerStatus.STARTING


def test_spare_worker_is_kept_while_a_message_could_start_one() -> None:
    def interpreters_for(assignment: Assignment) -> list[SpareKind | None]:
        play = Playbook()
        idle(play, assignment)
        before = spare_kind(play.machine.deployments.values())
        play.receives(MessageArrived(KEY))
        return [before, spare_kind(play.machine.deployments.values())]

    assert interpreters_for(rarely_called()) == [SpareKind(SITE.python), None]
    assert interpreters_for(rarely_called(env={"A": "b"})) == [SpareKind(), None]


def test_an_idle_deployment_counts_with_its_concurrency_and_has_no_process() -> None:
    play = Playbook()
    idle(play, rarely_called(concurrency=3))
    beat = play.seen[-1].beat
    assert (beat.status, beat.executors, beat.pid) == (WorkerStatus.RUNNING, 3, 0)
    assert (beat.generation, beat.requested_restarts) == (1, 0)
    play.lists(rarely_called(concurrency=5))
    play.waits(3)
    assert play.seen[-1].beat.executors == 5
    reports = len(play.seen)
    play.waits(300)
    assert len(play.seen) == reports, "a thousand of them must not write every few seconds"


def test_no_message_starts_a_paused_deployment_or_a_closed_gate() -> None:
    play = Playbook()
    desired = rarely_called()
    idle(play, desired)
    paused = rarely_called(requested=Desired.PAUSED)
    assert play.lists(paused) == ["watch nothing", f"report {PARSE} paused"]
    play.waits(3)
    assert play.seen[-1].beat.status is WorkerStatus.PAUSED
    assert play.lists(desired) == ["watch shop.parse.rows", f"report {PARSE} running"]
    closed = replace(desired, processor=replace(desired.processor, closed=True))
    assert play.lists(closed) == ["watch nothing"]


def test_a_change_starts_the_worker_so_that_its_errors_are_seen() -> None:
    changes = {
        "its code": rarely_called(generation=2),
        "a restart": rarely_called(restarts=1),
        "a plug": rarely_called(plugs=(plug("load.all", "parse.rows"),)),
        "no end any more": rarely_called(idle_after=0.0),
    }
    for change, expected in changes.items():
        play = Playbook()
        idle(play, rarely_called())
        words = play.lists(expected)
        assert words[:2] == [f"record {PARSE} in use", "watch nothing"], change
        assert words[2].startswith((f"start {WORKER}", f"build {PARSE}")), change


def test_a_change_while_the_worker_ended_starts_the_next_one() -> None:
    play = Playbook()
    play.runs(rarely_called())
    play.lists(rarely_called(generation=2))
    assert f"record {PARSE} idle" not in play.exits(PARSE, 0, was_idle=True)
    assert play.builds(PARSE) == [f"start {WORKER} v2.0", f"report {PARSE} starting"]


def test_stopping_and_starting_an_idle_deployment_starts_its_worker() -> None:
    play = Playbook()
    idle(play, rarely_called())
    assert play.lists(rarely_called(requested=Desired.STOPPED)) == [
        f"record {PARSE} in use",
        "watch nothing",
        f"forget {WORKER}",
        f"report {PARSE} stopped",
    ]
    assert play.lists(rarely_called())[0] == f"start {WORKER} v1.0"


def test_a_deleted_idle_deployment_leaves_nothing() -> None:
    play = Playbook()
    idle(play, rarely_called())
    assert play.lists() == [f"record {PARSE} in use", "watch nothing", f"forget {WORKER}"]
    assert play.machine.deployments == {}


def test_a_restarted_agent_starts_no_idle_deployment() -> None:
    play, desired = Playbook(), rarely_called()
    assert play.receives(IdleRecovered(KEY, WORKER, fingerprint(desired))) == []
    assert play.waits(3) == []
    assert play.lists(desired) == [
        "watch shop.parse.rows",
        f"build {PARSE} v1.0",
        f"report {PARSE} running",
    ]
    assert play.builds(PARSE) == []
    assert play.receives(MessageArrived(KEY)) == START


def test_a_message_that_arrives_during_the_build_starts_the_worker_after_it() -> None:
    play, desired = Playbook(), rarely_called()
    play.receives(IdleRecovered(KEY, WORKER, fingerprint(desired)))
    play.lists(desired)
    assert play.receives(MessageArrived(KEY)) == [
        f"record {PARSE} in use",
        f"report {PARSE} building",
    ]
    assert play.builds(PARSE) == [f"start {WORKER} v1.0"]


def test_a_change_during_the_absence_of_the_agent_starts_the_worker() -> None:
    play = Playbook()
    play.receives(IdleRecovered(KEY, WORKER, fingerprint(rarely_called())))
    play.lists(rarely_called(generation=2))
    assert play.builds(PARSE) == [f"start {WORKER} v2.0", f"report {PARSE} starting"]


def test_an_agent_that_stops_its_workers_ends_with_idle_deployments() -> None:
    play = Playbook()
    idle(play, rarely_called())
    words = play.stops()
    assert "leave, all stopped" in words
    assert f"record {PARSE} in use" not in words, "the next agent starts no worker for it"


def test_passing_time_causes_no_work_for_an_idle_deployment(monkeypatch) -> None:
    play = Playbook()
    idle(play, rarely_called())
    decided: list[object] = []
    monkeypatch.setattr(
        "agentd.machine.machine.decide", lambda state, *_, **__: decided.append(state) or []
    )
    play.waits(60)
    assert decided == []
    assert play.machine.sentence == "1 deployment idle"
