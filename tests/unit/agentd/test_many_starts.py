"""Many deployments at once: their workers start a few at a time."""

from agentd.machine.machine import Machine
from flowctl.model.states import Desired, WorkerStatus
from tests.support.agent_transcript import Playbook, make_assignment


def build_all(play: Playbook, count: int) -> list[str]:
    """Assign deployments and build their environments; return the names of the workers that start."""
    play.machine = Machine("h1", jitter=lambda: 1.0, max_launching=2)
    names = [f"p{number}.deploy1" for number in range(count)]
    play.lists(*(make_assignment(name.partition(".")[0]) for name in names))
    return starts([word for name in names for word in play.builds(name)])


def starts(words: list[str]) -> list[str]:
    """Return the processors whose workers were started."""
    return [word.split(".")[2] for word in words if word.startswith("start ")]


def test_the_next_worker_starts_when_one_has_reported() -> None:
    play = Playbook()
    assert build_all(play, 5) == ["p0", "p1"]
    assert starts(play.waits(5)) == []
    play.spawns("p0.deploy1")
    play.spawns("p1.deploy1")
    assert starts(play.writes("p1.deploy1", WorkerStatus.STARTING)) == ["p2"]
    assert play.machine.is_changing, "the next tick has to come soon"


def test_a_worker_that_ends_before_its_report_makes_room() -> None:
    play = Playbook()
    build_all(play, 4)
    play.spawns("p0.deploy1")
    assert starts(play.exits("p0.deploy1", 1)) == ["p2"]


def test_deployment_waiting_to_start_can_be_stopped() -> None:
    play = Playbook()
    build_all(play, 3)
    play.spawns("p0.deploy1")
    play.lists(*(make_assignment(name, requested=Desired.STOPPED) for name in ("p0", "p1", "p2")))
    assert starts(play.exits("p0.deploy1", 0)) == []
    assert play.statuses["p2.deploy1"] == "stopped"
