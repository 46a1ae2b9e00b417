"""The manifests in docs/kubernetes are valid, and the daemons accept the options in them."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from agentd.__main__ import command_line as agentd_options
from schedulerd.__main__ import command_line as schedulerd_options

FOLDER = Path(__file__).parents[2] / "docs" / "kubernetes"
OLDEST = "1.30"


def _resources() -> Iterator[Any]:
    for path in sorted(FOLDER.glob("*.yaml")):
        yield from yaml.safe_load_all(path.read_text())


RESOURCES = {
    f"{resource['kind']} {resource['metadata']['name']}": resource for resource in _resources()
}


def _check(resource: Any) -> None:
    for version in (OLDEST, kubernetes_validate.latest_version()):
        kubernetes_validate.validate(resource, version, strict=True)


def _pod(resource: Any) -> Any:
    return resource["spec"]["template"]["spec"]


@pytest.mark.parametrize("name", RESOURCES)
def test_a_manifest_is_valid(name: str) -> None:
    _check(RESOURCES[name])


def test_a_wrong_key_is_found() -> None:
    agent = next(resource for resource in _resources() if resource["kind"] == "DaemonSet")
    (container,) = _pod(agent)["containers"]
    container["livenesProbe"] = container.pop("livenessProbe")
    with pytest.raises(kubernetes_validate.ValidationError, match="livenesProbe"):
        _check(agent)


def test_pods_of_agents_have_time_for_their_running_calls() -> None:
    pod = _pod(RESOURCES["DaemonSet flowctl-agent"])
    given = agentd_options().parse_args(pod["containers"][0]["command"][1:])
    assert given.stop_workers
    assert given.drain_timeout
    assert pod["terminationGracePeriodSeconds"] >= given.drain_timeout + 15


def test_the_daemons_serve_their_health_to_the_kubelet() -> None:
    found = []
    for options, name in (
        (agentd_options, "DaemonSet flowctl-agent"),
        (schedulerd_options, "Deployment flowctl-scheduler"),
    ):
        (container,) = _pod(RESOURCES[name])["containers"]
        program, *words = container["command"]
        given = options().parse_args(words)
        assert container["ports"] == [{"name": "health", "containerPort": given.port}]
        assert container["livenessProbe"]["httpGet"] == {"path": "/health", "port": "health"}
        found.append((program, given.host))
    assert found == [("agentd", "0.0.0.0"), ("schedulerd", "0.0.0.0")]
