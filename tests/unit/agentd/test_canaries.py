"""The agent builds a canary beside a running worker, and the worker divides the runs."""

from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from agentd.machine.inputs import CanaryBuild, Key
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.canary_line import CanaryLine, is_canary_run
from flowctl.base.clock import SystemClock
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.rollouts import CanarySide
from flowctl.model.ids import RunId, new_id
from flowctl.model.states import WorkerStatus
from tests.support.agent_transcript import SITE, Playbook, make_assignment
from tests.support.flows import NOW, item, route

PARSE = "parse.deploy1"
KEY = Key("shop", PARSE)


def side(rollout: str = "r1", since: datetime | None = NOW, share: float = 10) -> CanarySide:
    processor = replace(make_assignment(generation=2).processor, network_version=8)
    return CanarySide(rollout=rollout, share=share, serving_at=since, processor=processor)


def in_rollout(rollout: str) -> Assignment:
    return replace(make_assignment(), canary=side(rollout))


def running_agent(canary: str | None = "") -> Playbook:
    play = Playbook()
    play.runs(make_assignment())
    play.writes(PARSE, WorkerStatus.RUNNING, generation=1, executor_generation=1, canary=canary)
    return play


def test_each_worker_gets_the_canary_once_and_stays_when_it_is_withdrawn() -> None:
    play = running_agent()
    assert play.lists(in_rollout("r1")) == ["build canary r1"]
    assert play.lists(in_rollout("r2")) == ["build canary r2"]
    assert play.receives(CanaryBuild(KEY, "r1", SITE)) == []
    assert play.receives(CanaryBuild(KEY, "r2", replace(SITE, key="new"))) == ["offer canary r2"]
    assert play.lives(5) == []
    assert "new" in play.machine.environment_keys()
    play.exits(PARSE, -9)
    play.waits(1)
    assert "offer canary r2" in play.spawns(PARSE)
    play.writes(PARSE, WorkerStatus.RUNNING, canary="r2", canary_error="ImportError")
    assert (play.seen[-1].beat.canary, play.seen[-1].beat.canary_error) == ("r2", "ImportError")
    assert play.lists(make_assignment()) == []


def test_the_canary_gets_its_share_of_the_runs_that_begin_after_the_division() -> None:
    before = datetime.now(UTC)
    runs = [new_id() for _ in range(5000)]
    later = datetime.now(UTC) + timedelta(seconds=1)

    def chosen(canary: CanarySide) -> set[str]:
        return {run for run in runs if is_canary_run(run, canary)}

    first, second = (chosen(side(name, before - timedelta(seconds=1))) for name in ("r1", "r2"))
    assert 350 < len(first) < 650
    assert len(first & second) < 150, "each rollout chooses other runs"
    assert chosen(side(since=later)) == chosen(side(since=None)) == set()


class Executors:
    """Starts so many calls."""

    def __init__(self, room: int) -> None:
        self.room, self.started = room, list[ActiveCall]()

    def has_loaded(self) -> bool:
        return True

    def has_room(self) -> bool:
        return len(self.started) < self.room

    def take(self, call: ActiveCall) -> bool:
        if is_taken := self.has_room():
            self.started.append(call)
        return is_taken


def test_calls_of_a_busy_canary_keep_their_order_and_let_others_pass() -> None:
    stable, canary = Executors(1000), Executors(1)
    admission, line = Admission(stable, SystemClock()), CanaryLine(side(share=30), canary)
    admission.assign(make_assignment())
    admission.set_canary(line)
    calls = [item(route(), CallState.RECEIVED, call_id=f"c{n}") for n in range(40)]
    for call in calls:
        call.message = replace(call.message, run_id=RunId(call.message.id))
    mine, others = ([c for c in calls if line.gets(c) is wish] for wish in (True, False))
    admission.admit(calls, 0.0)
    assert (stable.started, canary.started, list(line.waiting)) == (others, mine[:1], mine[1:])
    assert {call.version for call in mine} == {8}
    assert admission.withdraw(keeps_canary=True) == []
    assert line.is_overdue(3600.0)
    admission.set_canary(None)
    admission.admit((), 0.0)
    assert stable.started == others + mine[1:]


def test_a_retry_by_a_user_waits_for_the_canary_even_before_it_gets_runs() -> None:
    stable, canary = Executors(0), Executors(10)
    admission = Admission(stable, SystemClock())
    admission.assign(make_assignment())
    early, plain, late = (item(route(), CallState.RECEIVED, call_id=f"c{n}") for n in range(3))
    for call in (early, late):
        call.message = replace(call.message, retried=True)

    admission.admit([early, plain], 0)
    admission.set_canary(CanaryLine(side(since=None), canary))
    stable.room = 10
    admission.admit([late], 0)
    assert (stable.started, canary.started) == ([plain], [early, late])


def test_what_follows_from_a_retry_goes_only_to_the_canary_of_that_time() -> None:
    canary = side(since=None)
    canary = replace(canary, processor=replace(canary.processor, network_version=7))
    line = CanaryLine(canary, Executors(1))
    calls = [item(route(), CallState.RECEIVED) for _ in range(3)]
    for call, version in zip(calls, (7, 5, 0), strict=True):
        retry = replace(call.message, retried=True, for_canary=version)
        call.message = retry.child(retry.id, retry)

    assert [line.gets(call) for call in calls] == [True, False, False]


def test_a_start_is_stored_when_the_side_of_its_call_has_room() -> None:
    stable = Executors(room=1)
    canary = Executors(room=0)
    admission = Admission(stable, SystemClock())
    admission.assign(make_assignment())
    admission.set_canary(CanaryLine(side(share=100), canary))
    call = item(route(), CallState.RECEIVED)
    call.suspect = True
    assert admission.admit([call], 0.0).starts == []
    canary.room = 1
    stable.room = 0
    assert admission.admit((), 0.0).starts == [call]
