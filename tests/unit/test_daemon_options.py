"""Timeouts that the daemons read from the environment, and their signals."""

import logging
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import pytest

from agentd import __main__ as agentd
from agentd.execution.launch import clean_environment
from agentd.supervisor import worker_processes
from flowctl.base.daemons.daemon_options import read_timeouts
from flowctl.errors import Misconfigured
from schedulerd import __main__ as schedulerd
from schedulerd.policy import Policy


def test_variables_replace_the_defaults() -> None:
    given = {"FLOWCTL_LOST_AFTER": "2.5", "FLOWCTL_LEASE_TTL": "1", "OTHER": "x"}
    assert read_timeouts(Policy, given) == Policy(lost_after=2.5, lease_ttl=1.0)


@pytest.mark.parametrize("text", ["soon", "0", "-1", "nan", "inf"])
def test_an_invalid_duration_is_refused(text: str) -> None:
    with pytest.raises(Misconfigured, match=f'FLOWCTL_LOST_AFTER: invalid .* "{text}"'):
        read_timeouts(Policy, {"FLOWCTL_LOST_AFTER": text})


def test_an_agent_refuses_an_invalid_timeout_of_its_workers(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("FLOWCTL_ORPHAN_AFTER", "soon")
    with pytest.raises(SystemExit) as ended:
        agentd.main([])
    assert ended.value.code == 1
    assert 'FLOWCTL_ORPHAN_AFTER: invalid number of seconds "soon"' in capsys.readouterr().err


def test_workers_get_their_timeouts_but_no_addresses() -> None:
    timeouts = {"FLOWCTL_CLAIM_AFTER": "1", "FLOWCTL_CLAIM_LEASE": "2", "FLOWCTL_ORPHAN_AFTER": "3"}
    timeouts["FLOWCTL_DRAIN_TIMEOUT"] = "4"
    given = timeouts | {"FLOWCTL_STATE": "postgresql://db/flowctl"}
    inherited = worker_processes._inherited_environment(given)
    assert {name: text for name, text in inherited.items() if name != "PYTHONPATH"} == timeouts


def test_workers_get_the_settings_of_aws_and_their_executors_do_not() -> None:
    given = {"AWS_PROFILE": "shop", "AWS_SESSION_TOKEN": "temporary"}
    inherited = worker_processes._inherited_environment(given)
    assert given.items() <= inherited.items()
    assert clean_environment(inherited) == {}


@pytest.fixture
def _restored_logging() -> Iterator[None]:
    root = logging.getLogger()
    level, handlers = root.level, root.handlers[:]
    signals = {
        item: signal.getsignal(item) for item in (signal.SIGHUP, signal.SIGTERM, signal.SIGINT)
    }
    yield
    root.setLevel(level)
    root.handlers[:] = handlers
    for number, handler in signals.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("_restored_logging")
@pytest.mark.parametrize("program", [agentd, schedulerd], ids=["agentd", "schedulerd"])
def test_a_hangup_reads_the_log_level_again(
    program: ModuleType,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    levels = []

    def run(*_: object) -> int:
        for level in ("debug", "loud"):
            monkeypatch.setenv("FLOWCTL_LOG_LEVEL", level)
            signal.raise_signal(signal.SIGHUP)
            levels.append(logging.getLogger().level)
        return 0

    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    monkeypatch.setattr(program, "run", run, raising=False)
    monkeypatch.setattr(program.Daemon, "run", run)
    with suppress(SystemExit):
        program.main([])
    assert levels == [logging.DEBUG, logging.DEBUG]
    assert 'invalid log_level \\"loud\\"' in capsys.readouterr().err


def test_the_time_scale_shortens_intervals_but_no_timeouts_or_given_values(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FLOWCTL_TIME_SCALE", "0.1")
    policy = read_timeouts(Policy, {"FLOWCTL_SAMPLE_EVERY": "4"})
    assert (policy.alerts_every, policy.retire_every) == (0.5, 6.0)
    assert (policy.lease_ttl, policy.lost_after, policy.sweep_after) == (10.0, 30.0, 5.0)
    assert policy.sample_every == 4.0


@pytest.mark.parametrize("text", ["0", "-1", "fast", "inf", "nan"])
def test_an_invalid_time_scale_is_refused(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setenv("FLOWCTL_TIME_SCALE", text)
    with pytest.raises(Misconfigured, match=f'FLOWCTL_TIME_SCALE: invalid factor "{text}"'):
        read_timeouts(Policy, {})
