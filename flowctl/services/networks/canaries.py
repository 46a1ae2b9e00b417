"""Plans with a canary, and the two ends of a rollout.

The canary gets a share of the new runs, and the previous code gets the other runs
(`model/cluster/rollouts.py`). A rollout ends when a user or the scheduler promotes or withdraws the
canary. The scheduler passes its `term`, so that a former leader cannot decide.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused, TimedOut
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.rollouts import SCHEDULER, PlannedRollout, Rollout, RolloutState
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.limits import DECIDE_WITHIN, Canary
from flowctl.model.states import ProcessorStatus
from flowctl.portable.celery.names import BEAT_PROCESSOR
from flowctl.recipe.changes import canary_changes
from flowctl.recipe.changes.diff import Change
from flowctl.services import change_log, waiting
from flowctl.services.cluster.health import first_line
from flowctl.services.control import Control
from flowctl.services.networks import edited_files
from flowctl.services.networks.recipes import Plan

START_SECONDS = 10.0
"""How long `apply` waits for a canary to get its first runs."""
_AT_ONCE = "to give the new version all runs at once, apply it with --canary 0"


def with_canary(
    control: Control,
    planned: Plan,
    share: float,
    within: float = DECIDE_WITHIN,
    names: Collection[str] | None = None,
) -> Plan:
    """Return a plan whose new code gets only `share` percent of the runs.

    With `names`, this applies only to the code of these processors.

    Raises:
        Refused: the two versions cannot run side by side, or the network has a rollout already.
    """
    changes = planned.changes
    if not share or changes.is_empty:
        return planned
    changed = (change.name for change in canary_changes.new_code(changes) if not _is_beat(change))
    chosen = tuple(name for name in changed if names is None or name in names)
    others = list(canary_changes.immediate(changes, chosen))
    if not chosen:
        return planned if names is not None else _without_code(planned, others)
    control.store.rollouts.check(changes.network, chosen)
    reasons = [*canary_changes.obstacles(changes, chosen), *_obstacles(control, planned, chosen)]
    if reasons:
        more = f"; and {len(reasons) - 3} more" if len(reasons) > 3 else ""
        raise Refused(
            f"{planned.subject} cannot have a canary: {'; '.join(reasons[:3])}{more}",
            remedy=_AT_ONCE,
        )
    warnings = []
    if others:
        warnings.append(f"not in the canary, and not undone with it: {first_of(others)}")
    return replace(
        planned,
        canary=PlannedRollout(processors=chosen, share=share, within=within),
        warnings=(*planned.warnings, *warnings),
    )


def _is_beat(change: Change) -> bool:
    """Return whether a change is that of Celery's scheduler.

    Two versions of it cannot run side by side.
    """
    is_celery = isinstance(change.after, ProcessorSpec) and bool(change.after.source.celery)
    return is_celery and change.name == BEAT_PROCESSOR


def defaults(planned: Plan) -> dict[str, Canary]:
    """Return the `canary` of each processor that has this key and gets new code."""
    specs = (change.after for change in canary_changes.new_code(planned.changes))
    return {
        spec.name: spec.canary for spec in specs if isinstance(spec, ProcessorSpec) and spec.canary
    }


def _without_code(planned: Plan, others: list[str]) -> Plan:
    """Accept a plan without code for a canary, if it cannot make calls fail that succeed now."""
    is_new = planned.changes.new
    if others and not is_new:
        raise Refused(
            f"{planned.subject} cannot have a canary: only code and its environment can have two "
            f"versions, but {first_of(others)}",
            remedy=_AT_ONCE,
        )
    warning = f"no canary: {planned.subject} {'is new' if is_new else 'has no new code'}"
    informative = (*planned.informative, warning)
    return replace(planned, warnings=(*planned.warnings, warning), informative=informative)


def _obstacles(control: Control, planned: Plan, names: Collection[str]) -> Iterator[str]:
    """Yield why the present versions of these processors could not keep running."""
    if planned.changes.names:
        yield "processors are renamed"
    replaced = planned.env_files.changed if planned.env_files else {}
    network = planned.changes.network
    present = [
        processor
        for processor in control.store.flows.processors(network)
        if processor.name in names
    ]
    # The plan knows only the edits of the new sources.
    edited = edited_files.find_edited(control, network, [processor.spec for processor in present])
    for name, files in edited.files.items():
        yield (
            f"the hosts of {name} no longer have the previous content of {first_of(files)}"
            " (sources with `project`, `git` or `code` keep earlier versions)"
        )
    for processor in present:
        yield from _lost_variables(processor.spec, replaced)
        if processor.status is ProcessorStatus.ERROR:
            yield f"the present version of {processor.name} is in error"


def _lost_variables(spec: ProcessorSpec, replaced: Collection[str]) -> Iterator[str]:
    for file in spec.env_file:
        if file.secret in replaced:
            yield f"the values of {file.path or 'the shell'} changed, and are stored only once"


def await_start(control: Control, network: str) -> Rollout:
    """Return the newest rollout of a network when it divides new runs or has ended.

    After `START_SECONDS` it is returned in any state.
    """
    (rollout,) = control.store.rollouts.latest(network, 1)

    def look() -> waiting.ConditionState:
        nonlocal rollout
        rollout = control.store.rollouts.find(rollout.id) or rollout
        serves = rollout.serving_at is not None and rollout.serving_at <= control.clock.now()
        return waiting.ConditionState(serves or not rollout.is_active, "")

    if any(name.startswith(SCHEDULER) for name in control.store.fleet.running_daemons()):
        with suppress(TimedOut):
            waiting.until(look, control.clock, timeout=START_SECONDS)
    return rollout


def start_text(rollout: Rollout) -> str:
    """Return what a canary gets, shortly after its start."""
    name = f"canary {rollout.name} of {first_of(list(rollout.previous))}"
    if not rollout.is_active:
        return f"{name} was {rollout.state}: {first_line(rollout.reason)}"
    later = "" if rollout.serving_at else ", when its hosts have loaded it"
    alone = f" and all calls of {first_of(rollout.new_sockets)}" if rollout.new_sockets else ""
    return f"{name} gets {rollout.share:g}% of the new runs{alone}{later}"


def promote(control: Control, rollout: Rollout, reason: str, term: int | None = None) -> bool:
    """Give the canary all runs; return False if the rollout had ended.

    Raises:
        Refused: another person locked one of its processors; this does not stop the scheduler.
        Conflict: another term has begun.
    """
    return _end(control, rollout, RolloutState.PROMOTED, reason, term)


def withdraw(control: Control, rollout: Rollout, reason: str, term: int | None = None) -> bool:
    """Restore the previous code as a new version; returns and raises as `promote` does."""
    return _end(control, rollout, RolloutState.WITHDRAWN, reason, term)


def _end(
    control: Control, rollout: Rollout, state: RolloutState, reason: str, term: int | None
) -> bool:
    network = rollout.network
    is_promotion = state is RolloutState.PROMOTED
    if control.author is not None:
        control.may_write(Right.DEVELOP, network)
    action = "promote" if is_promotion else "withdraw"
    command = f"flowctl rollout {'promote' if is_promotion else 'abort'} {network}"
    entry = change_log.entry_of(control, action, command if control.author else "", network)
    entry = replace(
        entry,
        who=entry.who or SCHEDULER,
        interface=entry.interface or SCHEDULER,
        objects=tuple(f"processor/{name}" for name in rollout.previous),
        result=f"canary {rollout.name} {state}",
        comment=entry.comment or reason.partition("\n")[0],
    )
    return control.store.rollouts.end(rollout, state, reason, entry, term=term)
