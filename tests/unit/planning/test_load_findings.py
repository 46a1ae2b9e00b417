"""What the workers of hosts use becomes findings about their agents."""

import pytest

from flowctl.features.alerts.rules.alert_rules import DEFAULTS, sentence
from flowctl.features.monitoring.jobs.alerts import agent_readings
from flowctl.model.cluster.findings import Severity
from flowctl.model.cluster.fleet import Agent, CallReport, Resources, TaskUsage
from flowctl.model.networks.reservations import Offer
from flowctl.model.states import AgentStatus, Desired
from flowctl.planning.load_findings import exceeded_memory, find_saturated, saturation
from tests.support import fleets

GIB = 1 << 30


def using_memory(used: int, **fields: object) -> Agent:
    return fleets.agent(
        resources=Resources(offer=Offer(memory=4 * GIB), memory_used=used), **fields
    )


def using_cores(name: str, used: float, usable: float = 2.0, **fields: object) -> Agent:
    resources = Resources(cores=64, cores_used=used, usable_cores=usable)
    return fleets.agent(name, resources=resources, **fields)


def test_exceeded_memory_is_a_problem_with_the_tasks_that_use_most() -> None:
    tasks = (
        TaskUsage(socket="tasks.mail", memory=GIB // 8),
        TaskUsage(socket="tasks.render", memory=3 * GIB),
    )
    workers = [
        fleets.worker("tasks.deploy1", memory=4 * GIB, call_report=CallReport(task_usage=tasks)),
        fleets.worker("leak.deploy1", memory=2 * GIB, network="preview"),
    ]

    (finding,) = exceeded_memory(using_memory(6 * GIB), workers)
    assert finding.is_problem
    assert "agent h1 use 6 GiB of memory, but it offers 4 GiB" in finding.text
    assert finding.text.endswith(
        ": shop/tasks.render uses 3 GiB, preview/leak uses 2 GiB, shop/tasks uses 896 MiB"
    )

    assert not list(exceeded_memory(using_memory(4 * GIB), workers))
    assert not list(exceeded_memory(using_memory(6 * GIB, status=AgentStatus.LOST), workers))


def test_exceeded_memory_does_not_contradict_the_tasks_after_large_calls_have_ended() -> None:
    def text_with(current: int) -> str:
        workers = [fleets.worker("tasks.deploy1", memory=current)]
        (finding,) = exceeded_memory(using_memory(8 * GIB), workers)
        return finding.text

    assert text_with(GIB) == (
        "the executors of agent h1 recently used 8 GiB of memory, but it offers 4 GiB,"
        " so it gets no further executors"
    )
    assert "h1 use 5 GiB of memory" in text_with(5 * GIB)


def test_exceeded_memory_has_an_alert() -> None:
    (rule,) = (rule for rule in DEFAULTS if rule.name == "host-memory-exceeded")
    value = agent_readings([using_memory(6 * GIB)], fleets.START)["agent", "", "h1", rule.metric]
    assert sentence(rule, "", "h1", value) == (
        "the executors of h1 use 150% of the memory that it offers: above 100% for 1m"
    )


def test_a_saturated_host_beside_an_idle_one_is_a_notice() -> None:
    agents = [using_cores("h1", 1.9), using_cores("h2", 0.1), using_cores("h3", 1.9, usable=4.0)]
    (saturated,), idle = find_saturated(agents)

    workers = [fleets.worker("a.deploy1", cpu_percent=190.0), fleets.worker("b.deploy1")]
    finding = saturation(saturated, workers, idle)
    assert finding.text == (
        "agent h1 is saturated while h2 is idle: its workers use 1.9 of 2 cores (shop/a 190%)"
    )
    assert finding.severity is Severity.NOTICE


@pytest.mark.parametrize(
    "other",
    [
        using_cores("h2", 1.0),
        using_cores("h2", 0.0, usable=0.0),  # of an earlier release
        using_cores("h2", 0.0, slots=0),
        using_cores("h2", 0.0, status=AgentStatus.LOST),
        using_cores("h2", 0.0, status=AgentStatus.DRAINING, requested_status=Desired.PAUSED),
    ],
)
def test_a_saturated_host_is_not_named_if_no_other_could_help(other: Agent) -> None:
    assert find_saturated([using_cores("h1", 2.0), other]) == ([], [])
