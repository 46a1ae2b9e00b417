"""Transcripts of the machine: what it hears, and what it does."""

import pytest
from msgspec.structs import replace

from agentd.machine.daemon_actions import UpdateProject
from agentd.machine.inputs import Built, Key, Tick, Version
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from tests.support.agent_transcript import SITE, Playbook, make_assignment

PARSE = "parse.deploy1"
WORKER = "h1.shop.parse.worker.1"


def test_a_deployment_comes_up() -> None:
    play = Playbook()
    assert play.ticks() == []
    assert play.lists(make_assignment()) == [f"build {PARSE} v1.0", f"report {PARSE} building"]
    assert play.builds(PARSE) == [f"start {WORKER} v1.0", f"report {PARSE} starting"]
    assert play.spawns(PARSE) == []
    assert play.writes(PARSE, WorkerStatus.STARTING, executors=0) == []
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=1) == [f"report {PARSE} updating"]
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=2) == [f"report {PARSE} running"]
    assert play.lists(make_assignment()) == []
    assert play.machine.sentence == "1 worker running, concurrency 2"


def test_executor_crash_does_not_change_the_deployment() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=1) == []
    assert play.writes(PARSE, WorkerStatus.STARTING, executors=0) == []
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=2) == []


def test_two_deployments_of_a_processor_have_a_worker_each() -> None:
    play = Playbook()
    play.runs(make_assignment(number=1), make_assignment(number=2, concurrency=3))
    assert {state.worker.name for state in play.machine.deployments.values() if state.worker} == {
        "h1.shop.parse.worker.1",
        "h1.shop.parse.worker.2",
    }
    assert play.machine.sentence == "2 workers running, concurrency 5"


def test_scaling_up_restarts_nothing() -> None:
    play = Playbook()
    play.runs(make_assignment(concurrency=2))
    assert play.lists(make_assignment(concurrency=4)) == [f"report {PARSE} updating"]
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=4) == [f"report {PARSE} running"]


def test_pause_and_resume_restart_nothing() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.lists(make_assignment(requested=Desired.PAUSED)) == []
    assert play.writes(PARSE, WorkerStatus.PAUSED) == [f"report {PARSE} paused"]
    assert play.lists(make_assignment()) == []
    assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]


def test_a_new_generation_is_built_before_the_old_worker_ends() -> None:
    play = Playbook()
    play.runs(make_assignment())
    new = make_assignment(generation=2)
    assert play.lists(new) == [f"build {PARSE} v2.0", f"report {PARSE} updating"]
    assert play.lives(60) == []
    assert play.builds(PARSE) == [f"drain {PARSE}", f"report {PARSE} updating"]
    assert play.lists(new) == []
    assert play.exits(PARSE, 0) == [f"start {WORKER} v2.0", f"report {PARSE} starting"]
    play.spawns(PARSE)
    assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]
    assert play.machine.restarts == 0


def test_worker_of_a_project_is_offered_each_version_while_it_can_change() -> None:
    play, source = Playbook(), Source(kind=SourceKind.PROJECT, project="/shop", snapshot="a" * 64)
    edited = replace(SITE, paths=("/edited",), commit="edited")

    def version(generation: int) -> Assignment:
        found = make_assignment(generation=generation)
        spec = replace(found.processor.spec, source=source)
        return replace(found, processor=replace(found.processor, spec=spec))

    play.runs(version(1))
    play.writes(PARSE, WorkerStatus.RUNNING, project_generation=1, built_generation=1)
    for generation in (2, 3):  # the second has the same files, which the worker has not taken yet
        play.lists(version(generation))
        offer = play.machine.handle(
            Built(Key("shop", PARSE), Version(generation, 0), edited), play.now
        )
        assert offer[0] == UpdateProject(Key("shop", PARSE), Version(generation, 0), edited)
        play.lives(5)
        assert play.machine.deployments[Key("shop", PARSE)].outdated
    play.writes(PARSE, WorkerStatus.RUNNING, project_generation=3, built_generation=3)
    assert (play.statuses[PARSE], play.seen[-1].beat.commit) == (DeploymentStatus.RUNNING, "edited")
    play.writes(PARSE, WorkerStatus.RUNNING, project_generation=3, built_generation=-1)
    play.lists(version(4))
    assert play.builds(PARSE, replace(edited, python="/other"))[0] == f"drain {PARSE}"


@pytest.mark.parametrize("snapshot", ["", "a" * 64], ids=["other source", "project"])
def test_worker_stays_if_its_packages_change_but_not_for_a_container(snapshot: str) -> None:
    play, key = Playbook(), Key("shop", PARSE)
    other = replace(SITE, python="/other")

    def version(generation: int) -> Assignment:
        found = make_assignment(generation=generation)
        spec = found.processor.spec
        spec = replace(spec, source=replace(spec.source, snapshot=snapshot))
        return replace(found, processor=replace(found.processor, spec=spec))

    def confirm(generation: int) -> None:
        project = generation if snapshot else -1
        play.writes(
            PARSE, WorkerStatus.RUNNING, project_generation=project, built_generation=generation
        )

    play.runs(version(1))
    confirm(1)
    play.lists(version(2))
    offer = play.machine.handle(Built(key, Version(2, 0), other), play.now)
    assert offer[0] == UpdateProject(key, Version(2, 0), other)
    assert play.machine.deployments[key].outdated
    confirm(2)
    assert not play.machine.deployments[key].outdated
    play.lists(version(3))
    assert play.builds(PARSE, replace(other, image="sha256:1"))[0] == f"drain {PARSE}"


def test_a_change_during_a_build_is_built_after_it() -> None:
    play = Playbook()
    play.lists(make_assignment())
    assert play.lists(make_assignment(generation=2)) == []
    assert play.builds(PARSE) == [f"build {PARSE} v2.0"]
    assert play.builds(PARSE) == [f"start {WORKER} v2.0", f"report {PARSE} starting"]


def test_failed_build_of_a_removed_deployment_is_not_reported() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.lists(make_assignment(generation=2))
    assert play.breaks(PARSE) == [f"build {PARSE} v2.0"]


def test_a_restart_on_request_builds_again() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.lists(make_assignment(restarts=1)) == [
        f"build {PARSE} v1.1",
        f"report {PARSE} updating",
    ]


def test_a_superseded_worker_serves_until_the_build_has_ended_and_is_replaced_once() -> None:
    play = Playbook()
    play.runs(make_assignment())
    worker = play.machine.deployments[Key("shop", PARSE)].worker
    assert worker is not None
    request = replace(make_assignment(), superseded=worker.pid)
    assert play.lists(request) == [f"build {PARSE} v1.0", f"report {PARSE} updating"]
    assert play.breaks(PARSE) == [f"report {PARSE} error"]
    assert play.lives(1) == [f"build {PARSE} v1.0"]
    assert f"drain {PARSE}" in play.builds(PARSE)
    assert f"start {WORKER} v1.0" in play.exits(PARSE, 0)
    play.spawns(PARSE)
    assert play.lists(request) == []
    assert play.machine.restarts == 0


def test_a_failed_build_leaves_the_old_worker_alone() -> None:
    play = Playbook()
    play.runs(make_assignment())
    play.lists(make_assignment(generation=2))
    assert play.breaks(PARSE) == [f"report {PARSE} error"]
    assert play.reasons[PARSE] == "the previous version keeps running\nbuild: no network"
    assert play.lives(1) == [f"build {PARSE} v2.0"]
    assert play.builds(PARSE) == [f"drain {PARSE}", f"report {PARSE} updating"]


def test_failed_build_is_retried_in_proportion_to_the_outage() -> None:
    play = Playbook()
    play.lists(make_assignment())
    assert play.breaks(PARSE) == [f"report {PARSE} error"]
    pauses = []
    for _ in range(40):
        began = play.now
        while f"build {PARSE} v1.0" not in play.ticks(0.5):
            pass
        pauses.append(play.now - began)
        assert play.breaks(PARSE) == []
    assert pauses[:4] == [0.5] * 4
    assert all(pause <= sum(pauses[:number]) / 5 + 0.5 for number, pause in enumerate(pauses))
    assert pauses[-1] == 30.0


def test_a_new_generation_is_tried_at_once_after_failures() -> None:
    play = Playbook()
    play.lists(make_assignment())
    for _ in range(8):
        play.breaks(PARSE)
        play.waits(300)
    play.breaks(PARSE)
    assert play.lists(make_assignment(generation=2))[0] == f"build {PARSE} v2.0"


def test_killed_worker_restarts_with_the_existing_build() -> None:
    play = Playbook(jitter=0.0)
    play.runs(make_assignment())
    assert play.exits(PARSE, -9) == [f"start {WORKER} v1.0", f"report {PARSE} starting"]
    assert play.reasons[PARSE].startswith("worker ended by SIGKILL, usually because the host")
    play.spawns(PARSE)
    assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]
    assert play.machine.restarts == 1
    assert play.seen[-1].beat.restarts == 1


def test_manually_killed_worker_is_replaced_at_once_without_a_crash_loop() -> None:
    play = Playbook()
    play.runs(make_assignment())
    for times in range(1, 8):
        worker = play.machine.deployments[Key("shop", PARSE)].worker
        assert worker is not None
        desired = make_assignment(doomed=worker.pid)
        assert play.lists(desired) == [f"kill {PARSE}"]
        assert play.lists(desired) == []  # once is enough
        assert play.exits(PARSE, -9)[0] == f"start {WORKER} v1.0"
        assert play.reasons[PARSE] == "worker was killed by a user"
        play.spawns(PARSE)
        assert play.lists(desired) == []  # the next one is another process
        assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]
        assert play.machine.restarts == times


def _crash(play: Playbook, times: int) -> None:
    for _ in range(times):
        while (
            play.machine.deployments and play.machine.deployments[Key("shop", PARSE)].worker is None
        ):
            play.ticks(0.5)
        play.spawns(PARSE)
        play.exits(PARSE, 1, "boom")


def test_five_exits_in_five_minutes_are_a_crash_loop() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.builds(PARSE)
    _crash(play, 4)
    assert play.statuses[PARSE] is DeploymentStatus.STARTING
    _crash(play, 1)
    assert play.statuses[PARSE] is DeploymentStatus.ERROR
    reason = "crash loop: 5 exits in 5 minutes; worker exited with code 1\nboom"
    assert play.reasons[PARSE] == reason
    assert play.waits(1) == [f"start {WORKER} v1.0"]
    play.spawns(PARSE)
    assert play.writes(PARSE, WorkerStatus.RUNNING) == [f"report {PARSE} running"]
    play.lives(60)
    assert play.exits(PARSE, 1, "boom") == [f"report {PARSE} error"]
    assert play.waits(1) == [f"start {WORKER} v1.0"]


@pytest.mark.parametrize("exits", [5, 20, 100])
def test_a_crash_loop_ends_in_proportion_to_its_length(exits: int) -> None:
    play = Playbook()
    play.lists(make_assignment(concurrency=10))
    play.builds(PARSE)
    began = play.now
    _crash(play, exits)

    assert f"start {WORKER} v1.0" in play.waits(min(30, (play.now - began) / 5 + 1))
    assert play.now - play.ordered[Key("shop", PARSE)].crashes[-1] <= 30
    play.spawns(PARSE)
    assert play.writes(PARSE, WorkerStatus.RUNNING, executors=10) == [f"report {PARSE} running"]

    play.lives(10)
    assert play.machine.deployments[Key("shop", PARSE)].error == ""


def test_workers_that_end_calls_between_their_crashes_are_started_at_once() -> None:
    play = Playbook()
    play.runs(make_assignment(concurrency=10))
    for _ in range(50):
        play.writes(PARSE, WorkerStatus.RUNNING, executors=10, calls=1)
        play.exits(PARSE)
        assert f"start {WORKER} v1.0" in play.ticks(0.5)
        play.spawns(PARSE)


def test_a_release_is_complete_only_when_the_previous_executors_have_ended() -> None:
    play = Playbook()
    play.runs(make_assignment(concurrency=10))
    play.writes(PARSE, WorkerStatus.RUNNING, executors=10, generation=1, executor_generation=1)
    play.lists(make_assignment(concurrency=10, generation=2))
    play.builds(PARSE)

    def reported(**fields: object) -> tuple[DeploymentStatus, int]:
        new = {"executors": 10, "generation": 2, "executor_generation": 2}
        play.writes(PARSE, WorkerStatus.RUNNING, **new, **fields)
        return play.statuses[PARSE], play.seen[-1].beat.generation

    assert reported(previous_generation=1) == (DeploymentStatus.STARTING, 1)
    failed = reported(previous_generation=1, release_error="ImportError: no x")
    assert failed == (DeploymentStatus.ERROR, 1)
    assert play.reasons[PARSE] == "the previous version keeps running: ImportError: no x"
    assert reported() == (DeploymentStatus.RUNNING, 2)


def test_a_change_ends_a_crash_loop() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.builds(PARSE)
    _crash(play, 5)
    assert play.lists(make_assignment(restarts=1)) == [
        f"build {PARSE} v1.1",
        f"report {PARSE} building",
    ]


def test_ten_healthy_minutes_reset_the_crash_count() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.builds(PARSE)
    _crash(play, 4)
    while play.machine.deployments[Key("shop", PARSE)].worker is None:
        play.ticks(0.5)
    play.spawns(PARSE)
    play.writes(PARSE, WorkerStatus.RUNNING)
    play.lives(601)
    assert play.exits(PARSE) == [f"report {PARSE} starting"]
    assert play.waits(1) == [f"start {WORKER} v1.0"]


def test_an_import_error_is_shown_and_the_worker_left_alone() -> None:
    play = Playbook()
    play.runs(make_assignment())
    words = play.writes(PARSE, WorkerStatus.FAILED, executors=0, reason="ImportError: nope")
    assert words == [f"report {PARSE} error"]
    assert play.reasons[PARSE] == "ImportError: nope"
    assert play.lives(600) == []
    assert play.machine.sentence == "failed: 1 deployment"


def test_hung_worker_is_killed_and_restarted() -> None:
    play = Playbook(jitter=0.0)
    play.runs(make_assignment())
    assert play.waits(19) == []
    assert play.waits(1) == [f"kill {PARSE}"]
    assert play.waits(60) == []
    assert play.exits(PARSE) == [f"start {WORKER} v1.0", f"report {PARSE} starting"]
    assert play.reasons[PARSE] == "worker did not update its status for 20 s"


def test_agent_pause_does_not_count_as_missed_worker_heartbeats() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.ticks(3600) == []
    assert play.lives(5) == []


def test_full_disk_does_not_count_as_missed_worker_heartbeats() -> None:
    play = Playbook()
    play.runs(make_assignment())
    for _ in range(600):
        play.now += 1.0
        assert play.receives(Tick({}, blind=True)) == []
    assert play.waits(19) == []
    assert play.waits(1) == [f"kill {PARSE}"]


def test_worker_has_a_minute_for_its_first_heartbeat() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.builds(PARSE)
    play.spawns(PARSE)
    assert play.waits(59) == []
    assert play.waits(2) == [f"kill {PARSE}"]


def test_status_file_of_another_process_is_not_a_heartbeat() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.exits(PARSE) != []
    play.ticks(1)
    play.spawns(PARSE)
    assert play.machine.deployments[Key("shop", PARSE)].worker.report is None


def test_stop_drains_and_keeps_the_deployment() -> None:
    play = Playbook()
    play.runs(make_assignment())
    stopped = make_assignment(requested=Desired.STOPPED)
    assert play.lists(stopped) == [f"drain {PARSE}", f"report {PARSE} stopping"]
    assert play.lists(stopped) == []
    assert play.exits(PARSE, 0) == [f"forget {WORKER}", f"report {PARSE} stopped"]
    assert play.waits(10) == []
    assert play.lists(make_assignment()) == [f"start {WORKER} v1.0", f"report {PARSE} starting"]


def test_a_processor_that_is_stopped_or_disabled_stops_its_deployments() -> None:
    stopped = replace(make_assignment().processor, requested_status=Desired.STOPPED)
    for changed in (replace(make_assignment(), processor=stopped), make_assignment(enabled=False)):
        play = Playbook()
        play.runs(make_assignment())
        assert play.lists(changed)[0] == f"drain {PARSE}"


def test_a_draining_worker_is_killed_only_if_it_hangs() -> None:
    play = Playbook()
    play.runs(make_assignment())
    play.lists(make_assignment(requested=Desired.STOPPED))
    assert play.lives(600) == []
    assert play.waits(21) == [f"kill {PARSE}"]
    assert play.exits(PARSE, -9) == [f"forget {WORKER}", f"report {PARSE} stopped"]
    assert play.machine.restarts == 0


def test_removed_deployment_drains_then_finishes() -> None:
    play = Playbook()
    play.runs(make_assignment())
    removed = make_assignment(requested=Desired.REMOVED)
    assert play.lists(removed) == [f"drain {PARSE}", f"report {PARSE} stopping"]
    assert play.exits(PARSE, 0) == [f"forget {WORKER}", f"finish {PARSE}"]
    assert play.lists(removed) == [f"finish {PARSE}"]
    assert play.lists() == []
    assert play.machine.deployments == {}


def test_unlisted_deployment_is_stopped() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.lists() == [f"drain {PARSE}"]
    assert play.exits(PARSE, 0) == [f"forget {WORKER}"]
    assert play.machine.deployments == {}
    assert play.machine.sentence == "no deployments"


def test_deployment_relisted_while_draining_is_restarted() -> None:
    play = Playbook()
    play.runs(make_assignment())
    play.lists()
    assert play.lists(make_assignment()) == []
    assert play.exits(PARSE, 0) == [f"start {WORKER} v1.0", f"report {PARSE} starting"]


def test_a_start_that_fails_builds_again_after_a_pause() -> None:
    play = Playbook()
    play.lists(make_assignment())
    play.builds(PARSE)
    assert play.refuses(PARSE, "no space left on device") == [f"report {PARSE} error"]
    assert play.waits(1) == [f"build {PARSE} v1.0"]
    assert play.builds(PARSE)[0] == f"start {WORKER} v1.0"


@pytest.mark.slow
def test_agent_continues_without_the_database() -> None:
    play = Playbook(jitter=0.0)
    play.runs(make_assignment())
    play.loses_state()
    assert play.lives(3600) == []
    assert (
        play.machine.sentence
        == "1 worker running, concurrency 2; state database unavailable: it does not answer"
    )
    assert play.exits(PARSE)[0] == f"start {WORKER} v1.0"
    play.spawns(PARSE)
    play.writes(PARSE, WorkerStatus.RUNNING)
    assert play.lists(make_assignment()) == []
    assert play.machine.sentence == "1 worker running, concurrency 2"


def test_a_report_that_the_database_lost_is_repeated() -> None:
    play = Playbook()
    play.runs(make_assignment())
    play.statuses[PARSE] = DeploymentStatus.LOST
    assert play.lists(make_assignment()) == [f"report {PARSE} running"]


def test_adopted_worker_keeps_running() -> None:
    play = Playbook()
    assert play.adopts(PARSE) == []
    assert play.waits(10) == []
    assert play.writes(PARSE, WorkerStatus.RUNNING) == []
    assert play.lists(make_assignment(status=DeploymentStatus.RUNNING)) == []
    assert play.exits(PARSE, None)[-1] == f"report {PARSE} starting"
    assert play.waits(1) == [f"start {WORKER} v1.0"]


def test_an_adopted_worker_of_an_old_version_is_replaced() -> None:
    play = Playbook()
    play.adopts(PARSE, Version(-1, -1), known=False)
    play.writes(PARSE, WorkerStatus.RUNNING)
    assert play.lists(make_assignment())[0] == f"build {PARSE} v1.0"
    assert play.builds(PARSE)[0] == f"drain {PARSE}"


def test_unassigned_adopted_worker_is_stopped() -> None:
    play = Playbook()
    play.adopts(PARSE)
    assert play.lists() == [f"drain {PARSE}"]


def test_dead_worker_is_restarted_or_forgotten() -> None:
    play = Playbook()
    play.misses(PARSE)
    assert play.lists(make_assignment())[0] == f"build {PARSE} v1.0"
    play = Playbook()
    play.misses(PARSE)
    assert play.lists() == [f"forget {WORKER}"]


def test_a_signal_leaves_the_workers_running() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.stops(workers=False) == ["leave"]
    assert play.ticks() == []


def test_a_signal_ends_the_workers_first() -> None:
    play = Playbook()
    play.runs(make_assignment(), make_assignment(number=2))
    assert play.stops() == [
        "drain parse.deploy1",
        "drain parse.deploy2",
        "report parse.deploy1 stopping",
        "report parse.deploy2 stopping",
    ]
    assert play.machine.sentence == "shutting down: stopping 2 deployments"
    play.exits("parse.deploy1", 0)
    assert play.exits("parse.deploy2", 0) == [
        "forget h1.shop.parse.worker.2",
        "report parse.deploy2 stopped",
        "leave, all stopped",
    ]
    assert play.beats[-1].status is AgentStatus.STOPPED


def test_a_second_signal_interrupts_calls_and_then_kills() -> None:
    play = Playbook()
    play.runs(make_assignment())
    play.stops()
    assert play.stops() == [f"interrupt {PARSE}"]
    assert play.lives(9) == []
    assert play.lives(2) == [f"kill {PARSE}"]
    assert play.exits(PARSE, -9)[-1] == "leave, all stopped"


def test_stop_request_stops_all_workers() -> None:
    for wish in (Desired.STOPPED, Desired.REMOVED):
        play = Playbook()
        play.runs(make_assignment())
        assert play.lists(make_assignment(), agent=wish)[0] == f"drain {PARSE}"
        assert play.exits(PARSE, 0)[-1] == "leave, all stopped"


def test_paused_agent_keeps_its_deployments_and_accepts_no_new_ones() -> None:
    play = Playbook()
    play.runs(make_assignment())
    assert play.lists(make_assignment(), agent=Desired.PAUSED) == []
    assert play.machine.status is AgentStatus.RUNNING


def test_heartbeats_are_periodic_and_changes_are_sent_immediately() -> None:
    play = Playbook()
    play.runs(make_assignment())
    beats, seen = len(play.beats), len(play.seen)
    play.lives(20)
    assert len(play.beats) - beats == 10
    assert len(play.seen) - seen == 2, "until a measurement covers ten seconds without calls"
    play.lives(30)
    assert len(play.seen) - seen == 3, "then every thirty"
    assert play.seen[-1].measure
    for calls in range(10):
        play.now += 1.0
        play.writes(PARSE, WorkerStatus.RUNNING, calls=calls)
    assert len(play.seen) - seen == 8
    assert sum(news.measure for news in play.seen[-5:]) == 1, "short calls are measured rarely"
    play.writes(PARSE, WorkerStatus.RUNNING, executors=1)
    news = play.seen[-1]
    assert not news.measure
    assert news.beat.executors == 1
    assert news.pids[0] == news.beat.pid


def test_deployments_are_counted_and_not_named() -> None:
    """Every account can read this sentence, also those of other networks."""
    play = Playbook()
    play.lists(*(make_assignment(number=number) for number in range(1, 7)))
    assert play.machine.sentence == "building 6 deployments"
