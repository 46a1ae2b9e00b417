"""Plans with a canary, and its start.

The canary gets a share of the new runs, and the stable version gets the other runs
(`model/cluster/rollouts.py`). `rollout_ends.py` has the verdicts.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused, TimedOut
from flowctl.model.cluster.rollouts import SCHEDULER, PlannedRollout, Rollout
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.limits import DECIDE_WITHIN, Canary
from flowctl.model.networks.secret import SecretReference
from flowctl.model.states import ProcessorStatus
from flowctl.planning.rollout_reports import sentence
from flowctl.recipe.changes.diff import diff
from flowctl.services.cluster.health import first_line
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
lazy from flowctl.recipe.changes import canary_changes
lazy from flowctl.services import waiting
lazy from flowctl.services.networks import edited_files

START_SECONDS = 10.0
"""How long `apply` waits for a canary to get its first runs."""
USED = "another network uses {} as a processor, and would get the new code at once"
_AT_ONCE = "to give the new version all runs at once, apply it with --canary 0"


def with_canary(
    control: Control,
    planned: Plan,
    share: float,
    within: float = DECIDE_WITHIN,
    only: Collection[str] | None = None,
) -> Plan:
    """Return a plan whose new code gets only `share` percent of the runs, or else a refusal.

    `only` these processors decide the promotion; by default all with new code. The new code of the
    others follows them to both sides if it can, and else waits for the promotion.
    """
    changes, target = planned.changes, planned.recipe.spec
    if not share or changes.is_empty:
        return planned

    changed = [change.name for change in canary_changes.new_code(changes)]
    deciding = [name for name in changed if only is None or name in only]
    if not (deciding and planned.stable):
        return planned if only is not None else _without_code(planned)

    obstacles = {name: [*canary_changes.obstacles(changes, target, name)] for name in changed}
    followers = tuple(name for name in changed if not (name in deciding or obstacles[name]))
    two_sided = tuple(sorted((*deciding, *followers)))
    deferred = diff(canary_changes.trial(planned.stable, target, changes, two_sided), target)

    reasons = [reason for name in deciding for reason in obstacles[name]]
    reasons += canary_changes.missing_parts(changes, target, two_sided)
    reasons += _obstacles(control, planned, changed)
    if reasons:
        return refused(planned, [*dict.fromkeys(reasons)])

    canary = PlannedRollout(
        processors=two_sided,
        share=share,
        within=within,
        followers=followers,
        untested=tuple(canary_changes.deferred_texts(deferred, two_sided)),
    )
    return replace(planned, canary=canary)


def defaults(planned: Plan) -> dict[str, Canary]:
    """Return the `canary` of each processor that has this key and gets new code.

    A copy has little traffic, so it does not inherit those of its `App`.
    """
    ignored = planned.recipe.app_canaries if planned.recipe.environment else ()
    specs = (change.after for change in canary_changes.new_code(planned.changes))
    return {
        spec.name: spec.canary
        for spec in specs
        if isinstance(spec, ProcessorSpec) and spec.canary and spec.name not in ignored
    }


def _without_code(planned: Plan) -> Plan:
    """Accept a plan without code for a canary, if it cannot make calls fail that succeed now."""
    is_new = planned.changes.new
    if not is_new and (risky := list(canary_changes.risky(planned.changes))):
        return refused(planned, [f"it has no new code to compare, but {first_of(risky)}"])
    return planned.with_notice(
        f"no canary: {planned.subject} {'is new' if is_new else 'has no new code'}"
    )


def refused(planned: Plan, reasons: list[str]) -> Plan:
    """Return a plan that is refused, because it cannot have its canary."""
    more = f"; and {len(reasons) - 3} more" if len(reasons) > 3 else ""
    text = f"{planned.subject} cannot have a canary: {'; '.join(reasons[:3])}{more}"
    return replace(planned, canary=None).with_refusal(Refused(text, remedy=_AT_ONCE))


def _obstacles(control: Control, planned: Plan, with_new_code: Collection[str]) -> Iterator[str]:
    """Yield why the stable version could not keep running."""
    network = planned.changes.network
    if planned.changes.names:
        yield "processors are renamed"
    if control.store.rollouts.is_used(network):
        yield USED.format(network)

    assert planned.stable is not None
    changed = {change.name for change in planned.changes.of("processor")}
    present = [spec for spec in planned.stable.processors if spec.name in changed]
    # The plan knows only the edits of the new sources.
    for name, files in edited_files.find_edited(control, network, present).files.items():
        yield (
            f"the hosts of {name} no longer have the previous content of {first_of(files)}"
            " (sources with `project`, `git` or `code` keep earlier versions)"
        )
    for spec in present:
        yield from _lost_variables(spec, planned.env_files.changed if planned.env_files else {})

    for processor in control.store.flows.processors(network):
        if processor.name in with_new_code and processor.status is ProcessorStatus.ERROR:
            yield f"the present version of {processor.name} is in error"


def _lost_variables(spec: ProcessorSpec, replaced: Collection[str]) -> Iterator[str]:
    for file in spec.env_file:
        if file.secret in replaced:
            yield f"the values of {file.path or 'the shell'} changed, and are stored only once"
    for name, value in spec.env.items():
        if isinstance(value, SecretReference) and value.secret in replaced:
            yield f"the value of {name} changed, and is stored only once"


def notes(control: Control, planned: Plan) -> Iterator[str]:
    """Yield what users should know of canaries after a plan was applied."""
    if planned.replaces:
        kept = {change.name for change in planned.changes.of("socket", "add")}
        if removed := [name for name in planned.replaces.new_sockets if name not in kept]:
            yield f"removed after the runs of canary {planned.replaces.name}: {first_of(removed)}"

    if planned.canary:
        if untested := planned.canary.untested:
            yield f"after the promotion: {first_of(untested)}"
        return

    if names := sorted(defaults(planned)):
        yield f"the new code of {first_of(names)} gets all runs at once, without its canary"
    yield from map(sentence, control.store.rollouts.active(planned.changes.network))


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
