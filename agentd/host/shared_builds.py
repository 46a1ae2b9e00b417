"""Closes the code and the packages in the cache that releases up to 0.9.0 have opened to all users.

Apps can pass the folders of the cache, and so could read such a build if they knew its name.
"""

import stat
from contextlib import suppress
from pathlib import Path

from agentd.execution.identity import read_identity
from agentd.host import cache_use
from flowctl.base.clock import Clock
from flowctl.base.daemons.workers import running_workers
from flowctl.errors import Misconfigured

_PARTS = ("checkouts", "venvs", "downloads")


def close(cache: Path, clock: Clock) -> bool:
    """Close these folders, and return whether some stay open because a worker may need them."""
    shared = [path for part in _PARTS for path in (cache / part).glob("*") if _is_shared(path)]
    needed: set[str] = set()
    if shared and _has_worker_without_sandbox(cache):
        needed = cache_use.read_usage(cache, (), clock.now().timestamp()).needed

    for path in shared:
        if path.name not in needed:
            with suppress(FileNotFoundError):
                path.chmod(stat.S_IMODE(path.stat().st_mode) & ~stat.S_IRWXO)
    return any(path.name in needed for path in shared)


def _is_shared(path: Path) -> bool:
    with suppress(FileNotFoundError):
        mode = path.lstat().st_mode
        return stat.S_ISDIR(mode) and bool(mode & stat.S_IROTH)
    return False


def _has_worker_without_sandbox(cache: Path) -> bool:
    for worker in running_workers():
        with suppress(Misconfigured):  # it is a spare one, or has just ended
            identity = read_identity(str(worker.assignment))
            if identity.sandbox is None and identity.cache == str(cache):
                return True
    return False
