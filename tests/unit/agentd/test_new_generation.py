"""Changed code keeps the worker process if only its executors must be replaced."""

import msgspec
import pytest

from flowctl.model.states import WorkerStatus
from tests.support.agent_transcript import SITE, Playbook, make_assignment

PARSE = "parse.deploy1"


def running_agent() -> Playbook:
    """Return an agent whose worker replaces its executors itself."""
    play = Playbook()
    play.runs(make_assignment())
    play.writes(PARSE, WorkerStatus.RUNNING, generation=1, executor_generation=1)
    assert play.lists(make_assignment(generation=2)) == [
        f"build {PARSE} v2.0",
        f"report {PARSE} updating",
    ]
    return play


def test_the_worker_stays_in_the_same_environment() -> None:
    play = running_agent()
    assert play.builds(PARSE, msgspec.structs.replace(SITE, key="k2")) == [
        f"report {PARSE} updating"
    ]
    assert play.lives(5) == [], "the worker has not read the new version yet"
    renewed = {"generation": 2, "executor_generation": 2}
    assert play.writes(PARSE, WorkerStatus.STARTING, executors=0, **renewed) == [
        f"report {PARSE} starting"
    ]
    assert play.seen[-1].beat.generation == 2, "reported as soon as its executors are new"
    assert play.writes(PARSE, WorkerStatus.RUNNING, **renewed) == [f"report {PARSE} running"]
    assert play.lives(5) == []


def test_a_worker_that_was_quicker_than_the_build_stays() -> None:
    play = running_agent()
    play.writes(PARSE, WorkerStatus.RUNNING, generation=2, executor_generation=2)
    assert play.builds(PARSE) == [f"report {PARSE} running"]


@pytest.mark.parametrize("change", [{"python": "/env2/bin/python"}, {"commit": "beef"}])
def test_another_environment_needs_another_worker(change: dict[str, str]) -> None:
    play = running_agent()
    assert play.builds(PARSE, msgspec.structs.replace(SITE, **change))[0] == f"drain {PARSE}"


def test_a_worker_that_kept_its_executors_is_replaced() -> None:
    play = running_agent()
    assert play.builds(PARSE) == [f"report {PARSE} updating"]
    commands = play.writes(PARSE, WorkerStatus.RUNNING, generation=2, executor_generation=1)
    assert commands[0] == f"drain {PARSE}"


def test_a_restart_on_request_replaces_the_worker() -> None:
    play = running_agent()
    play.builds(PARSE)
    play.lists(make_assignment(generation=2, restarts=1))
    renewed = {"generation": 2, "executor_generation": 2}
    play.writes(PARSE, WorkerStatus.RUNNING, **renewed)
    assert f"drain {PARSE}" in play.builds(PARSE)


def test_a_processor_that_was_created_again_gets_its_own_worker() -> None:
    play = running_agent()
    play.builds(PARSE)
    new = make_assignment()
    new = msgspec.structs.replace(new, processor=msgspec.structs.replace(new.processor, id="new"))
    assert play.lists(new) == [f"drain {PARSE}", f"report {PARSE} starting"]
    assert play.writes(PARSE, WorkerStatus.RUNNING, generation=1, executor_generation=1) == []
    assert play.exits(PARSE, 0)[0] == f"build {PARSE} v1.0"
