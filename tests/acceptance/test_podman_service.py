"""Processors in containers that a service of podman starts, as for agents under systemd."""

import json
from pathlib import Path

import pytest

from tests.servers import podman
from tests.servers.podman_service import PodmanService
from tests.support.cluster import Cluster, until
from tests.support.needs import need, need_root

pytestmark = pytest.mark.slow("containers")

CODE = """
import os

def show(value):
    return [os.path.exists("/run/.containerenv"), os.environ["HOSTNAME"]]

def crash(value):
    os.kill(os.getpid(), 11)
"""


def test_containers_outlive_the_service_and_others_follow(tmp_path: Path) -> None:
    need_root()
    need(podman.is_installed(), "podman")
    service = PodmanService()
    cluster = Cluster(tmp_path, env=service.environ)

    def show() -> list[object]:
        found: list[object] = json.loads(cluster.flowctl("call", "price.show", "1"))
        return found

    try:
        cluster.start()
        processor = {
            "source": {"code": CODE},
            "sockets": {"show": "show", "crash": "crash"},
            "container": {"image": service.image, "network": "none"},
        }
        recipe = {"version": 1, "network": "shop", "processors": {"price": processor}}
        cluster.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(recipe))
        first = show()
        assert first[0] is True
        service.restart()
        assert show() == first
        # The next executor uses the container that was ready; the one after it needs the new service.
        seen = [first]
        for _ in range(2):
            cluster.flowctl("send", "price.crash", "1")
            until(lambda: show() not in seen, "another container serves")
            seen.append(show())
    finally:
        cluster.stop()
    until(lambda: not service.run("ps", "--all", "--quiet"), "all containers are removed")
    service.close()
