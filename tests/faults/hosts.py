"""Hosts as network namespaces, with faults of their links, disks and clocks.

The namespace of the test run (`isolated`) contains the servers and the clients. Each host is connected
to it by a veth pair.
"""

import errno
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import psutil

SERVERS = "10.231.0.1"
"""The address of all servers; it exists only in the namespace of the test run."""
_numbers = count(1)


def is_isolated() -> bool:
    """Return whether this process runs in the namespaces that `isolated` made."""
    outside = os.environ.get("FAULTS_ISOLATED")
    return bool(outside) and outside != _network_of("self")


def run(*command: str, stdin: str = "") -> str:
    """Run a program that must succeed, and return its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def _network_of(pid: int | str) -> str:
    return str(Path(f"/proc/{pid}/ns/net").readlink())


class Host:
    """A network namespace with a host name and a home; `close` ends all its processes."""

    def __init__(self, name: str, home: Path) -> None:
        self.name, self.home = name, home
        self.env: dict[str, str] = {}
        """Further variables of its processes."""
        home.mkdir(mode=0o700, exist_ok=True)
        self._holder = subprocess.Popen(
            ["unshare", "--net", "--uts", "sh", "-c", f"hostname {name} && echo && exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline(), "no namespace"
        number = next(_numbers)
        self._link, near, self.address = f"host{number}", *(f"10.231.{number}.{n}" for n in (1, 2))
        outside = (
            f"link add {self._link} type veth peer name eth0 netns {self._holder.pid}\n"
            f"address add {near}/24 dev {self._link}\nlink set {self._link} up\n"
        )
        inside = (
            f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n"
            f"route add {SERVERS} via {near}\n"
        )
        run("ip", "-batch", "-", stdin=outside)
        run(*self.command("ip", "-batch", "-"), stdin=inside)

    def command(self, *words: str) -> list[str]:
        """Return the command line that runs a program on this host."""
        return ["nsenter", "--target", str(self._holder.pid), "--net", "--uts", *words]

    def processes(self) -> list[psutil.Process]:
        """Return the processes that were started on this host."""
        found, network = [], _network_of(self._holder.pid)
        for process in psutil.process_iter():
            with suppress(OSError):
                if process.pid != self._holder.pid and _network_of(process.pid) == network:
                    found.append(process)
        return found

    def fake_clock(self) -> None:
        """Let `set_clock` change the time of the processes that start from now on."""
        self.env |= fake_clock(self.home.with_suffix(".clock"))

    def set_clock(self, days: float) -> None:
        """Let the clock of this host differ from the real time."""
        set_clock(self.home.with_suffix(".clock"), days)

    def close(self) -> None:
        """End the processes and remove the link."""
        while left := self.processes():
            for process in left:
                with suppress(psutil.Error):
                    process.kill()
        run("ip", "link", "delete", self._link)
        self._holder.communicate()


@contextmanager
def drop_packets(*, host: Host | None = None, ports: tuple[int, ...] = ()) -> Iterator[None]:
    """Silently drop the packets between a host (or everyone) and these ports (or all), both ways.

    They are dropped on arrival, so that the sender gets no error from its own kernel.
    """
    assert host or ports
    assert is_isolated()
    table, listed = f"cut{next(_numbers)}", ", ".join(map(str, ports))
    to, back = (f"tcp {end} {{ {listed} }}" if ports else "" for end in ("dport", "sport"))
    if host is None:
        places = [(["nft"], f"{to} drop\n{back} drop", hook) for hook in ("input", "postrouting")]
    else:
        places = [
            (["nft"], f"ip saddr {host.address} {to} drop", "input"),
            (host.command("nft"), f"ip saddr {SERVERS} {back} drop", "input"),
        ]
    for nft, rules, hook in places:
        chain = f"chain cut {{\ntype filter hook {hook} priority 0\n{rules}\n}}"
        run(*nft, "-f", "-", stdin=f"table ip {table}{hook} {{\n{chain}\n}}\n")
    try:
        yield
    finally:
        for nft, _, hook in places:
            run(*nft, "delete", "table", "ip", f"{table}{hook}")


def fake_clock(file: Path) -> dict[str, str]:
    """Return the variables of processes whose clock `set_clock` sets; monotonic clocks stay real."""
    set_clock(file, 0)
    variables = {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME_TIMESTAMP_FILE": str(file),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    # An agent passes PYTHONPATH on to its workers, but not these variables.
    folder = file.with_suffix(".python")
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(
        "import os, sys\nif 'LD_PRELOAD' not in os.environ:\n"
        f"    os.execve(sys.executable, sys.orig_argv, os.environ | {variables!r})\n"
    )
    return variables | {"PYTHONPATH": str(folder)}


def set_clock(file: Path, days: float) -> None:
    """Set the difference from the real time; processes follow within a second."""
    aside = file.with_suffix(".new")
    aside.write_text(f"{round(days * 86_400):+d}\n")
    aside.replace(file)


@contextmanager
def small_disk(folder: Path, megabytes: int) -> Iterator[Path]:
    """Mount a file system of that size."""
    assert is_isolated()
    folder.mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "faults", str(folder))
    try:
        yield folder
    finally:
        run("umount", "--lazy", str(folder))


def enlarge(disk: Path) -> None:
    """Give a small disk more room than the alert `host-disk-low` demands; it takes no memory."""
    run("mount", "-o", "remount,size=2g", str(disk))


@contextmanager
def fill_disk(disk: Path, leave: int = 0) -> Iterator[None]:
    """Use up the free space of a small disk, except for `leave` megabytes."""
    assert disk.is_mount()
    ballast = disk / "ballast"
    with ballast.open("wb", buffering=0) as file:
        try:
            while not leave or shutil.disk_usage(disk).free >= leave << 20:
                file.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
    assert shutil.disk_usage(disk).free < max(leave, 1) << 20
    try:
        yield
    finally:
        ballast.unlink()
