"""Private instances: clusters for one command or test, such as `flowctl run`, `dev` or a trial.

The database and the broker of such a cluster are in a separate folder, its `FLOWCTL_HOME`. Only the
cache is shared with the user's cluster.
"""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from flowctl.base.config.contexts import DEFAULT
from flowctl.base.config.settings import Settings, load
from flowctl.base.system import file_locks, users
from flowctl.base.system.processes import kill_tree
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import Control, open_control
from flowctl.services.daemons.host_limits import usable_cores
lazy from flowctl.services.daemons import local_daemons

_SHARED_CLUSTER_VARIABLES = frozenset(
    f"FLOWCTL_{name}"
    for name in (
        "STATE",
        "BROKER",
        "SSH",
        "DATA",
        "CONFIG",
        "LOGS",
        "RUN",
        "NETWORK",
        "SECRET_KEYS",
        "REQUIRED",
        "READONLY",
        "ADAPTORS",
    )
) | {"CREDENTIALS_DIRECTORY"}
"""Environment variables that are about the shared instance, not about a private one."""
_PREFIX = "flowctl-run-"
_OWNER_LOCK = "owner.lock"
"""A file in each temporary home, locked by the process that will delete the home."""
_empty_state: list[bytes] = []
"""The first database that this process made.

Tests need many, and a copy is faster than migrations.
"""


@contextmanager
def private_home(
    environ: Mapping[str, str] | None = None, *, keep: bool = False
) -> Iterator[Settings]:
    """Create a temporary home for a `with` block; `keep` does not delete it."""
    folder = Path(tempfile.mkdtemp(prefix=_PREFIX))
    with ExitStack() as stack:
        if not keep:
            stack.callback(shutil.rmtree, folder, ignore_errors=True)
            # Others see the file only when it is locked. Some file systems have no locks or links.
            with suppress(OSError):
                lock = stack.enter_context((folder / f".{_OWNER_LOCK}").open("wb"))
                file_locks.lock(lock.fileno())
                os.link(lock.name, folder / _OWNER_LOCK)
        _remove_leftovers(folder.parent)
        settings = private_settings(folder, os.environ if environ is None else environ)
        mark_private(settings, "temporary")  # one name, so that runs do not fill the cache
        yield settings


def mark_private(settings: Settings, name: str) -> None:
    """Keep an instance from the checkouts of the cluster whose cache it shares."""
    settings.paths.data.mkdir(mode=0o700, parents=True, exist_ok=True)
    settings.paths.private_mark.write_text(name)


def _remove_leftovers(parent: Path) -> None:
    """Delete this user's temporary homes whose process was killed: they may hold inputs."""
    for home in parent.glob(f"{_PREFIX}*"):
        with suppress(OSError):  # in use, kept, or gone
            if home.lstat().st_uid == users.own_id() and not file_locks.is_held(home / _OWNER_LOCK):
                shutil.rmtree(home, ignore_errors=True)


def private_settings(home: Path, environ: Mapping[str, str]) -> Settings:
    """Return the settings of a private home, whatever cluster the environment or project sets."""
    inherited = {
        key: value for key, value in environ.items() if key not in _SHARED_CLUSTER_VARIABLES
    }
    cache = load(environ).paths.cache  # environments are built once and shared
    private = {"FLOWCTL_HOME": str(home), "FLOWCTL_CACHE": str(cache), "FLOWCTL_CONTEXT": DEFAULT}
    return load({**inherited, **private})


def create_state(settings: Settings) -> None:
    """Create the state of a private home."""
    settings.paths.make()
    file = settings.paths.data / "state.db"
    if not file.exists():
        if _empty_state:
            file.write_bytes(_empty_state[0])
        else:
            with open_control(settings) as control:
                control.store.migrate()
            _empty_state.append(file.read_bytes())


@contextmanager
def private_control(settings: Settings, name: str) -> Iterator[Control]:
    """Create the state of a private home, and open it for a `with` block."""
    create_state(settings)
    with open_control(settings, name=name) as control:
        yield control


def needed_slots(spec: NetworkSpec) -> int:
    """Return the number of slots for a recipe that has the machine for itself.

    All processors need slots, or the flow would stall; most of them are idle most of the time.
    """
    needed = sum(
        processor.executors_for(processor.scale.max if processor.scale else processor.concurrency)
        for processor in spec.processors
    )
    return max(needed, usable_cores())


@contextmanager
def running_daemons(
    settings: Settings,
    control: Control,
    *,
    slots: int,
    interrupt: bool = False,
    environment: Mapping[str, str] = {},
) -> Iterator[Control]:
    """Run a scheduler and one agent for a `with` block.

    `interrupt` ends running calls at the end of the block.
    """
    request = local_daemons.StartRequest(
        agents=("local",), slots=slots, environment={**environment}
    )
    daemons = local_daemons.start(settings, request, detached=False)
    force = interrupt
    try:
        local_daemons.await_ready(control, daemons)
        yield control
    except BaseException:
        # Results of calls that still run are not used, so do not wait for them.
        force = True
        raise
    finally:
        local_daemons.stop(settings.paths, daemons, control.clock, force=force)
        end_workers(settings.paths.run)


def end_workers(folder: Path) -> None:
    """Kill the workers that a killed agent left in a private home.

    They would write its files again.
    """
    for file in folder.glob("agentd-*/*.status"):
        with suppress(OSError, ValueError, KeyError):
            kill_tree(json.loads(file.read_bytes())["pid"], f"{folder}/")
