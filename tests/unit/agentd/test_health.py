import json
import urllib.error
import urllib.request
from collections.abc import Iterator
from datetime import UTC, datetime
from http import HTTPStatus

import pytest

from agentd.daemon import DaemonStatus
from agentd.health import health_of, serve
from flowctl.errors import Misconfigured
from tests.support.inbox import TIMEOUT

VIEW = DaemonStatus(100.0, "1 worker running, concurrency 2", "", 0, {"running": 1}, 3)


class Shown:
    view = VIEW


class Frozen:
    def now(self) -> datetime:
        return datetime(2026, 1, 1, tzinfo=UTC)

    def monotonic(self) -> float:
        return 101.0


@pytest.mark.parametrize(
    ("changes", "now", "status", "color"),
    [
        ({}, 101.0, HTTPStatus.OK, "green"),
        ({"database_error": "gone"}, 101.0, HTTPStatus.OK, "yellow"),
        ({"failing": 1}, 101.0, HTTPStatus.OK, "yellow"),
        ({}, 111.0, HTTPStatus.SERVICE_UNAVAILABLE, "red"),
    ],
)
def test_colors(changes: dict[str, object], now: float, status: HTTPStatus, color: str) -> None:
    from msgspec.structs import replace

    got, document = health_of(replace(VIEW, **changes), now)
    assert (got, document["status"]) == (status, color)


@pytest.fixture
def address() -> Iterator[str]:
    server = serve(Shown(), "127.0.0.1", 0, Frozen())
    yield f"http://127.0.0.1:{server.server_address[1]}"
    server.shutdown()
    server.server_close()


def _get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=TIMEOUT) as answer:
        return str(answer.read().decode())


@pytest.mark.slow
def test_health_in_json(address: str) -> None:
    document = json.loads(_get(address))
    assert document == {
        "status": "green",
        "sentence": "1 worker running, concurrency 2",
        "workers": 1,
    }


@pytest.mark.slow
def test_metrics_in_prometheus_format(address: str) -> None:
    text = _get(f"{address}/metrics")
    assert 'flowctl_agent_workers{status="running"} 1.0' in text
    assert "flowctl_agent_worker_restarts 3.0" in text
    assert "flowctl_agent_state_reachable 1.0" in text
    assert "flowctl_agent_tick_age_seconds 1.0" in text


@pytest.mark.slow
def test_unknown_path_is_not_found(address: str) -> None:
    with pytest.raises(urllib.error.HTTPError) as caught:
        _get(f"{address}/etc/passwd")
    assert caught.value.code == HTTPStatus.NOT_FOUND
    caught.value.close()


@pytest.mark.slow
def test_port_in_use_is_reported(address: str) -> None:
    with pytest.raises(Misconfigured, match="cannot listen on"):
        serve(Shown(), "127.0.0.1", int(address.rpartition(":")[2]), Frozen())
