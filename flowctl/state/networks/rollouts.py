"""Rollouts: their beginning, the readiness of their canaries, and their end.

The `generation` of a processor is that of its stable side, whose executors run on through the
beginning and through a withdrawal. A promotion increases it, and agents then replace the executors
as after any change of code.

`spec` has the code of the canary, and `stable` the previous code. From `serving_at` on, the canary
gets a share of the runs. The journal has the whole new version from the beginning, so a promotion
makes no version; `rollout_versions.py` derives both versions from the rows.
"""

from collections.abc import Collection
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.rollouts import (
    Leftovers,
    PlannedRollout,
    Rollout,
    RolloutState,
)
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import Network, NetworkSpec, Processor
from flowctl.model.states import HALTED, DeploymentStatus, ProcessorStatus
from flowctl.recipe.changes.diff import Changes, diff, differences, objects_of
from flowctl.state.db.database import Repository, reading, snapshot, writing
from flowctl.state.db.rows import (
    bump_revision,
    check_term,
    delete,
    exactly,
    insert,
    load,
    lock_desired_state,
    record,
    select,
    update,
    within,
    write_stamp,
)
from flowctl.state.db.tables import (
    HAS_LEFTOVERS,
    DeploymentRow,
    ProcessorRow,
    RolloutRow,
    WorkerRow,
)
from flowctl.state.db.traffic_tables import JournalRow
from flowctl.state.networks.apply_changes import last_version
from flowctl.state.networks.flows import Flows
from flowctl.state.networks.journal import Journal
lazy from flowctl.recipe.changes import canary_changes
lazy from flowctl.state.networks import (
    changed_plugs,
    embedded_networks,
    leftovers,
    moved_sockets,
    rollout_versions,
    version_commits,
)

KEPT = 20
"""Rollouts of each network whose records are kept."""
_NOTICE = timedelta(seconds=1)
"""Time in which all workers read that runs are divided, before the first one is."""
_ACTIVE = RolloutRow.ended_at.is_null()


class Rollouts(Repository):
    """The rollouts of networks."""

    @reading
    def active(self, network: str = "") -> list[Rollout]:
        """Return the rollouts whose two sides run, in a network or in all."""
        return self._load(_ACTIVE, *within(RolloutRow, network=network))

    @reading
    def latest(self, network: str = "", limit: int | None = KEPT) -> list[Rollout]:
        """Return the rollouts of a network, or of all, newest first."""
        return self._load(*within(RolloutRow, network=network), limit=limit)

    @reading
    def ended_since(self, moment: datetime) -> list[Rollout]:
        """Return the rollouts of all networks that have ended since a time, newest first."""
        return self._load(RolloutRow.ended_at >= moment)

    @reading
    def find(self, rollout_id: str) -> Rollout | None:
        """Return a rollout; None if it was deleted, as with its network."""
        return next(iter(self._load(RolloutRow.id == rollout_id)), None)

    @snapshot
    def leftovers(self, network: str = "") -> list[Leftovers]:
        """Return what withdrawn canaries have left for their runs, in a network or in all."""
        return leftovers.read(self.database, network)

    @writing
    def remove_leftovers(self, rollout: Rollout, *, term: int | None = None) -> None:
        """Remove what a withdrawn canary has left.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        lock_desired_state(self.database)
        leftovers.remove(self.database, rollout)

    def _load(self, *where: Any, limit: int | None = None) -> list[Rollout]:
        order = (RolloutRow.started_at.desc(), RolloutRow.version.desc())
        return load(self.database, Rollout, RolloutRow, *where, order=order, limit=limit)

    @snapshot
    def stable_spec(self, rollout: Rollout) -> NetworkSpec:
        """Return the network as the withdrawal of an active rollout would leave it."""
        return rollout_versions.stable(self.database, rollout)

    @snapshot
    def is_used(self, network: str) -> bool:
        """Return whether another network uses one as a processor, and so copies its new code."""
        return bool(embedded_networks.users(self.database.unlimited, network))

    @writing
    def begin(
        self,
        stable: NetworkSpec,
        target: NetworkSpec,
        planned: PlannedRollout,
        *,
        recipe: str = "",
        who: str = "",
    ) -> Network:
        """Store the trial of a new version; the present code keeps running beside it.

        Call it in the transaction that checks the revision, and records the version in the journal.
        Raises as `Flows.apply` does.
        """
        database = self.database
        name = target.name
        lock_desired_state(database)
        chosen = ProcessorRow.network == name, ProcessorRow.name.in_(list(planned.processors))
        sides = load(database, Processor, ProcessorRow, *chosen)

        trial = canary_changes.trial(stable, target, diff(stable, target), planned.processors)
        flows = Flows(database)
        # Not from `stable`: additions of a replaced canary may have stayed.
        network = flows.apply(diff(flows.spec(name), trial), expect=None, recipe=recipe)

        tried = diff(stable, trial)
        rollout = Rollout(
            id=new_id(),
            network=name,
            share=planned.share,
            within=planned.within,
            version=last_version(database, name) + 1,
            who=who,
            started_at=database.clock.now(),
            previous={processor.name: processor.network_version for processor in sides},
            new_sockets=tuple(change.name for change in tried.of("socket", "add")),
            followers=planned.followers,
            untested=planned.untested,
            tried=differences(tried),
            deferred=differences(diff(trial, target)),
        )
        for processor in sides:
            update(
                database,
                ProcessorRow,
                exactly(ProcessorRow, network=name, name=processor.name),
                generation=processor.generation,
                rollout=rollout.id,
                stable=processor.spec,
            )

        self._delete_old(name)
        insert(database, RolloutRow, [structs.asdict(rollout)])
        self._record(rollout, "started", f"canary for {planned.share:g}% of the runs")
        return network

    def _delete_old(self, network: str) -> None:
        """Delete old rollouts; a withdrawn one marks its version as long as that exists."""
        is_version = JournalRow.network == network, JournalRow.version > 0
        versions = {
            number for (number,) in select(self.database, [JournalRow.version], *is_version)
        }
        for old in self.latest(network, None)[KEPT - 1 :]:
            if old.state is RolloutState.PROMOTED or old.version not in versions:
                delete(self.database, RolloutRow, RolloutRow.id == old.id, ~HAS_LEFTOVERS)

    def observe(self, rollout: Rollout) -> str:
        """Return why the canary cannot run, if so; divide the runs once all workers loaded it."""
        failure, is_loaded = self._readiness(rollout)
        if is_loaded and not failure and rollout.serving_at is None:
            self._serve(rollout)
        return failure

    @snapshot
    def _readiness(self, rollout: Rollout) -> tuple[str, bool]:
        """Return the first error of a canary, and whether all workers have reported on it."""
        deployments = _serving(self._deployments(rollout.network, rollout.previous))
        fields = WorkerRow.deployment, WorkerRow.agent, WorkerRow.canary_error
        of_rollout = WorkerRow.network == rollout.network, WorkerRow.canary == rollout.id
        reports = select(self.database, fields, *of_rollout, order=(WorkerRow.deployment,))
        errors = [f"{name} on {agent}: {error}" for name, agent, error in reports if error]
        missing = {deployment.name for deployment in deployments} - {
            report[0] for report in reports
        }

        added = [c.name for c in rollout.tried if c.kind == "processor" and c.before is None]
        if added:
            where = ProcessorRow.network == rollout.network, ProcessorRow.name.in_(added)
            has_failed = ProcessorRow.status == ProcessorStatus.ERROR
            columns = ProcessorRow.name, ProcessorRow.error
            errors += map(": ".join, select(self.database, columns, *where, has_failed))
        return next(iter(errors), ""), not missing

    @writing
    def _serve(self, rollout: Rollout) -> None:
        lock_desired_state(self.database)
        where = [RolloutRow.id == rollout.id, _ACTIVE, RolloutRow.serving_at.is_null()]
        if update(self.database, RolloutRow, where, serving_at=self.database.clock.now() + _NOTICE):
            bump_revision(self.database)

    def _deployments(self, network: str, names: Collection[str]) -> list[Deployment]:
        where = DeploymentRow.network == network, DeploymentRow.processor.in_(list(names))
        return load(self.database, Deployment, DeploymentRow, *where)

    @writing
    def note(self, /, rollout: Rollout, *, term: int | None = None, **columns: Any) -> bool:
        """Write columns of a rollout, such as `evidence`; return False if it has ended.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        where = [RolloutRow.id == rollout.id, _ACTIVE]
        return bool(update(self.database, RolloutRow, where, **columns))

    @writing
    def end(
        self,
        rollout: Rollout,
        state: RolloutState,
        reason: str,
        entry: Entry,
        *,
        term: int | None = None,
        successor: NetworkSpec | None = None,
    ) -> bool:
        """Keep only one version, and add `entry` to the journal with the differences.

        Return False if the rollout had ended. The additions that a `successor` has too are left for
        the caller, who stores it in the same transaction: so they keep their pauses and addresses.
        Other additions may stay as `leftovers`.

        Raises:
            Conflict: another term has begun.
            Refused: another person locked one of its processors; or as `Flows.apply`, for the
                changes of a promotion.
        """
        check_term(self.database, term)

        def work() -> tuple[bool, Entry | None]:
            present = self.find(rollout.id)
            if not (present and present.is_active):
                return False, None

            # Before `note`, after which no version has the leftovers.
            newest = rollout_versions.newest(self.database, rollout.network, rollout)
            is_withdrawal = state is RolloutState.WITHDRAWN
            left = (
                leftovers.of_withdrawal(self.database, present, successor) if is_withdrawal else ()
            )
            self.note(rollout, state=state, reason=reason, ended_at=entry.at, leftovers=left)

            self._record(rollout, state, reason.partition("\n")[0])
            if state is RolloutState.PROMOTED:
                self._promote(rollout, newest)
                return True, entry

            changes = self._withdraw(rollout, newest, successor)
            commit = entry.checkout or version_commits.after_withdrawal(
                self.database, rollout.network, rollout.version
            )
            return True, structs.replace(entry, differences=differences(changes), checkout=commit)

        return Journal(self.database).keep(work)

    def _promote(self, rollout: Rollout, newest: NetworkSpec) -> None:
        database = self.database
        network = rollout.network
        flows = Flows(database)
        changes = diff(flows.spec(network), newest)
        flows.apply(changes, expect=None)

        # These changes belong to the version of the canary, not to the next one.
        is_changed = ProcessorRow.name.in_([change.name for change in changes.of("processor")])
        is_ahead = ProcessorRow.network_version > last_version(database, network)
        where = [ProcessorRow.network == network, is_changed, is_ahead]
        update(database, ProcessorRow, where, network_version=rollout.version)
        self._keep_one_side(rollout, generation=ProcessorRow.generation + 1)

    def _withdraw(
        self, rollout: Rollout, newest: NetworkSpec, successor: NetworkSpec | None
    ) -> Changes:
        """Return to the stable version, and return the changes from the new version to it."""
        database = self.database
        network = rollout.network
        stable = rollout_versions.stable(database, rollout)
        kept = rollout_versions.stable(database, rollout, objects_of(successor))

        # Not by `Flows.apply`: what other networks have come to need must not keep bad code.
        changes = diff(Flows(database).spec(network), kept)
        with suppress(Refused):
            changes = embedded_networks.with_own_copies(database, changes)
        written = tuple(
            structs.replace(change, restarts=False) if change.owner in rollout.previous else change
            for change in changes.changes
        )
        moved_sockets.carry_out_all(database, structs.replace(changes, changes=written))
        changed_plugs.update_waiting_calls(database, changes)

        self._keep_one_side(rollout)
        return diff(newest, stable)

    def _keep_one_side(self, rollout: Rollout, **columns: Any) -> None:
        database = self.database
        in_rollout = [ProcessorRow.network == rollout.network, ProcessorRow.rollout == rollout.id]
        columns |= write_stamp(database)
        update(database, ProcessorRow, in_rollout, rollout="", stable=None, **columns)
        bump_revision(database, rollout.network)

    def _record(self, rollout: Rollout, action: str, note: str) -> None:
        record(self.database, "rollout", rollout.name, action, note, rollout.network)


def _serving(deployments: Collection[Deployment]) -> list[Deployment]:
    """Return the deployments that have a worker, or are to get one."""
    return [
        deployment
        for deployment in deployments
        if deployment.requested_status not in HALTED
        and deployment.status is not DeploymentStatus.LOST
    ]
