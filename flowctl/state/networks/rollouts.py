"""Rollouts: their beginning, the readiness of their canaries, and their end.

The `generation` of a processor is that of its stable side, whose executors run on through the
beginning and through a withdrawal. A promotion increases it, and agents then replace the executors
as after any change of code.

`spec` has the code of the canary, and `stable` the previous code. From `serving_at` on, the canary
gets a share of the runs.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import timedelta
from typing import Any

from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.addresses import socket_name
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.rollouts import (
    PlannedRollout,
    Rollout,
    RolloutState,
    with_code_of,
)
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import Network, NetworkSpec, Processor, ProcessorSpec
from flowctl.model.states import HALTED, DeploymentStatus
from flowctl.recipe.changes.canary_changes import new_sockets
from flowctl.recipe.changes.diff import Changes, diff, differences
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
from flowctl.state.db.tables import DeploymentRow, ProcessorRow, RolloutRow, WorkerRow
from flowctl.state.networks import embedded_networks, flow_queries, version_commits
from flowctl.state.networks.apply_changes import carry_out, last_version
from flowctl.state.networks.flows import Flows
from flowctl.state.networks.journal import Journal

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
    def find(self, rollout_id: str) -> Rollout | None:
        """Return a rollout; None if it was deleted, as with its network."""
        return next(iter(self._load(RolloutRow.id == rollout_id)), None)

    def _load(self, *where: Any, limit: int | None = None) -> list[Rollout]:
        order = (RolloutRow.started_at.desc(), RolloutRow.version.desc())
        return load(self.database, Rollout, RolloutRow, *where, order=order, limit=limit)

    @snapshot
    def check(self, network: str, names: Collection[str]) -> None:
        """Raise `Refused` if the present state allows no rollout of these processors."""
        flow_queries.refuse_in_rollout(self.database, network)
        if embedded_networks.users(self.database.unlimited, network):
            raise Refused(
                f"another network uses {network} as a processor, "
                "and would get the new version at once",
                remedy="apply it with --canary 0",
            )

    @writing
    def begin(
        self,
        changes: Changes,
        planned: PlannedRollout,
        *,
        expect: int | None,
        recipe: str = "",
        who: str = "",
    ) -> Network:
        """Apply changes as `Flows.apply` does; the planned processors' present code keeps running.

        Call it in the transaction that records the changes in the journal. Also raises as `check`
        does.
        """
        database = self.database
        name = changes.network
        lock_desired_state(database)
        self.check(name, planned.processors)
        chosen = ProcessorRow.network == name, ProcessorRow.name.in_(list(planned.processors))
        stable = load(database, Processor, ProcessorRow, *chosen)
        network = Flows(database).apply(changes, expect=expect, recipe=recipe)
        rollout = Rollout(
            id=new_id(),
            network=name,
            share=planned.share,
            within=planned.within,
            version=last_version(database, name) + 1,
            who=who,
            started_at=database.clock.now(),
            previous={processor.name: processor.network_version for processor in stable},
            new_sockets=new_sockets(changes, planned.processors),
        )
        for processor in stable:
            update(
                database,
                ProcessorRow,
                exactly(ProcessorRow, network=name, name=processor.name),
                generation=processor.generation,
                rollout=rollout.id,
                stable=processor.spec,
            )
        for old in self.latest(name, None)[KEPT - 1 :]:
            delete(database, RolloutRow, RolloutRow.id == old.id)
        insert(database, RolloutRow, [structs.asdict(rollout)])
        self._record(rollout, "started", f"canary for {planned.share:g}% of the runs")
        return network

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
        errors = (f"{name} on {agent}: {error}" for name, agent, error in reports if error)
        missing = {deployment.name for deployment in deployments} - {
            report[0] for report in reports
        }
        return next(errors, ""), not missing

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
        self, rollout: Rollout, state: RolloutState, reason: str, entry: Entry, *, term: int | None
    ) -> bool:
        """Keep only one side, and add `entry` to the journal with the differences.

        Return False if the rollout had ended.

        Raises:
            Conflict: another term has begun.
            Refused: another person locked one of its processors.
        """
        check_term(self.database, term)

        def work() -> tuple[bool, Entry | None]:
            if not self.note(rollout, state=state, reason=reason, ended_at=entry.at):
                return False, None
            changes = self._keep_one_side(rollout, is_promoted=state is RolloutState.PROMOTED)
            self._record(rollout, state, reason.partition("\n")[0])
            stable = changes and version_commits.before_version(
                self.database, rollout.network, rollout.version
            )
            return True, structs.replace(entry, differences=differences(changes), checkout=stable)

        return Journal(self.database).keep(work)

    def _keep_one_side(self, rollout: Rollout, *, is_promoted: bool) -> Changes | None:
        database = self.database
        network = rollout.network
        in_rollout = [ProcessorRow.network == network, ProcessorRow.rollout == rollout.id]
        changes = None if is_promoted else self._restore(rollout, in_rollout)
        update(
            database,
            ProcessorRow,
            in_rollout,
            rollout="",
            stable=None,
            generation=ProcessorRow.generation + int(is_promoted),
            **write_stamp(database),
        )
        bump_revision(database, network)
        return changes

    def _restore(self, rollout: Rollout, in_rollout: list[Any]) -> Changes:
        """Give processors the code and the sockets of their stable side, without new executors."""
        network = rollout.network
        stable = dict(select(self.database, [ProcessorRow.name, ProcessorRow.stable], *in_rollout))
        specs = tuple(
            processor.spec for processor in flow_queries.processors(self.database, *in_rollout)
        )
        restored = tuple(
            _without(with_code_of(spec, stable[spec.name]), rollout.new_sockets) for spec in specs
        )
        changes = diff(*(NetworkSpec(name=network, processors=side) for side in (specs, restored)))
        for change in changes.changes:
            carry_out(self.database, network, structs.replace(change, restarts=False))
        return changes

    def _record(self, rollout: Rollout, action: str, note: str) -> None:
        record(self.database, "rollout", rollout.name, action, note, rollout.network)


def _without(spec: ProcessorSpec, sockets: Collection[str]) -> ProcessorSpec:
    kept = (socket for socket in spec.sockets if socket_name(spec.name, socket.name) not in sockets)
    return structs.replace(spec, sockets=tuple(kept))


def _serving(deployments: Collection[Deployment]) -> list[Deployment]:
    """Return the deployments that have a worker, or are to get one."""
    return [
        deployment
        for deployment in deployments
        if deployment.requested_status not in HALTED
        and deployment.status is not DeploymentStatus.LOST
    ]
