"""`--drain-timeout` reaches the workers, and the agent waits for them that long."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest

from agentd import __main__ as agentd
from agentd import worker_processes
from agentd.machine import Machine
from flowctl.model.states import Desired
from tests.playbook import Playbook, assigned


def test_the_agent_kills_a_worker_later_if_calls_have_more_time() -> None:
    play = Playbook()
    play.machine = Machine("h1", jitter=lambda: 1.0, drain_timeout=100.0)
    play.runs(assigned())
    play.lists(assigned(requested=Desired.STOPPED))
    assert play.lives(104) == []
    assert play.lives(2) == ["kill parse.deploy1"]


def test_the_option_replaces_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLOWCTL_DRAIN_TIMEOUT", "5")
    inherited: list[dict[str, str]] = []

    def run(*_arguments: object) -> int:
        inherited.append(worker_processes._inherited_environment(os.environ))
        return 0

    monkeypatch.setattr(agentd, "run", run)
    quiet = SimpleNamespace(
        set_up=lambda *_: None,
        copy_journal_to=lambda _file: None,
        reload_on_hangup=lambda _level: None,
    )
    monkeypatch.setattr(agentd, "log", quiet)
    for options in ([], ["--drain-timeout", "90"]):
        with pytest.raises(SystemExit):
            agentd.main(options)
    assert [each["FLOWCTL_DRAIN_TIMEOUT"] for each in inherited] == ["5", "90.0"]


@pytest.mark.parametrize("text", ["0", "-1", "nan", "inf", "soon"])
def test_an_invalid_time_is_refused(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        agentd.main([f"--drain-timeout={text}"])
    assert ended.value.code == 2
    assert "--drain-timeout" in capsys.readouterr().err
