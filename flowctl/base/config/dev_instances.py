"""The instances of `flowctl dev`, which senders in the same project find without a setting.

`flowctl dev` runs a private cluster for one network. While the cluster runs, it holds a lock on the
file `lock` in its folder, which contains the path of the project.
"""

import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from flowctl.base.config.contexts import DEFAULT
from flowctl.base.config.paths import find_paths
from flowctl.base.config.settings import Settings, load
from flowctl.base.system import file_locks
from flowctl.errors import Conflict


def home_of(network: str) -> Path:
    """Return the folder of the instance for a network."""
    return find_paths(os.environ).data / "dev" / network


@contextmanager
def running_alone(network: str, project: Path) -> Iterator[None]:
    """Mark the instance of a network as running for a project, during a `with` block.

    Raises:
        Conflict: it runs already.
    """
    with (home_of(network) / "lock").open("ab", buffering=0) as lock:
        if not file_locks.try_lock(lock.fileno()):
            remedy = "stop it in its terminal"
            raise Conflict(f"flowctl dev runs already for {network}", remedy=remedy)
        lock.truncate(0)
        lock.write(os.fsencode(project.resolve()))
        yield


def sender_settings() -> Settings:
    """Return the settings of this process.

    Unless they name a cluster, return those of the instance of its project.
    """
    settings = load()
    if settings.context != DEFAULT or settings.origin["state"] != "default":
        return settings
    for file in sorted(home_of("").glob("*/lock")):
        with suppress(OSError):
            project = os.fsdecode(file.read_bytes())
            if project and Path.cwd().is_relative_to(project) and file_locks.is_held(file):
                logging.getLogger("flowctl").info("sending to flowctl dev in %s", project)
                others = {k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")}
                return load(others | {"FLOWCTL_HOME": str(file.parent), "FLOWCTL_CONTEXT": DEFAULT})
    return settings
