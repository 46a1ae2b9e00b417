"""A person who operates bare hosts from the administrator's machine."""

import json
import os
import re
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.bare_hosts.machines import ADMIN, Site
from tests.support.cluster import until
from tests.support.command import ROOT

SERVERS_HOST = "h1"
BALANCE_LIMIT = 120


class Administrator:
    """Has a home folder of their own, so that they share no files with a colleague."""

    def __init__(self, site: Site, name: str = "first") -> None:
        self.site = site
        self.home = site.shared / name
        self.home.mkdir()
        # Their machine has no internet either, so they have copied these files.
        (self.home / ".cache/flowctl").mkdir(parents=True)
        (self.home / ".cache/flowctl/host-python").symlink_to(site.python_packages)
        self.env = {"HOME": str(self.home)}

    def attempt(
        self,
        *words: str,
        program: Sequence[str] = ("flowctl",),
        folder: Path | None = None,
        stdin: str = "",
        **env: str,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of flowctl, with further variables."""
        return self.site.run(
            ADMIN, *program, *words, env=self.env | env, folder=folder or self.home, stdin=stdin
        )

    def run(
        self,
        *words: str,
        program: Sequence[str] = ("flowctl",),
        folder: Path | None = None,
        stdin: str = "",
    ) -> subprocess.CompletedProcess[str]:
        """Run a command that must succeed."""
        done = self.attempt(*words, program=program, folder=folder, stdin=stdin)
        assert done.returncode == 0, f"{' '.join(words)}:\n{done.stdout}{done.stderr}"
        return done

    def listing(self, kind: str) -> list[dict[str, Any]]:
        """Return the objects of `flowctl ls`."""
        items: list[dict[str, Any]] = json.loads(self.run("ls", kind, "-o", "json").stdout)["items"]
        return items

    def executors(self) -> Counter[str]:
        """Return the number of ready executors by agent."""
        found: Counter[str] = Counter()
        for worker in self.listing("workers"):
            if worker["status"] == "running":
                found[worker["agent"]] += worker["executors"]
        return +found

    def await_balance(self, hosts: Sequence[str], total: int) -> None:
        """Wait until just these hosts have all executors, and differ by at most one."""
        seen: Counter[str] = Counter()

        def is_balanced() -> bool:
            nonlocal seen
            seen = self.executors()
            counts = [seen[host] for host in hosts]
            return sum(counts) == seen.total() == total and max(counts) - min(counts) <= 1

        try:
            until(is_balanced, f"{', '.join(hosts)} are balanced", timeout=BALANCE_LIMIT, pause=2)
        except AssertionError as error:
            error.add_note(f"executors: {dict(seen)}")
            raise


def manual(page: str, beginning: str) -> list[str]:
    """Return the words of the first command in a guide that begins with a text."""
    text = (ROOT / "docs/guides" / page).read_text()
    line = re.search(rf"^{re.escape(beginning)}.*", text, re.MULTILINE)
    assert line, beginning
    return shlex.split(line[0])


@dataclass
class Duration:
    """How long a step took; known after its end."""

    seconds: float = 0.0


@contextmanager
def timed(what: str) -> Iterator[Duration]:
    """Measure and show the duration of a `with` block."""
    duration = Duration()
    began = time.monotonic()
    yield duration
    duration.seconds = time.monotonic() - began
    show(f"{what}: {duration.seconds:.0f} s")


def show(figure: str) -> None:
    """Print a figure, with the load of this machine."""
    print(f"\n{figure} (load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores)", flush=True)
