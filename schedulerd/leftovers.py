"""Removes the tasks that a withdrawn canary has added, once no run needs them.

Until then, the code of the canary serves them (`flowctl/recipe/changes/leftovers.py`).
"""

import logging
from collections.abc import Iterator
from datetime import timedelta

from flowctl.model.addresses import SocketName, named_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.rollouts import Leftovers
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.queues import backlog, needed_steps

log = logging.getLogger(__name__)

INTERVAL = 5.0
"""Seconds between looks while there are leftovers."""
QUIET = timedelta(seconds=15)
"""The time without a call after which no worker has one that is not on record yet."""


def remove_unneeded(control: Control, term: int | None) -> int:
    """Remove the leftovers that nothing needs, and return the number of those that stay.

    Raises:
        Conflict: this scheduler no longer leads.
    """
    staying = 0
    for leftovers in control.store.rollouts.leftovers():
        if any(_uses(control, leftovers)):
            staying += 1
        else:
            control.store.rollouts.remove_leftovers(leftovers.rollout, term=term)
            log.info("removed the tasks of the withdrawn canary %s", leftovers.rollout.name)
    return staying


def _uses(control: Control, leftovers: Leftovers) -> Iterator[object]:
    """Yield what may still need leftovers, in the order in which work passes; empty means none."""
    rollout = leftovers.rollout
    network = rollout.network
    quiet_since = control.clock.now() - QUIET
    yield rollout.ended_at and rollout.ended_at > quiet_since

    def find(call_filter: CallFilter) -> object:
        return control.store.traffic.calls.page_after(call_filter)[0]

    running = (CallStatus.RUNNING,)
    yield find(CallFilter(network=network, version=rollout.version, status=running, limit=1))

    names = [name for kind, name in leftovers.keys if kind in ("socket", "plug")]
    queues = [named_queue(network, name) for name in names]
    yield backlog.count_left_by_removal(control, queues)
    yield needed_steps.runs_by_queue(control, queues)
    for socket in map(SocketName, leftovers.sockets):
        yield find(CallFilter(network=network, socket=socket, since=quiet_since, limit=1))
