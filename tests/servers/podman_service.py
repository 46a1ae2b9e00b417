"""A private podman whose containers are started by its API service, as with the unit flowctl-podman."""

import os
import subprocess

from tests.servers.podman import Podman
from tests.support.cluster import TIMEOUT, until


class PodmanService(Podman):
    """One service; it ends with the thread that started it."""

    def __init__(self) -> None:
        super().__init__()
        self._own = dict(self.environ)
        self._socket = self.folder / "podman.sock"
        self.environ["CONTAINER_HOST"] = f"unix://{self._socket}"
        self._service = self._start()

    def restart(self) -> None:
        """Kill the service and start another one."""
        self._end()
        self._service = self._start()

    def close(self) -> None:
        """End the service and remove all containers."""
        self._end()
        super().close()

    def _end(self) -> None:
        self._service.kill()
        self._service.wait(TIMEOUT)
        self._socket.unlink(missing_ok=True)

    def _start(self) -> subprocess.Popen[bytes]:
        service = subprocess.Popen(
            [
                *("setpriv", "--pdeathsig", "KILL", "podman", "system", "service", "--time=0"),
                self.environ["CONTAINER_HOST"],
            ],
            env={"PATH": os.environ["PATH"]} | self._own,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        until(self._socket.exists, "the service of podman listens")
        return service
