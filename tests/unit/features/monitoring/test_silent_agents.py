"""`status`, `doctor`, the listings and the cockpit have one rule for an agent without heartbeats."""

from flowctl.features.monitoring.services import doctor, overview, status
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.hosts import Host
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from tests.support import scheduler_fixtures, stores
from tests.unit.services.test_daemon_findings import column, sentences, start_scheduler

clock = scheduler_fixtures.clock
control = scheduler_fixtures.control


def test_all_listings_show_a_silent_agent_before_a_new_leader_marks_it(control: Control) -> None:
    start_scheduler(control, "h1")
    control.store.hosts.put([Host(address="root@h2")])
    stores.beat(control.store, "h2", resources=Resources(is_service=True))
    stores.beat(control.store, "h3", resources=Resources(heartbeat_interval=30))
    control.clock.pass_(11)
    assert column(control, "agent", "status") == ["running"] * 2, "the database may have been down"
    stores.beat(control.store, "h1")
    expected = ["running", "suspect", "running"]
    assert column(control, "agent", "status") == expected
    assert [agent.status for agent in status.read(control).agents] == expected
    assert [agent.status for agent in overview.read(control).agents] == expected
    (sentence,) = sentences(control, "agents")
    assert sentence in [finding.sentence for finding in doctor.examine(control)]
    assert sentence.endswith("systemctl start flowctl-agentd")
    stores.beat(control.store, "h2", resources=Resources(is_service=True), status=AgentStatus.LOST)
    (sentence,) = sentences(control, "agents")
    assert sentence.endswith("if the host is gone for good: flowctl host remove h2 --force")


def test_hosts_with_services_are_not_told_to_run_up(control: Control) -> None:
    stores.beat(control.store, "h1", resources=Resources(is_service=True))
    control.clock.pass_(11)
    problems = status.read(control).problems
    assert [problem.rpartition(": ")[2] for problem in problems] == [
        f"systemctl start flowctl-{program}" for program in ("schedulerd", "agentd", "agentd")
    ]
