"""Fresh Debian hosts with systemd and sshd, and an administrator's machine, on an internal network.

They are podman containers. The root of a host is an ordinary user of this machine, and has rights only in
the namespaces of its container. Packages come from mounted folders, as the network has no way out.
Unlike real hosts, they share the clock and the boot ID of this machine's kernel.
"""

import fcntl
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import IO

from tests.bare_hosts import downloads
from tests.servers import podman
from tests.servers.podman import Podman
from tests.support.cluster import until
from tests.support.command import ROOT
from tests.support.needs import need, need_program

ADMIN = "admin"
"""The administrator's machine: it has this checkout with its environment, and the SSH key."""
HOSTS = ("h1", "h2", "h3", "h4")
"""The names that all machines resolve."""
LOGIN = "deploy"
"""The user with sudo; `root@HOST` works, too."""
LONG = 900.0

_NOT_RUNNING = 255
"""The exit code of `podman exec` for a container that has ended."""
_INSTALL = "sh .ci/servers hosts"
_IMAGE = "localhost/bare-host"
_SUBNETS = tuple(f"10.231.{number}" for number in range(43, 63))
_FIRST_ID = 1_000_000
"""The user and the group of this machine that are root on a host."""
_BOOT = """
umount --recursive /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
umount /var/log/journal
mount --make-rshared /
echo "$container_uuid" > /etc/machine-id
exec /sbin/init
"""
"""As on a real host: control groups of version 2, a journal that lasts, and shared mounts for credentials."""
_PREPARE_HOST = f"""
useradd --create-home --shell /bin/bash {LOGIN}
echo '{LOGIN} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{LOGIN}
for user in root {LOGIN}; do
    home=$(getent passwd $user | cut -d: -f6)
    install -d -m 700 -o $user $home/.ssh
    echo "$1" | install -m 600 -o $user /dev/stdin $home/.ssh/authorized_keys
done
echo 'deb [trusted=yes] file:/mnt/apt ./' > /etc/apt/sources.list
printf '[global]\\nno-index = true\\nfind-links = /mnt/wheels /mnt/previous\\n' > /etc/pip.conf
mkdir -p /mnt/previous
rm /etc/ssh/ssh_host_*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
systemctl restart ssh  # newer releases read their keys only at the start
cat /etc/ssh/ssh_host_ed25519_key.pub
"""
_UPGRADE_SYSTEM = """
sed -i s,/mnt/,/srv/, /etc/apt/sources.list
export DEBIAN_FRONTEND=noninteractive
apt-get update >&2
apt-get full-upgrade --yes --no-install-recommends -o Dpkg::Options::=--force-confold \\
    > /var/log/upgrade.log 2>&1 || true
dpkg-query -W -f '${db:Status-Status} ${Package}\\n' | awk '$1 ~ /^(half|unpacked)/ {print $2}'
"""
_PREPARE_ADMIN = f"""
install -d -m 700 ~/.ssh
ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
echo 'User {LOGIN}' > ~/.ssh/config
cat ~/.ssh/id_ed25519.pub
"""


def _reserve_subnet() -> tuple[str, IO[str]]:
    """Return a subnet that no other site uses, and the open file that reserves it."""
    # The bridge of a killed process outlives its lock.
    routes = subprocess.run(["ip", "route"], capture_output=True, text=True, check=True).stdout
    for subnet in _SUBNETS:
        if f"{subnet}.0/24" in routes:
            continue
        lock = (downloads.CACHE / f"subnet-{subnet}.lock").open("w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
        else:
            return subnet, lock
    raise AssertionError("all subnets for bare hosts are in use")


def _delegate_control_group(pid: str) -> None:
    """Give a container's own control group to its root; runc omits that if a machine has both versions."""
    own = Path(f"/proc/{pid}/cgroup").read_text().rpartition("0::/")[2].strip()
    assert "libpod" in own, f"the container has no control group of its own: {own}"
    hybrid = Path("/sys/fs/cgroup/unified")
    group = (hybrid if hybrid.is_dir() else hybrid.parent) / own
    for name in (".", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads"):
        os.chown(group / name, _FIRST_ID, _FIRST_ID)


class Site:
    """The machines of one network; they end with `close`, or with this process."""

    def __init__(self, *, is_next_release: bool = False, has_previous: bool = False) -> None:
        """With `is_next_release`, the hosts have the Debian after that of this machine.

        With `has_previous`, they can install the previous release of flowctl.
        """
        need(podman.is_installed(), "podman, and the rights of root")
        need_program("debootstrap", _INSTALL)
        need_program("dpkg-scanpackages", _INSTALL)
        self._system = downloads.fresh_next_system() if is_next_release else downloads.system()
        self._mounts = {"apt": self._system / "apt", "wheels": downloads.wheels()}
        if has_previous:
            self._mounts["previous"] = downloads.previous_wheels(is_next_release=is_next_release)
        self.python_packages = downloads.python_packages()
        self.is_next_release = is_next_release
        self._subnet, self._subnet_lock = _reserve_subnet()
        self.engine = Podman()
        self.shared = self.engine.folder / "shared"
        """A folder that has the same path on the administrator's machine."""
        self.shared.mkdir()
        self.hosts: list[str] = []
        self.silent_since: dict[str, float] = {}
        """When each host was cut off or lost its power, in seconds since 1970."""
        # All podmans of a machine share the record of addresses, by the name of the network.
        self._network = self.engine.folder.name
        self.engine.run("import", "--quiet", str(downloads.system() / "root.tar"), _IMAGE)
        self._host_image = f"{_IMAGE}-next" if is_next_release else _IMAGE
        if is_next_release:
            self.engine.run("import", "--quiet", str(self._system / "root.tar"), self._host_image)
        self.engine.run(
            "network", "create", "--internal", "--disable-dns", "--subnet", f"{self._subnet}.0/24", self._network
        )  # fmt: skip
        self._start_admin()
        self._public_key = self.sh(ADMIN, _PREPARE_ADMIN)

    @classmethod
    def for_members(cls) -> Site:
        """Return hosts that can get new replicated servers, which Debian 12 cannot."""
        return cls(is_next_release=downloads.codename() == "bookworm")

    def address(self, name: str) -> str:
        """Return the IP address of a machine."""
        return f"{self._subnet}.{10 + (ADMIN, *HOSTS).index(name)}"

    def start(self, *names: str) -> None:
        """Boot fresh hosts, and wait until they accept logins."""
        for name in names:
            ids = f"0:{_FIRST_ID}:65536"
            self.engine.run(
                "create", *self._common_options(name), "--uidmap", ids, "--gidmap", ids,
                "--cap-add", "SYS_ADMIN,SYS_PTRACE,NET_ADMIN,AUDIT_WRITE", "--systemd", "always",
                "--cgroupns", "private", "--tty",
                *(f"--volume={source}:/mnt/{target}:ro" for target, source in self._mounts.items()),
                self._host_image, "sh", "-ec", _BOOT,
            )  # fmt: skip
            self.hosts.append(name)
            self.power_on(name)
            host_key = self.sh(name, _PREPARE_HOST, self._public_key)
            known = f"{name},{self.address(name)} {host_key}"
            self.sh(ADMIN, 'echo "$1" >> ~/.ssh/known_hosts', known)

    def power_on(self, *names: str) -> None:
        """Boot hosts that are off, and wait until they accept logins."""
        for name in names:
            self.silent_since.pop(name, None)
            self.engine.run("init", name)
            _delegate_control_group(self.engine.run("inspect", "--format={{.State.Pid}}", name))
        self.engine.run("start", *names)
        for name in names:
            self._await_logins(name)

    def _await_logins(self, name: str) -> None:
        def accepts_logins() -> bool:
            done = self.run(name, "systemctl", "is-active", "ssh", "systemd-user-sessions")
            assert done.returncode != _NOT_RUNNING, self.engine.run("logs", name)
            return done.stdout.split() == ["active", "active"]

        until(accepts_logins, f"{name} accepts logins", pause=0.5)

    def power_off(self, name: str) -> None:
        """Shut a host down in order, and wait until it is off."""
        self.engine.run("kill", "--signal", "RTMIN+4", name)  # what `systemctl poweroff` does
        self.engine.run("wait", name, timeout=LONG)

    def cut_power(self, *names: str) -> None:
        """End all processes of hosts at once; their addresses then are silent."""
        self.disconnect(*names)  # or this machine's kernel would close their connections in order
        self.engine.run("kill", *names)
        self.engine.run("wait", *names)

    def disconnect(self, *names: str) -> None:
        """Let hosts drop all packets from and to the other machines."""

        def drop_link(name: str) -> None:
            self.silent_since[name] = float(self.sh(name, "ip link set eth0 down; date +%s.%N"))

        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(drop_link, names))

    def reconnect(self, name: str) -> None:
        """Undo `disconnect`."""
        self.sh(name, "ip link set eth0 up")
        del self.silent_since[name]

    def reboot(self, name: str) -> None:
        """Shut a host down in order, and boot it again."""
        self.power_off(name)
        self.power_on(name)

    def remove(self, *names: str) -> None:
        """Destroy hosts at once; `start` makes fresh ones with their names."""
        # In one step, the removal can find /dev/shm busy while podman still cleans up after the exit.
        self.engine.run("stop", "--ignore", "--time", "0", *names)
        with suppress(AssertionError):  # rarely it is still busy, after the container is gone
            self.engine.run("rm", "--force", *names)
        self.engine.run("rm", "--force", "--ignore", *names)
        self.hosts = [name for name in self.hosts if name not in names]

    def set_aside(self, name: str) -> str:
        """Move a host that is off to another address, and return the new name of its container.

        The host keeps its own name and its disk, and `start` can make a namesake.
        """
        former = f"former-{name}"
        self.engine.run("rename", name, former)
        self.engine.run("network", "disconnect", self._network, former)
        self.engine.run("network", "connect", "--ip", f"{self._subnet}.99", self._network, former)
        self.hosts.remove(name)
        return former

    def upgrade_system(self, name: str) -> list[str]:
        """Upgrade a host to the next Debian, reboot it, and return the packages that have failed."""
        self.engine.run("cp", str(downloads.next_system()), f"{name}:/srv/apt")
        failed = self.sh(name, _UPGRADE_SYSTEM).split()
        self.reboot(name)
        return failed

    def command(
        self, name: str, *words: str, env: Mapping[str, str] | None = None, folder: Path | str = "/"
    ) -> list[str]:
        """Return the command line that runs a program as root on a machine."""
        variables = [f"--env={key}={value}" for key, value in (env or {}).items()]
        settings = [f"{key}={value}" for key, value in self.engine.environ.items()]
        options = ["--interactive", "--workdir", str(folder), *variables]
        return ["env", *settings, "podman", "exec", *options, name, *words]

    def run(
        self,
        name: str,
        *words: str,
        env: Mapping[str, str] | None = None,
        folder: Path | str = "/",
        stdin: str = "",
    ) -> subprocess.CompletedProcess[str]:
        """Run a program as root on a machine."""
        return subprocess.run(
            self.command(name, *words, env=env, folder=folder),
            input=stdin, capture_output=True, text=True, timeout=LONG, check=False,
        )  # fmt: skip

    def sh(self, name: str, script: str, *arguments: str) -> str:
        """Run a shell script that must succeed, and return its output."""
        done = self.run(name, "sh", "-ec", script, "sh", *arguments)
        assert done.returncode == 0, f"{name}: {script}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def close(self) -> None:
        """Destroy all machines."""
        with closing(self._subnet_lock):
            self.engine.close()

    def _start_admin(self) -> None:
        folders = {ROOT, Path(sys.prefix), self.shared, self.python_packages}
        if sys.base_prefix != "/usr":
            folders.add(Path(sys.base_prefix))
        volumes = [f"--volume={folder}:{folder}" for folder in sorted(folders)]
        path = f"PATH={Path(sys.executable).parent}:/usr/sbin:/usr/bin"
        self.engine.run(
            "run", "--detach", "--init", *self._common_options(ADMIN), *volumes,
            "--env", path, "--env", "LANG=C.UTF-8", _IMAGE, "sleep", "infinity",
        )  # fmt: skip

    def _common_options(self, name: str) -> Sequence[str]:
        names = [f"--add-host={other}:{self.address(other)}" for other in HOSTS if other != name]
        # Fixed, as the others remember it across a reboot.
        hardware = f"02:00:00:00:00:{self.address(name).rpartition('.')[2]}"
        return [
            "--name", name, "--hostname", name, "--network", self._network, "--ip", self.address(name),
            "--mac-address", hardware, "--dns", "none", "--http-proxy=false", *names,
            # Otherwise all containers together get as much CPU time as one other program.
            "--cgroup-parent", "/",
        ]  # fmt: skip
