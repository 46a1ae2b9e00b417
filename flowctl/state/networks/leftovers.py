"""The leftovers of withdrawn canaries (`recipe/changes/leftovers.py`) in the database.

The row of the rollout lists them, and `flow_queries.spec` omits them. So plans, versions and
exports do not have them, while senders and workers do. A release that adds such an object takes it
over, with its waiting calls.
"""

from collections.abc import Collection

from msgspec.structs import replace

from flowctl.errors import Refused
from flowctl.model.cluster.rollouts import Leftovers, Rollout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import Changes, as_update, diff, objects_of
from flowctl.recipe.changes.leftovers import Key, among, without
from flowctl.state.db import old_processes
from flowctl.state.db.database import Database
from flowctl.state.db.rows import bump_revision, load, select, update, within
from flowctl.state.db.tables import HAS_LEFTOVERS, RolloutRow
lazy from flowctl.state.networks import changed_plugs, flow_queries, moved_sockets


def read(database: Database, network: str = "") -> list[Leftovers]:
    """Return the leftovers in a network, or in all; those of the latest canary are first."""
    where = HAS_LEFTOVERS, *within(RolloutRow, network=network)
    keys = dict(select(database, [RolloutRow.id, RolloutRow.leftovers], *where))
    order = (RolloutRow.version.desc(),)
    rollouts = load(database, Rollout, RolloutRow, *where, order=order) if keys else []
    return [Leftovers(rollout, keys[rollout.id]) for rollout in rollouts if rollout.id in keys]


def of_withdrawal(
    database: Database, rollout: Rollout, successor: NetworkSpec | None
) -> tuple[Key, ...]:
    """Return what stays of a canary that is withdrawn now, and that its successor lacks."""
    if rollout.serving_at is None or not rollout.new_sockets:
        return ()
    try:
        old_processes.refuse_older(database.unlimited, "a leftover")
    except Refused:  # older workers would look for these functions in the stable code
        return ()

    present = objects_of(flow_queries.spec(database, rollout.network))
    return among(rollout.tried, present.keys() - objects_of(successor).keys())


def take_over(database: Database, changes: Changes) -> Changes:
    """Return changes in which the additions of leftovers are updates, which keep their rows."""
    added = {(change.kind, change.name) for change in changes.changes if change.action == "add"}
    concerned = [
        leftovers
        for leftovers in (read(database, changes.network) if added else ())
        if added.intersection(leftovers.keys)
    ]
    if not concerned:
        return changes

    stored = objects_of(flow_queries.spec_with_leftovers(database, changes.network))
    for rollout, keys in concerned:
        others = set(keys) - added
        remaining = among(rollout.tried, others)
        _remove(database, rollout.network, others.difference(remaining))
        _write(database, rollout, remaining)

    taken = added & stored.keys() & {key for leftovers in concerned for key in leftovers.keys}
    rewritten = (
        as_update(change, stored[key]) if (key := (change.kind, change.name)) in taken else change
        for change in changes.changes
    )
    return replace(changes, changes=tuple(rewritten))


def remove(database: Database, rollout: Rollout) -> None:
    """Remove the leftovers of a canary; the desired state must be locked."""
    for leftovers in read(database, rollout.network):
        if leftovers.rollout.id == rollout.id:
            _write(database, rollout, ())  # first, since that gives a scheduler its rights
            _remove(database, rollout.network, leftovers.keys)
            bump_revision(database, rollout.network)


def _write(database: Database, rollout: Rollout, keys: tuple[Key, ...]) -> None:
    update(database, RolloutRow, [RolloutRow.id == rollout.id], leftovers=keys)


def _remove(database: Database, network: str, keys: Collection[Key]) -> None:
    stored = flow_queries.spec_with_leftovers(database, network)
    # Their processors keep their executors, and their versions.
    changes = diff(stored, without(stored, keys))
    removals = tuple(change for change in changes.changes if change.action == "remove")
    if removals:
        changes = replace(changes, changes=removals)
        moved_sockets.carry_out_all(database, changes)
        changed_plugs.update_waiting_calls(database, changes)
