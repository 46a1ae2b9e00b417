"""Placement on hosts that allow or require users."""

from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent, Resources
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.task_users import TaskUsers
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import Source, SourceKind
from flowctl.model.networks.nodes import ProcessorType
from flowctl.planning.placement import plan
from tests.support.fleets import agent, fleet, processor

STRICT = TaskUsers(allowed=("orders",), is_required=True, of_agent="flowctl")


def host(name: str, users: TaskUsers | None) -> Agent:
    return agent(name, resources=Resources(users=users, container_engine="podman"))


def test_each_processor_goes_to_a_host_that_accepts_its_user() -> None:
    hosts = [host("strict", STRICT), host("plain", TaskUsers(of_agent="flowctl"))]
    users = {"a": "orders", "b": "", "c": "orders", "d": "flowctl"}
    processors = [processor(name, run_as=user) for name, user in users.items()]
    steps = plan(fleet(processors, hosts)).steps
    placed = {step.processor: step.agent for step in steps if isinstance(step, Create)}
    assert placed == {"a": "strict", "b": "plain", "c": "strict", "d": "plain"}


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({}, "run_as is required on host h1 (allowed: orders); set run_as"),
        ({"run_as": "flowctl"}, 'run_as: user "flowctl" is not allowed on host h1'),
        (
            {"container": Container(image="python")},
            "required on host h1, which excludes containers",
        ),
    ],
)
def test_a_refusal_is_explained(keys: dict[str, Any], reason: str) -> None:
    (unplaced,) = plan(fleet([processor(**keys)], [host("h1", STRICT)])).unplaced
    assert reason in unplaced.reason


def test_an_agent_that_reports_no_users_decides_itself() -> None:
    assert not plan(fleet([processor(run_as="orders")], [host("h1", None)])).unplaced


def test_a_gate_gets_the_first_allowed_user() -> None:
    with_code = processor(type=ProcessorType.GATE).spec
    gate = replace(with_code, source=Source(kind=SourceKind.CODE, module="m"))
    assert (STRICT.user_of(gate), STRICT.accepts(gate)) == ("orders", True)
    assert not STRICT.accepts(with_code)
