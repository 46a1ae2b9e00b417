"""The two versions of a network during a rollout.

The rows of the network contain the trial (`recipe/changes/canary_changes.py`), with all that
operators have changed since. Both versions are derived from it, so these changes are in both.
"""

from collections.abc import Collection, Container

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import address_of, socket_name
from flowctl.model.cluster.journal import reversed_differences
from flowctl.model.cluster.rollouts import Rollout, with_code_of
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.changes.canary_changes import concerned
from flowctl.recipe.changes.rebase import rebase
from flowctl.state.db.database import Database
from flowctl.state.db.rows import load, select
from flowctl.state.db.tables import ProcessorRow, RolloutRow
lazy from flowctl.state.networks import flow_queries, leftovers


def active(database: Database, network: str) -> Rollout | None:
    """Return the rollout of a network whose two versions run."""
    where = RolloutRow.network == network, RolloutRow.ended_at.is_null()
    return next(iter(load(database, Rollout, RolloutRow, *where, order=(RolloutRow.id,))), None)


def newest(database: Database, network: str, rollout: Rollout | None = None) -> NetworkSpec:
    """Return the newest version of a network: during a rollout, as a promotion would leave it.

    Raises:
        NotFound: there is no such network.
    """
    stored = declared_spec(flow_queries.spec(database, network))
    rollout = rollout or active(database, network)
    return rebase(stored, rollout.deferred) if rollout else stored


def stable(
    database: Database, rollout: Rollout, kept: Container[tuple[str, str]] = ()
) -> NetworkSpec:
    """Return a network as a withdrawal would leave it, but with the added objects in `kept`."""
    stored = declared_spec(flow_queries.spec(database, rollout.network))
    if not rollout.tried:
        return _with_stable_code(database, rollout, stored)

    undone = [
        change
        for change in rollout.tried
        if change.before is not None or (change.kind, change.name) not in kept
    ]
    return rebase(stored, reversed_differences(undone))


def _with_stable_code(database: Database, rollout: Rollout, stored: NetworkSpec) -> NetworkSpec:
    """Do the same for a rollout of 0.8.0 whose version had expired before the migration."""
    in_rollout = ProcessorRow.network == rollout.network, ProcessorRow.rollout == rollout.id
    former = dict(select(database, [ProcessorRow.name, ProcessorRow.stable], *in_rollout))

    def restore(spec: ProcessorSpec) -> ProcessorSpec:
        sockets = tuple(
            socket
            for socket in spec.sockets
            if socket_name(spec.name, socket.name) not in rollout.new_sockets
        )
        return replace(with_code_of(spec, former.get(spec.name, spec)), sockets=sockets)

    return replace(stored, processors=tuple(map(restore, stored.processors)))


def refuse_edit(database: Database, network: str, names: Collection[str]) -> None:
    """Raise `Refused` if one of these processors has two sides: an edit could mean either."""
    if rollout := active(database, network):
        _refuse(rollout, rollout.previous.keys() & names)


def refuse_renaming(database: Database, network: str, processor: str = "") -> None:
    """Raise `Refused` if a rollout needs the name of a processor, or else that of the network."""
    if rollout := active(database, network):
        needed = concerned((*rollout.tried, *rollout.deferred)) | rollout.previous.keys()
        _refuse(rollout, needed & {processor} if processor else rollout.previous)

    for left in leftovers.read(database, network):
        if not processor or processor in concerned(left.rollout.tried):
            raise Refused(
                f"runs of the withdrawn canary {left.rollout.name} may still need "
                f"{first_of(left.sockets)}",
                remedy="let the runs end, or end them with `flowctl cancel --run RUN`",
            )


def _refuse(rollout: Rollout, names: Collection[str]) -> None:
    for name in sorted(names):
        raise Refused(
            f"a rollout of {address_of(rollout.network, name)} is in progress",
            remedy="apply a recipe with this change, which replaces the canary; or end it first: "
            f"flowctl rollout abort {rollout.name}, or flowctl rollout promote {rollout.name}",
        )
