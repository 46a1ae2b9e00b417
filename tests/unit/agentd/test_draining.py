"""An agent waits for the calls of ending workers, unless it is forced or a signal sets a limit."""

import pytest
from msgspec.structs import replace

from agentd import __main__ as agentd
from agentd.machine.deployment_status import describe
from agentd.machine.machine import Machine
from flowctl.model.states import Desired, WorkerStatus
from tests.support.agent_transcript import Playbook, make_assignment

PARSE = "parse.deploy1"


@pytest.fixture
def play() -> Playbook:
    made = Playbook()
    made.machine = Machine("h1", jitter=lambda: 1.0, drain_timeout=100.0)
    made.runs(make_assignment())
    return made


def test_the_limit_applies_to_a_signal(play: Playbook) -> None:
    play.stops()
    assert play.lives(99) == []
    assert play.lives(2) == [f"interrupt {PARSE}"]


@pytest.mark.parametrize("requested", [Desired.STOPPED, Desired.REMOVED])
def test_the_limit_does_not_apply_to_a_request(play: Playbook, requested: Desired) -> None:
    play.lists(make_assignment(requested=requested))
    play.writes(PARSE, WorkerStatus.DRAINING, busy=2)
    assert play.lives(200) == []
    (state,) = play.machine.deployments.values()
    assert describe(state, ending=False) == ("stopping", "waits for 2 running calls")


def test_the_first_signal_to_a_stopping_agent_interrupts_nothing(play: Playbook) -> None:
    play.lists(make_assignment(), agent=Desired.STOPPED)
    assert play.lives(200) == []
    assert play.stops() == []


@pytest.mark.parametrize(
    ("requested", "command"), [(Desired.STOPPED, "interrupt"), (Desired.RUNNING, "kill")]
)
def test_killing_a_worker_that_ends_anyway_lets_its_calls_clean_up(
    play: Playbook, requested: Desired, command: str
) -> None:
    (state,) = play.machine.deployments.values()
    assert state.worker is not None
    forced = replace(make_assignment(requested=requested), doomed=state.worker.pid)
    assert play.lists(forced)[0] == f"{command} {PARSE}"
    assert play.lives(2) == []


@pytest.mark.parametrize("text", ["0", "-1", "nan", "inf", "soon"])
def test_an_invalid_time_is_refused(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        agentd.main([f"--drain-timeout={text}"])
    assert ended.value.code == 2
    assert "--drain-timeout" in capsys.readouterr().err
