"""Records in the cache which of its folders are in use, since several agents may share it.

    uses/KEY.json       the parts of one environment
    claims/AGENT.json   the environments that one agent needs; it holds while the agent is down
    running/            a locked file for each running build

A build updates the modification time of each folder that it uses, under the lock of that folder.
Its agent claims the result before the build ends. So a folder is unused if no claim names it, and
it is older than all running builds.
"""

import os
import re
import secrets
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from agentd.provisioning.builds import build_lock, is_locked
from flowctl.base import decoding
from flowctl.base.clock import Clock
from flowctl.base.system.files import write_atomically

DIGEST = re.compile("[0-9a-f]{24}")
"""The beginning of all names that agents create in the cache, which may have other content."""
KEEP_UNUSED = 7 * 24 * 3600.0
"""Seconds for which an unused environment is kept, and the claims of an agent that is down."""
KEEP_UNCLAIMED = 2 * 3600.0
"""Least seconds for which an environment is kept if its builder makes no claims.

Such builders are tests that run tasks in their own process, and agents of earlier releases, which
mark their environments as used each hour.
"""
_TIME_TO_LOCK = 60.0
"""Seconds after which a file in `running` that is not locked is that of a dead build."""


class Parts(msgspec.Struct, frozen=True):
    """The parts of an environment; the modification time of this record is that of its last use."""

    venv: str = ""
    commit: str = ""
    """The folder of the checkout."""
    mirror: str = ""
    image: str = ""
    """The id of the container image."""
    python: str = ""
    """The folder of the interpreter that is mounted in containers."""
    is_claimed: bool = False
    """Whether its last builder claims it for as long as it needs it."""

    @property
    def names(self) -> set[str]:
        """The names of the folders, and the id of the image."""
        return {self.venv, self.commit, self.mirror, self.image, self.python} - {""}


class Claim(msgspec.Struct, kw_only=True):
    """An environment that a deployment needs."""

    folders: dict[str, int]
    """The inodes of the folders that executors read, by their paths in the cache."""
    generation: int = 0
    """The latest generation of the processor that it was built for."""
    earlier_pids: tuple[int, ...] = ()
    """The executors that ran before it was built, and so do not use it."""
    last_pids: tuple[int, ...] | None = None
    """The executors that may still use it; None while further ones may start with it."""


class DeploymentClaims(msgspec.Struct):
    """What one deployment needs."""

    environments: dict[str, Claim] = {}
    """By key."""
    versions: list[str] = []
    """The keys of the environments of its previous and its current version."""
    processor: str = ""
    """The ID of its processor."""
    removed_at: float = 0.0
    """When the deployment was removed, as a timestamp; 0 while it exists."""


class AgentClaims(msgspec.Struct):
    """What one agent needs."""

    deployments: dict[str, DeploymentClaims] = {}
    temporary_home: str = ""
    """For a private instance, a folder that is deleted when the instance ends."""


class Usage(NamedTuple):
    """What is known about the use of the folders and images of a cache, by their names."""

    needed: set[str]
    last_used: dict[str, float]
    busy_since: float
    """When the oldest running build began; infinite if none runs."""


def record(cache: Path, key: str, parts: Parts) -> None:
    """Record the parts of an environment, and that it is used now."""
    _write(cache / "uses" / f"{key}.json", parts)


def mark_claimed(cache: Path, key: str) -> None:
    """Record that an environment is unused as soon as no agent claims it."""
    parts = _read(cache / "uses" / f"{key}.json", Parts)
    record(cache, key, msgspec.structs.replace(parts, is_claimed=True))


def renew(cache: Path, keep: Collection[str], now: float) -> None:
    """Mark the environments in `keep` as used, and delete the records and claims that expired."""
    for file in [*(cache / "uses").glob("*.json"), *(cache / "claims").glob("*.json")]:
        with suppress(FileNotFoundError):  # another agent was faster
            if file.stem in keep:
                os.utime(file, (now, now))
            elif DIGEST.match(file.name) and file.stat().st_mtime < now - KEEP_UNUSED:
                file.unlink()


def claims_file(cache: Path, agent_id: str) -> Path:
    """Return the file with the claims of an agent."""
    return cache / "claims" / f"{agent_id}.json"


def read_claims(file: Path) -> AgentClaims:
    """Return the claims in a file; none if it is missing or damaged."""
    return _read(file, AgentClaims)


def write_claims(file: Path, claims: AgentClaims) -> None:
    """Replace the claims of an agent."""
    _write(file, claims)


@contextmanager
def running_build(cache: Path, clock: Clock) -> Iterator[None]:
    """Keep all folders that are created or used from now on, until the block ends."""
    cache.mkdir(mode=0o700, parents=True, exist_ok=True)
    name = secrets.token_hex(12)
    try:
        with build_lock(cache / "running" / name, clock=clock):
            yield
    finally:
        (cache / "running" / f".{name}.lock").unlink(missing_ok=True)


def busy_since(cache: Path, now: float) -> float:
    """Return when the oldest running build began; infinite if none runs."""
    oldest = inf
    for lock in (cache / "running").glob(".*.lock"):
        with suppress(FileNotFoundError):  # the build has just ended
            began = lock.stat().st_mtime
            if is_locked(lock.with_name(lock.stem.removeprefix("."))):
                oldest = min(oldest, began)
            elif began < now - _TIME_TO_LOCK:
                lock.unlink()
    return oldest


def read_usage(cache: Path, keep: Collection[str], now: float) -> Usage:
    """Return the use of a cache; the environments in `keep` count as claimed."""
    # First, so that the claims include the result of each build that no longer runs.
    oldest_build = busy_since(cache, now)

    keys = set(keep)
    needed: set[str] = set()
    for key, claim in _valid_claims(cache, now):
        keys.add(key)
        needed |= {Path(folder).name for folder in claim.folders}

    last_used: dict[str, float] = {}
    for file in (cache / "uses").glob("*.json"):
        with suppress(FileNotFoundError):
            used_at = file.stat().st_mtime
            parts = _read(file, Parts)
            if file.stem in keys or (not parts.is_claimed and used_at >= now - KEEP_UNCLAIMED):
                needed |= parts.names
            last_used |= {name: max(used_at, last_used.get(name, 0.0)) for name in parts.names}
    return Usage(needed, last_used, oldest_build)


def _valid_claims(cache: Path, now: float) -> Iterator[tuple[str, Claim]]:
    for file in (cache / "claims").glob("*.json"):
        with suppress(FileNotFoundError):
            claims = read_claims(file)
            has_ended = claims.temporary_home and not Path(claims.temporary_home).exists()
            if not has_ended and file.stat().st_mtime >= now - KEEP_UNUSED:
                for deployment in claims.deployments.values():
                    yield from deployment.environments.items()


def _read[T](file: Path, kind: type[T]) -> T:
    try:
        return decoding.decode(file.read_bytes(), kind)
    except FileNotFoundError, msgspec.MsgspecError:
        return kind()


def _write(file: Path, value: object) -> None:
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(file, msgspec.json.encode(value), is_durable=False)
