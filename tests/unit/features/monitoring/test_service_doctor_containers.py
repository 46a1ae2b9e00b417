"""What `flowctl doctor` reports of agents whose unit forbids podman."""

from flowctl.features.monitoring.services import doctor
from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.container import Container
from flowctl.services.control import Control
from tests.support import stores


def test_an_agent_that_may_not_use_podman(control: Control) -> None:
    def container_findings() -> list[tuple[str, str, str]]:
        findings = [item for item in doctor.examine(control) if item.check == "containers"]
        return [(item.grade, item.text, item.remedy) for item in findings]

    reason = "the systemd unit of agent h1 does not allow podman"
    remedy = "run there as root: flowctl service install podman"
    stores.beat(control.store, "h2", resources=Resources(container_engine="podman"))
    assert container_findings() == []
    stores.beat(control.store, "h1", resources=Resources(forbidden_engine="podman"))
    assert container_findings() == [("ok", reason, remedy)]
    contained = stores.processor("parse", "rows", "tick", container=Container(image="python:3"))
    stores.apply(control.store, stores.shop(processors=(contained,), plugs=()))
    assert container_findings() == [("warn", reason, remedy)]
