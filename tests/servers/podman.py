"""A private podman for tests: storage, networks and images of its own, which end with this process.

A guardian shell waits for the end of this process, in whatever way. Then it removes all containers
and the folder.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Mapping
from functools import cached_property
from pathlib import Path

from tests.servers.debian_packages import archive

PROGRAMS = ("base-files", "dash", "coreutils", "grep", "sed")
_CONTAINERS = """\
[containers]
# The defaults are higher than what root may set without CAP_SYS_RESOURCE.
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]

[engine]
# crun refuses machines that have control groups of both versions.
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
# Locks in shared memory would be those of every podman on this machine.
lock_type = "file"
tmp_dir = "{folder}/tmp"

[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
"""
_STORAGE = """\
[storage]
driver = "overlay"
graphroot = "{folder}/storage"
runroot = "{folder}/run"
"""
_GUARDIAN = """
cat >/dev/null
# The first attempt sometimes fails for hosts with systemd; the second also finds what it has left.
podman rm --all --force --time 0 || podman rm --all --force --time 0
status=$?
awk -v folder="$1/" 'index($2, folder) == 1 {print $2}' /proc/mounts | sort -r | xargs -r umount --lazy
# Images have thousands of files: nobody waits for their removal.
rm -rf --one-file-system "$1" &
exit $status
"""


def is_installed() -> bool:
    """Whether this machine has the programs, and this user may use them."""
    programs = ("podman", "runc", "dpkg-query")
    return os.getuid() == 0 and all(shutil.which(name) for name in programs)


class Podman:
    """One storage; `environ` makes other programs use it."""

    program = "podman"
    import_options: Iterable[str] = ("--quiet",)

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="flowctl-podman-"))
        files = {"CONTAINERS_CONF": _CONTAINERS, "CONTAINERS_STORAGE_CONF": _STORAGE}
        self.environ = {name: str(self.folder / f"{name.lower()}.toml") for name in files}
        for name, text in files.items():
            Path(self.environ[name]).write_text(text.format(folder=self.folder))
        self._guardian = subprocess.Popen(
            ["/bin/sh", "-c", _GUARDIAN, "guardian", str(self.folder)],
            # Nothing that marks it as a process of a test's cluster, which would end it.
            env={"PATH": os.environ["PATH"]} | self.environ,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    @cached_property
    def image(self) -> str:
        """The name of an image with Debian's Python, a shell and a few small programs."""
        return self.make("localhost/python", (*PROGRAMS, "python3"))

    @cached_property
    def bare_image(self) -> str:
        """The name of an image without Python."""
        return self.make("localhost/programs", PROGRAMS)

    @cached_property
    def static_image(self) -> str:
        """The name of an image with busybox and no libraries; its Python is too old.

        Its variables would keep another Python from starting.
        """
        old = "#!/bin/busybox sh\necho python 3 6 15\n"
        return self.make(
            "localhost/static",
            ("busybox-static",),
            {"/usr/bin/python3": old},
            settings=("ENV LD_PRELOAD=/missing.so", "ENV PYTHONHOME=/missing"),
        )

    def run(self, *arguments: str, timeout: float = 300) -> str:
        """Run the engine with these arguments and return its standard output."""
        done = subprocess.run(
            [self.program, *arguments],
            env=os.environ | self.environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )
        assert done.returncode == 0, (
            f"{self.program} {' '.join(arguments)}: {done.stdout}{done.stderr}"
        )
        return done.stdout.strip()

    def make(
        self,
        name: str,
        packages: Iterable[str],
        files: Mapping[str, str] | None = None,
        *,
        without: Iterable[str] = (),
        settings: Iterable[str] = (),
        copies: Mapping[str, Path] | None = None,
    ) -> str:
        """Make an image from packages of this machine and further files; a setting: `ENV LANG=C`."""
        changes = [f"--change={setting}" for setting in settings]
        tar = archive(packages, files, without=without, copies=copies)
        self.run("import", *self.import_options, *changes, str(tar), name)
        return name

    def digest(self, image: str) -> str:
        """Return the digest of an image."""
        return self.run("image", "inspect", "--format={{.Digest}}", image)

    def close(self) -> None:
        """Remove all containers; their images are removed in the background."""
        assert self._guardian.stdin is not None
        self._guardian.stdin.close()
        assert self._guardian.wait(300) == 0, f"{self.program} left containers"
