"""A private ssh server for tests: own port, host key and list of users' keys, on loopback, ended by pid.

Whoever comes in is the user who runs the tests, with an environment in which pip finds all that flowctl
needs without fetching it.
"""

import os
import pwd
import socket
import subprocess
import sysconfig
from pathlib import Path

from tests.servers.ports import free_port

SERVER, CLIENT = Path("/usr/sbin/sshd"), Path("/usr/bin/ssh")
_PRIVILEGES = Path("/run/sshd")
_CONFIG = """\
Port {port}
ListenAddress 127.0.0.1
HostKey {folder}/host
PidFile none
AuthorizedKeysFile {key}.pub
PasswordAuthentication no
UsePAM no
StrictModes no
Subsystem sftp internal-sftp
SetEnv PYTHONPATH={folder}/packages PIP_NO_INDEX=1 PIP_NO_CACHE_DIR=1 PIP_COMPILE=0 SHLVL=2
"""
HOSTS = """\
Host *
  UserKnownHostsFile {home}/.ssh/known_hosts
  GlobalKnownHostsFile /dev/null
  IdentityAgent none
  KexAlgorithms curve25519-sha256
"""
"""The configuration of the user; the default key exchange takes a third of a second."""


def is_installed() -> bool:
    """Whether this machine has the programs."""
    return SERVER.exists() and CLIENT.exists()


def can_rename() -> bool:
    """Whether a server can have a host name of its own."""
    words = ["sh", "-c", "unshare --uts hostname other"]
    return subprocess.run(words, capture_output=True, check=False).returncode == 0


def make_key(file: Path) -> None:
    """Create a key without a passphrase."""
    words = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(file)]
    subprocess.run(words, check=True)


class SshServer:
    """A server in its own folder; `home` is that of a user who knows it and has its key.

    `ssh` finds its files by the entry of the user in /etc/passwd, so `programs` contains one that reads
    `home/.ssh/config` instead, and `environment` has it in PATH. Several servers can share a home.
    With a `hostname`, programs that log in see that name; this needs `can_rename`.
    """

    def __init__(self, folder: Path, home: Path | None = None, hostname: str = "") -> None:
        self.folder, self.home = folder, home or folder / "home"
        self.key = self.home / ".ssh/id"
        self.port = free_port()
        self.user = pwd.getpwuid(os.getuid()).pw_name
        self.address = f"{self.user}@127.0.0.1:{self.port}"
        self.log = folder / "log"
        make_key(folder / "host")
        if home is None:
            self._make_home()
        self.introduce()
        self._gather_packages()
        config = _CONFIG.format(port=self.port, folder=folder, key=self.key)
        (folder / "config").write_text(config)
        if (
            os.getuid() == 0
        ):  # it is never removed: servers of parallel tests need it for each login
            _PRIVILEGES.mkdir(mode=0o755, exist_ok=True)
        rename = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', hostname]
        self.process = subprocess.Popen(
            [*(rename if hostname else ()), SERVER, "-D", "-f", folder / "config", "-E", self.log],
            stdin=subprocess.DEVNULL,
        )

    @property
    def environment(self) -> dict[str, str]:
        """Variables that make a program use `home`."""
        return {"HOME": str(self.home), "PATH": f"{self.home}/programs:{os.environ['PATH']}"}

    def _make_home(self) -> None:
        (self.home / ".ssh").mkdir(parents=True)
        make_key(self.key)
        (self.home / ".ssh/config").write_text(HOSTS.format(home=self.home))
        (self.home / "programs").mkdir()
        program = self.home / "programs/ssh"
        program.write_text(f'#!/bin/sh\nexec {CLIENT} -F {self.home}/.ssh/config "$@"\n')
        program.chmod(0o755)

    def introduce(self) -> None:
        """Add the key of the server to those that the user knows."""
        kind, key, *_ = (self.folder / "host.pub").read_text().split()
        with (self.home / ".ssh/known_hosts").open("a") as known:
            known.write(f"[127.0.0.1]:{self.port} {kind} {key}\n")

    def answers(self) -> bool:
        """Whether it takes connections."""
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def close(self) -> None:
        """End it."""
        self.process.terminate()
        self.process.wait()

    def _gather_packages(self) -> None:
        """Link what flowctl needs, and not flowctl itself: that is what is to be installed."""
        packages = self.folder / "packages"
        packages.mkdir()
        (packages / "sitecustomize.py").symlink_to(
            Path(__file__).parents[1] / "support/shared_bytecode.py"
        )
        for name in ("purelib", "platlib"):
            for item in Path(sysconfig.get_path(name)).iterdir():
                link = packages / item.name
                if "flowctl" not in item.name and not link.exists():
                    link.symlink_to(item)
