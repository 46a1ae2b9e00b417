"""Which versions of a network were stable, and which of them have run.

A version is stable if it got all runs. That is not so for a canary before its promotion, nor for
what operators have changed in the meantime, since those versions contain the canary's code.
"""

from datetime import datetime
from itertools import pairwise

from flowctl.model.cluster.journal import WITHDRAW, Entry
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.states import ProcessorStatus
from flowctl.services.control import Control

_STATUS_EVENTS = 1000
_NOT_RUNNING = (ProcessorStatus.ERROR, ProcessorStatus.STARTING, ProcessorStatus.PENDING)


def last_version(control: Control, network: str) -> int:
    """Return the number of the latest version of a network; 0 if it has none."""
    entries = control.store.journal.entries(network=network, versions=True, limit=1)
    return entries[0].version if entries else 0


def canaries(control: Control, network: str) -> dict[int, Rollout]:
    """Return the rollout of each version or commit that was not stable, by the ID of its entry."""
    unpromoted = {
        rollout.version: rollout
        for rollout in control.store.rollouts.latest(network, None)
        if rollout.state is not RolloutState.PROMOTED
    }
    if not unpromoted:
        return {}

    by_entry = {}
    first: Entry | None = None
    for entry in control.store.journal.releases(network):
        if entry.version in unpromoted:
            first = entry
        elif first and (entry.action == WITHDRAW or entry.undoes == first.id):
            first = None
        if first:
            by_entry[entry.id] = unpromoted[first.version]
    return by_entry


def rollout_of(control: Control, network: str, version: int) -> Rollout | None:
    """Return the rollout in which a version ran; None if it was stable."""
    unstable = canaries(control, network)
    entries = control.store.journal.releases(network) if unstable and version else ()
    return next((unstable.get(entry.id) for entry in entries if entry.version == version), None)


def releases(control: Control, network: str) -> list[Entry]:
    """Return the stable versions, and the applies that have not changed them; oldest first."""
    unstable = canaries(control, network)
    return [entry for entry in control.store.journal.releases(network) if entry.id not in unstable]


def last_that_ran(control: Control, network: str) -> int:
    """Return the latest former version that was stable and ran until it was replaced; else 0."""
    unstable = canaries(control, network)
    versions = [entry for entry in control.store.journal.releases(network) if entry.version]
    events = control.store.events.list(
        kind="processor", action="status", network=network, newest=True, limit=_STATUS_EVENTS
    )

    def has_run(until: datetime) -> bool:
        notes = {event.object: event.note for event in events if event.at <= until}
        statuses = (note.partition(" -> ")[2].partition(":")[0] for note in notes.values())
        return not any(status in _NOT_RUNNING for status in statuses)

    for entry, successor in reversed(list(pairwise(versions))):
        if entry.id not in unstable and has_run(successor.at):
            return entry.version
    return 0
