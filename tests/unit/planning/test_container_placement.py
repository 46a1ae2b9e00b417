"""Containers run only on agents that report an engine."""

from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.container import Container
from flowctl.planning.free_capacity import FreeCapacity
from flowctl.planning.shortage import why_unplaced
from tests.support import fleets

SPEC = fleets.processor(container=Container(image="python:3")).spec
READY = Resources(container_engine="podman")


def test_only_agents_with_an_engine_get_containers() -> None:
    agents = [fleets.agent("h1", slots=8), fleets.agent("h2", slots=1, resources=READY)]
    capacity = FreeCapacity(agents, [])
    assert [host.name for host in capacity.hosts(SPEC, {})] == ["h2"]
    capacity.take(SPEC, {"h2": 1})
    assert not capacity.has_room(SPEC)
    assert capacity.has_room(fleets.processor().spec)


def test_the_reason_names_the_engine() -> None:
    def why(capacity: FreeCapacity, **spec: object) -> str:
        found = fleets.processor(container=Container(image="python:3"), **spec).spec
        return why_unplaced(capacity, found, lack=1, free=0, more=False)

    capacity = FreeCapacity([fleets.agent("h1")], [])
    remedy = "container engine; install podman or docker"
    assert why(capacity) == f"no agent has a {remedy}"
    assert why(capacity, host="h1") == f"host h1 has no {remedy}"
    assert why(capacity, labels={"zone": "a"}) == "no agent has label zone=a"
    assert why(FreeCapacity([], [])) == "there is no agent"


def test_the_reason_names_the_command_that_allows_podman() -> None:
    forbidden = Resources(forbidden_engine="podman")
    agents = [fleets.agent("h1", resources=forbidden), fleets.agent("h2")]
    why = why_unplaced(FreeCapacity(agents, []), SPEC, lack=1, free=0, more=False)
    assert why == (
        "the systemd unit of agent h1 does not allow podman; "
        "run there as root: flowctl service install podman"
    )
