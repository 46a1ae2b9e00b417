"""The ends of a rollout: its promotion, its withdrawal, and its replacement by a later release.

The scheduler passes its `term`, so that a former leader cannot decide.
"""

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.evidence import evidence_of
from flowctl.model.cluster.journal import WITHDRAW, Entry
from flowctl.model.cluster.rollouts import REPLACED, SCHEDULER, Rollout, RolloutState
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.networks import stable_versions


def promote(control: Control, rollout: Rollout, reason: str, term: int | None = None) -> bool:
    """Give the new version all runs; return False if the rollout had ended.

    The stored reason also names what the canary has not tested.

    Raises:
        Refused: another person locked one of its processors, which does not stop the scheduler; or
            a deferred change is not possible now.
        Conflict: another term has begun.
    """
    entry = _entry(control, rollout, RolloutState.PROMOTED, reason)
    verdict = "; ".join((reason, *_untested(control, rollout)))
    return control.store.rollouts.end(rollout, RolloutState.PROMOTED, verdict, entry, term=term)


def _untested(control: Control, rollout: Rollout) -> list[str]:
    evidence = evidence_of((control.store.rollouts.find(rollout.id) or rollout).evidence)
    tested = {name for name, socket in evidence.sockets.items() if socket.new.calls}
    removed = {change.name for change in rollout.deferred if change.after is None}
    sockets = {
        socket.name
        for socket in control.store.flows.sockets(rollout.network)
        if socket.processor in rollout.previous or socket.name in rollout.new_sockets
    }

    parts = {"no call reached": sorted(sockets - tested - removed), "not tested:": rollout.untested}
    return [f"{title} {first_of(names)}" for title, names in parts.items() if names]


def withdraw(control: Control, rollout: Rollout, reason: str, term: int | None = None) -> bool:
    """Restore the stable version as a new version; returns and raises as `promote` does."""
    entry = _entry(control, rollout, RolloutState.WITHDRAWN, reason)
    return control.store.rollouts.end(rollout, RolloutState.WITHDRAWN, reason, entry, term=term)


def make_way(
    control: Control,
    rollout: Rollout,
    action: str,
    successor: NetworkSpec | None,
    checkout: Checkout | None = None,
) -> None:
    """Withdraw a canary in the transaction of a later release, which then stores `successor`.

    Without a successor, that release is the stable version, and the withdrawal gets its `checkout`.
    """
    version = stable_versions.last_version(control, rollout.network) + (2 if successor else 1)
    reason = _replacement_text(control, f"{rollout.network}@{version}", action, checkout)

    entry = _entry(control, rollout, RolloutState.WITHDRAWN, reason)
    entry = replace(entry, comment=reason) if successor else replace(entry, checkout=checkout)
    control.store.rollouts.end(rollout, RolloutState.WITHDRAWN, reason, entry, successor=successor)


def undo(control: Control, rollout: Rollout, reversal: Entry) -> None:
    """Withdraw a canary by the entry that undoes its version, in the transaction of that undo."""
    version = stable_versions.last_version(control, rollout.network) + 1
    reason = _replacement_text(control, f"{rollout.network}@{version}", reversal.action, None)
    control.store.rollouts.end(rollout, RolloutState.WITHDRAWN, reason, reversal)


def _replacement_text(control: Control, version: str, action: str, commit: Checkout | None) -> str:
    of_commit = f" of commit {commit.short_id}" if commit else ""
    return f"{REPLACED}{version} ({action}{of_commit} by {control.who})"


def _entry(control: Control, rollout: Rollout, state: RolloutState, reason: str) -> Entry:
    """Return the entry of the change log for an end, if the user may decide."""
    network = rollout.network
    if control.author is not None:
        control.may_write(Right.DEVELOP, network)

    is_promotion = state is RolloutState.PROMOTED
    action = "promote" if is_promotion else WITHDRAW
    command = f"flowctl rollout {'promote' if is_promotion else 'abort'} {network}"
    entry = change_log.entry_of(control, action, command if control.author else "", network)
    changed = (f"{change.kind}/{change.name}" for change in (*rollout.tried, *rollout.deferred))
    processors = (f"processor/{name}" for name in rollout.previous)
    return replace(
        entry,
        who=entry.who or SCHEDULER,
        interface=entry.interface or SCHEDULER,
        objects=tuple(dict.fromkeys((*processors, *changed))),
        result=f"canary {rollout.name} {state}",
        comment=entry.comment or reason.partition("\n")[0],
    )
