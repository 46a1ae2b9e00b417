"""Removal of containers whose worker has ended.

Normally they end with their worker, and the engine removes them. Some remain if the engine was
killed as well, or if the host lost power.
"""

import logging
import subprocess
import threading
from collections.abc import Callable, Collection
from pathlib import Path

from agentd.containers.engine import (
    BUILD,
    OWNER_LABEL,
    WORKER_LABEL,
    engine_environment,
    find_engine,
)
from agentd.containers.images import FOLDER
from flowctl.base.system import procfs

_log = logging.getLogger(__name__)
_SECONDS = 60.0


def remove_in_background(cache: Path, owner: Path, living: Callable[[], Collection[str]]) -> None:
    """Remove the containers of the agent with the folder `owner` whose worker is not in `living`.

    Those of builds are removed if the agent that built has ended.

    `living` returns the tokens of the present workers. It is called after the containers were
    listed, and workers are in it before they start one.
    """
    # Without the folder, this host has had no containers.
    if (cache / FOLDER).is_dir() and (engine := find_engine()):
        threading.Thread(
            target=_remove, args=(engine, owner, living), name="containers", daemon=True
        ).start()


def _remove(engine: str, owner: Path, living: Callable[[], Collection[str]]) -> None:
    try:
        container_ids = _run(
            engine, "ps", "--all", "--quiet", f"--filter=label={OWNER_LABEL}"
        ).split()
        if not container_ids:
            return

        labels = " ".join(
            f'{{{{index .Config.Labels "{name}"}}}}' for name in (WORKER_LABEL, OWNER_LABEL)
        )
        listed = _run(
            engine, "container", "inspect", f"--format={{{{.Id}}}} {labels}", *container_ids
        )

        living_workers = living()
        stale = []
        for line in listed.splitlines():
            container, worker, place = line.split(" ", 2)
            has_worker_ended = place == str(owner) and worker not in living_workers
            if has_worker_ended or (place == BUILD and not procfs.exists(worker)):
                stale.append(container)

        if stale:
            _run(engine, "rm", "--force", *stale)
            _log.info("removed %d containers of workers that have ended", len(stale))
    except (OSError, subprocess.SubprocessError) as error:
        _log.warning("cannot remove containers of workers that have ended: %s", error)


def _run(engine: str, *arguments: str) -> str:
    """Return the output of the engine; one container that is gone meanwhile is no failure."""
    done = subprocess.run(
        [engine, *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=engine_environment(),
        text=True,
        timeout=_SECONDS,
        check=False,
    )
    return done.stdout
