"""Rollouts for users: finding, deciding and awaiting a rollout.

A wait raises `Undecided` if the time limit of the rollout passes without a verdict.
"""

from collections.abc import Callable, Collection

from flowctl.base.text.formatting import first_of
from flowctl.errors import Conflict, InvalidInput, NotFound, Refused, Undecided, Withdrawn
from flowctl.model.addresses import Address, split_address
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.planning.rollout_reports import BY_HAND, sentence
from flowctl.services.control import Control
from flowctl.services.object_names import refuse_unknown, scope
lazy from flowctl.planning import findings, rollout_reports
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.networks import rollout_ends

_LATE = 60.0
"""Seconds after the time limit of a rollout at which waiting for a scheduler ends."""


def list_rollouts(control: Control, network: str = "", processor: str = "") -> list[Rollout]:
    """Return the rollouts, newest first; few of each network are kept."""
    latest = control.store.rollouts.latest(scope(control, network), None)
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
    act = rollout_ends.promote if state is RolloutState.PROMOTED else rollout_ends.withdraw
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


def require_promotion(rollouts: Collection[Rollout], *, can_retry: bool = False) -> None:
    """Raise `Conflict` if a rollout was replaced, else `Withdrawn` or `Undecided` by its state."""
    for replaced in (rollout for rollout in rollouts if rollout.is_replaced):
        raise Conflict(sentence(replaced), remedy=f"flowctl versions {replaced.network}")

    by_state = {rollout.state: rollout for rollout in rollouts}
    for state, error in (RolloutState.WITHDRAWN, Withdrawn), (RolloutState.UNDECIDED, Undecided):
        if rollout := by_state.get(state):
            advice = rollout_reports.remedy(rollout, can_retry=can_retry)
            raise error(
                sentence(rollout), remedy=advice or f"flowctl rollout status {rollout.name}"
            )
