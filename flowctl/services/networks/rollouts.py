"""Rollouts for users: the defaults of recipes; finding, deciding and awaiting a rollout.

A wait raises `Undecided` if the time limit of the rollout passes without a verdict.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from flowctl.base.text.formatting import duration, first_of
from flowctl.errors import InvalidInput, NotFound, Refused, Undecided, Withdrawn
from flowctl.model.addresses import Address, split_address
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.networks.limits import DECIDE_WITHIN
from flowctl.planning import findings, rollout_reports
from flowctl.planning.rollout_reports import BY_HAND, sentence
from flowctl.portable.tasks.durations import LONGEST_DELAY
from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.units import parse_share
from flowctl.services import waiting
from flowctl.services.cluster import fleet
from flowctl.services.control import Control
from flowctl.services.networks import canaries
from flowctl.services.networks.recipes import Plan
from flowctl.services.object_names import refuse_unknown, scope

_LISTED = 200
_LATE = 60.0
"""Seconds after the time limit of a rollout at which waiting for a scheduler ends."""


def with_canaries(
    control: Control, plans: Sequence[Plan], share: str | None = None, within: float = 0.0
) -> list[Plan]:
    """Return plans with a canary of a share such as `10%`.

    `0` means no canary. Without a share, the plans get the canaries of their recipes.

    Processors with different defaults get the smallest share and the longest time.

    Raises:
        InvalidInput: the share or the time is invalid, or `within` is given for no canary.
        Refused: two versions cannot run side by side, or `0` is given for the code of an active
            canary.
    """
    percent = None if share is None else _parse_percent(share)
    if not 0 <= within <= LONGEST_DELAY:
        raise InvalidInput(f"invalid time to decide: {within:g} s", remedy="write 15m or 2h")
    has_default = any(spec.canary for plan in plans for spec in plan.recipe.spec.processors)
    if within and not (has_default if percent is None else percent):
        raise InvalidInput("a time to decide requires a canary", remedy="add --canary 10%")
    if percent == 0:
        for planned in plans:
            _refuse_active(control, planned)
    plans = [_warn_of_kept_settings(control, planned, percent, within) for planned in plans]
    if percent is None:
        return [_with_default(control, planned, within) for planned in plans]
    return [
        canaries.with_canary(control, planned, percent, within or _default_time_limit(planned))
        for planned in plans
    ]


def _refuse_active(control: Control, planned: Plan) -> None:
    """Raise `Refused` if a plan changes nothing only because its code is a canary already."""
    if planned.changes.is_empty:
        for rollout in control.store.rollouts.active(planned.changes.network):
            promote = f"flowctl rollout promote {rollout.name} gives it all runs"
            raise Refused(sentence(rollout), remedy=promote)


def _warn_of_kept_settings(
    control: Control, planned: Plan, percent: float | None, within: float
) -> Plan:
    """Return a plan with a warning if an active canary has another share or time limit."""
    for rollout in control.store.rollouts.active(planned.changes.network):
        share, limit = _default_settings(planned, rollout)
        requested = share if percent is None else percent, within or limit
        if requested != (rollout.share, rollout.within):
            warning = (
                f"canary {rollout.name} keeps its share of {rollout.share:g}% and its time limit "
                f"of {duration(rollout.within)}; to change them, run "
                f"`flowctl rollout abort {rollout.name}` and apply again"
            )
            return replace(planned, warnings=(*planned.warnings, warning))
    return planned


def _default_settings(planned: Plan, rollout: Rollout) -> tuple[float, float]:
    """Return the share and time limit that a recipe has for a rollout, or else the present ones."""
    specs = (spec for spec in planned.recipe.spec.processors if spec.name in rollout.previous)
    defaults = [spec.canary for spec in specs if spec.canary]
    share = min((canary.share for canary in defaults), default=rollout.share)
    within = max((canary.within for canary in defaults), default=rollout.within)
    return share, within


def _parse_percent(share: str) -> float:
    try:
        return 0.0 if share in ("0", "0%") else parse_share(share)
    except ValueError:
        expected = f"expected {scalars.SHARE.expects}, or 0 for no canary"
        raise InvalidInput(f'invalid share "{share}"', remedy=expected) from None


def _with_default(control: Control, planned: Plan, within: float) -> Plan:
    if not (defaults := canaries.defaults(planned)):
        return planned
    share = min(canary.share for canary in defaults.values())
    return canaries.with_canary(
        control, planned, share, within or _default_time_limit(planned), defaults
    )


def _default_time_limit(planned: Plan) -> float:
    return max(
        (canary.within for canary in canaries.defaults(planned).values()), default=DECIDE_WITHIN
    )


def list_rollouts(control: Control, network: str = "", processor: str = "") -> list[Rollout]:
    """Return the latest rollouts, newest first."""
    latest = control.store.rollouts.latest(scope(control, network), _LISTED)
    return [rollout for rollout in latest if processor in ("", *rollout.previous)]


def find(control: Control, name: str = "") -> Rollout:
    """Return the latest rollout of `shop`, or the rollout `shop@8`.

    Without a name, returns the only active one, or else the latest.

    Raises:
        NotFound: there is none.
        InvalidInput: several are active, and no name is given.
    """
    address, at, version = name.removeprefix("rollout/").partition("@")
    network, processor = split_address(Address(address))
    matching = [
        rollout
        for rollout in list_rollouts(control, network, processor)
        if not at or version == str(rollout.version)
    ]
    if not matching:
        refuse_unknown(control, "" if processor else network)
        message = f"{name or scope(control) or 'this cluster'} has no rollout"
        raise NotFound("rollout", name, message=message, remedy="flowctl ls rollouts lists them")
    active = [rollout.name for rollout in matching if rollout.is_active]
    if len(active) > 1:
        raise InvalidInput(f"several rollouts are active: {first_of(active)}", remedy="name one")
    return next((rollout for rollout in matching if rollout.is_active), matching[0])


def end(control: Control, name: str, state: RolloutState) -> Rollout:
    """Promote or withdraw a canary on behalf of a user, and return its rollout.

    Repeating it changes nothing.

    Raises:
        Refused: the rollout has ended the other way, or another user has locked a processor of it.
    """
    rollout = find(control, name)
    act = canaries.promote if state is RolloutState.PROMOTED else canaries.withdraw
    comment = control.author.comment if control.author else ""
    act(control, rollout, f"{BY_HAND}{control.who}" + (comment and f": {comment}"))
    rollout = _read(control, rollout)
    if rollout.state is not state:
        raise Refused(sentence(rollout), remedy=rollout_reports.reversal(rollout))
    return rollout


def _read(control: Control, rollout: Rollout) -> Rollout:
    if current := control.store.rollouts.find(rollout.id):
        return current
    raise NotFound("rollout", rollout.name, message=f"network {rollout.network} was deleted")


def await_verdict(
    control: Control,
    rollout: Rollout,
    timeout: float = 0.0,
    on_change: Callable[[str], None] = lambda _sentence: None,
) -> Rollout:
    """Return a rollout when it is promoted, withdrawn or undecided.

    The wait continues through a restart of the scheduler.

    Raises:
        TimedOut: the time is up; the rollout continues.
        Refused: its time limit has passed, and no scheduler runs.
    """

    def look() -> waiting.ConditionState:
        nonlocal rollout
        rollout = _read(control, rollout)
        text = sentence(rollout)
        is_done = rollout.state is not RolloutState.RUNNING
        if is_done or fleet.leader(control):
            return waiting.ConditionState(is_done, text, "it continues: flowctl rollout status")
        text = f"canary {rollout.name} waits for a scheduler"
        remedy = findings.no_scheduler(fleet.agents(control)).remedy
        state = waiting.ConditionState(False, text, remedy)
        if (control.clock.now() - rollout.deadline).total_seconds() > _LATE:
            raise Refused(text, remedy=state.remedy)
        return state

    waiting.until(look, control.clock, timeout=timeout, on_change=on_change, longest=0.5)
    return rollout


def require_promotion(rollouts: Iterable[Rollout], *, can_retry: bool = False) -> None:
    """Raise `Withdrawn` if a rollout was withdrawn, or else `Undecided` if one is undecided."""
    by_state = {rollout.state: rollout for rollout in rollouts}
    for state, error in (RolloutState.WITHDRAWN, Withdrawn), (RolloutState.UNDECIDED, Undecided):
        if rollout := by_state.get(state):
            advice = rollout_reports.remedy(rollout, can_retry=can_retry)
            raise error(
                sentence(rollout), remedy=advice or f"flowctl rollout status {rollout.name}"
            )
