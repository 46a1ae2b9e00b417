"""The systemd units, as systemd reads and judges them."""

import re
from configparser import ConfigParser
from pathlib import Path

import pytest

from agentd.daemon import IDLE_TICK
from flowctl.features.hosts.services.systemd_units import SHUTDOWN
from tests.support.systemd import analyze, complaints

pytestmark = pytest.mark.slow("systemd")

UNITS = Path(__file__).parents[2] / "systemd"
LIMITS = {
    "flowctl-agentd.service": 4.0,
    "flowctl-schedulerd.service": 1.5,
    "flowctl-api.service": 1.5,
}


@pytest.mark.parametrize("name", LIMITS)
def test_systemd_accepts_the_units(name: str, tmp_path: Path) -> None:
    text = re.sub(
        r"^ExecStart=\S+", "ExecStart=/bin/true", (UNITS / name).read_text(), flags=re.MULTILINE
    )
    (tmp_path / name).write_text(text)
    assert complaints(tmp_path / name) == []


@pytest.mark.parametrize(("name", "limit"), LIMITS.items())
def test_systemd_exposure_score(name: str, limit: float) -> None:
    done = analyze("security", "--offline=true", "--no-pager", str(UNITS / name))
    found = re.search(r"exposure level for \S+: ([\d.]+)", done.stdout)
    assert found, done.stdout + done.stderr
    assert float(found[1]) <= limit


def _service(name: str) -> dict[str, str]:
    parser = ConfigParser(strict=False, interpolation=None, comment_prefixes=("#",))
    parser.optionxform = str  # type: ignore[assignment, method-assign]
    parser.read(UNITS / name)
    return dict(parser["Service"])


@pytest.mark.parametrize("name", LIMITS)
def test_all_units_are_monitored_and_restarted(name: str) -> None:
    service = _service(name)
    assert service["Type"] == "notify"
    assert service["Restart"] == "on-failure"
    assert int(service["WatchdogSec"]) >= 10
    assert service["User"] == service["StateDirectory"]


def test_an_agent_that_stops_its_workers_has_time_for_it() -> None:
    stop = int(_service("flowctl-agentd.service")["TimeoutStopSec"])
    assert stop > 2 * IDLE_TICK, "with each heartbeat it requests more time"


@pytest.mark.parametrize("name", LIMITS)
def test_stopping_a_unit_removes_nothing_that_workers_use(name: str) -> None:
    service = _service(name)
    assert service["RemoveIPC"] == "no", "both may have the same user"
    if name == "flowctl-agentd.service":
        assert service["PrivateTmp"] == "no"
        assert {"RuntimeDirectory", "DynamicUser", "TemporaryFileSystem"}.isdisjoint(service)


def test_workers_outlive_their_agent() -> None:
    assert _service("flowctl-agentd.service")["KillMode"] == "process"
    assert "KillMode" not in _service("flowctl-schedulerd.service")


def _units_in(name: str, key: str) -> set[str]:
    lines = re.findall(f"^{key}=(.*)$", (UNITS / name).read_text(), flags=re.MULTILINE)
    return set(" ".join(lines).split())


@pytest.mark.parametrize("name", LIMITS)
def test_daemons_start_without_the_servers_but_stop_before_them(name: str) -> None:
    servers = {f"{unit}.service" for unit in ("postgresql", "patroni", "rabbitmq-server")}
    assert _units_in(name, "After").isdisjoint({*servers, "etcd.service", SHUTDOWN})
    assert SHUTDOWN in _units_in(name, "Wants")
    assert servers <= _units_in(SHUTDOWN, "After")
    assert name in _service(SHUTDOWN)["ExecStop"]


def test_systemd_accepts_the_unit_that_orders_a_shutdown() -> None:
    assert complaints(UNITS / SHUTDOWN) == []
