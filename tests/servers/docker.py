"""A private docker daemon for tests, with storage and a network of its own; it ends with this process."""

import os
import subprocess
import tempfile
from pathlib import Path

from tests.servers.podman import Podman
from tests.support.cluster import until

_GUARDIAN = """
ip link set lo up
dockerd --data-root="$1/data" --exec-root="$1/run" --pidfile="$1/pid" --host="unix://$1/socket" \
    >"$1/log" 2>&1 &
cat >/dev/null
docker ps --all --quiet | xargs -r docker rm --force >/dev/null
status=$?
kill $!
wait $!
rm -rf --one-file-system "$1"
exit $status
"""


class Docker(Podman):
    """One daemon; it needs the programs of Debian's package docker.io in PATH."""

    program = "docker"
    import_options = ()

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="flowctl-docker-"))
        self.environ = {
            "DOCKER_HOST": f"unix://{self.folder}/socket",
            "DOCKER_CONFIG": str(self.folder),
        }
        self._guardian = subprocess.Popen(
            # Its rules for packets and its mounts end with its namespaces.
            [
                "unshare",
                "--net",
                "--mount",
                "/bin/sh",
                "-c",
                _GUARDIAN,
                "guardian",
                str(self.folder),
            ],
            env={"PATH": os.environ["PATH"]} | self.environ,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        until(self._answers, f"dockerd starts, see {self.folder}/log")

    def digest(self, image: str) -> str:
        """Return what identifies an image that was made on this machine."""
        return self.run("image", "inspect", "--format={{.Id}}", image)

    def _answers(self) -> bool:
        command = ["docker", "version"]
        done = subprocess.run(
            command, env=os.environ | self.environ, capture_output=True, check=False
        )
        return done.returncode == 0
