"""Finds and stops the workers on this machine whose agent no longer runs.

A worker outlives its agent by minutes, so that a restart of the agent interrupts no call.
"""

import signal
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote

from flowctl.base.clock import Clock
from flowctl.base.config.paths import Paths
from flowctl.base.daemons.workers import CUT_SIGNAL, agent_lock, is_locked, running_workers
from flowctl.services.daemons.local_daemons import Member
lazy from flowctl.services.daemons import local_daemons


def find(paths: Paths) -> dict[Member, Path]:
    """Return the workers of this home that have no agent, each with its heartbeat file."""
    orphans = {}
    for worker in running_workers():
        folder = worker.assignment.parent
        is_ours = folder.is_absolute() and folder.parent.resolve() == paths.run.resolve()
        if is_ours and not is_locked(agent_lock(folder)):
            name = unquote(worker.assignment.stem)
            started = local_daemons.start_of(worker.pid)
            member = Member(name=name, program="worker", pid=worker.pid, started=started, log="")
            orphans[member] = worker.assignment.with_suffix(".status")
    return orphans


def stop(workers: Mapping[Member, Path], clock: Clock, *, force: bool) -> list[Member]:
    """Stop workers that `find` has returned; return the workers that had to be killed.

    Running calls finish first, unless `force` interrupts them.
    """
    for worker in workers:
        local_daemons.signal_member(worker, CUT_SIGNAL if force else signal.SIGTERM)
    return local_daemons.await_end(workers, clock, lambda: None)
