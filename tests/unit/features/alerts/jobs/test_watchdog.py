"""The leader calls an outside monitor at intervals, but only while the cluster can work."""

import pytest

from flowctl.errors import InvalidInput, StateUnavailable
from flowctl.features.alerts.services import alerts, stored_channels
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.services import status
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from tests.support import stores
from tests.support.web_server import WebServer, reply, web_server
from tests.unit.features.alerts.jobs.test_alert_channels import OK, Leader
from tests.unit.features.alerts.jobs.test_stored_channels import Scheduler, fail_for

TOKEN = "hunter2hunter2hunter2"


class Cluster:
    """A leader with one agent, one app and a watchdog."""

    def __init__(self, control: Control, monitor: WebServer) -> None:
        self.control = control
        self.monitor = monitor
        stores.apply(control.store, stores.shop())
        stores.beat(control.store, "h1")
        stored_channels.set_channel(control, "monitor", f"watchdog+{monitor.url}/?id={TOKEN}")
        self.leader = Leader(control)
        snapshots = SnapshotReader(control, FlowCache(control), good_for=0)
        term = control.store.scheduling.lease().term
        self.alerts = AlertMonitor(control, snapshots, self.leader.adaptors, term)

    def calls_after(self, *pauses: float) -> int:
        """Evaluate the alerts after each pause; return the number of new calls."""
        before = len(self.monitor.requests)
        for seconds in pauses:
            self.control.clock.pass_(seconds)
            self.alerts.run(self.control.clock.now())
            self.leader.turn()
        return len(self.monitor.requests) - before


def test_the_monitor_is_called_every_minute_while_the_cluster_works(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse() -> None:
        raise StateUnavailable("the disk is full")

    with web_server(OK) as monitor:
        cluster = Cluster(control, monitor)
        assert [cluster.calls_after(seconds) for seconds in (0, 55, 5, 5)] == [1, 0, 1, 0]
        cluster.leader.turn(600)
        assert len(monitor.requests) == 2, "not while the alerts are not evaluated"

        stores.beat(control.store, "h1", status=AgentStatus.SUSPECT)
        assert cluster.calls_after(60) == 0
        stores.beat(control.store, "h1")
        assert cluster.calls_after(5) == 1
        for server, method, fault in (
            (control.broker, "block_reason", lambda: "low on memory"),
            (control.store, "check_writable", refuse),
        ):
            with monkeypatch.context() as patch:
                patch.setattr(server, method, fault)
                assert cluster.calls_after(60) == 0
            assert cluster.calls_after(5) == 1

        fail_for(600, Scheduler(control, "s1").beat())
        assert len(monitor.requests) == 5, "the report of an outage is no call"


def test_the_monitor_is_not_called_while_no_alert_can_be_delivered(control: Control) -> None:
    with web_server(OK) as monitor, web_server(reply(500, b"")) as broken, web_server(OK) as chat:
        cluster = Cluster(control, monitor)
        stored_channels.set_channel(control, "broken", f"slack+{broken.url}/")
        stores.beat(control.store, "h2", status=AgentStatus.LOST)
        cluster.calls_after(0, 60, 60)
        assert broken.requests
        assert cluster.calls_after(60, 60) == 0

        stored_channels.set_channel(control, "chat", f"slack+{chat.url}/")
        cluster.leader.adaptors.read_channels()
        assert cluster.calls_after(60, 60) > 0


@pytest.mark.parametrize(
    ("code", "body", "cause"), [(404, f"no {TOKEN}", "404"), (200, "OK (not found)", "not found")]
)
@pytest.mark.slow
def test_a_failure_is_shown_without_the_secret(
    control: Control, code: int, body: str, cause: str
) -> None:
    with web_server(reply(code, body.encode())) as monitor:
        cluster = Cluster(control, monitor)
        cluster.calls_after(0, 20, 20)
        tested = cluster.leader.test()
    assert "adaptor-failing" in {active.rule for active in alerts.list_alerts(control)}
    (problem,) = (text for text in status.read(control).problems if text.startswith("monitor"))
    assert cause in problem
    assert cause in tested
    assert TOKEN not in problem + tested + stored_channels.find(control, "monitor").address


@pytest.mark.parametrize(
    "url",
    [
        "watchdog://127.0.0.1/a",
        "watchdog+http:///a",
        "watchdog+http://127.0.0.1/a#severity=critical",
        "watchdog+http://127.0.0.1/a#every=1s",
    ],
)
def test_an_invalid_url_is_refused(control: Control, url: str) -> None:
    with pytest.raises(InvalidInput, match="invalid channel"):
        stored_channels.set_channel(control, "monitor", url)
