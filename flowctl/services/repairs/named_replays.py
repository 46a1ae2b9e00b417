"""Plans the replay of calls that a user has named by their IDs."""

from collections.abc import Sequence

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import DIVERGED, Payload
from flowctl.model.calls.replay_plans import ReplayPlan
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.repairs.replay_effects import (
    Followers,
    JoinEffects,
    read_runs,
    refuse_older_daemons,
    with_failed_clean_ups,
)
lazy from flowctl.services.repairs import (
    earlier_replays,
    handled_failures,
    replays,
    reported_failures,
    retry_checks,
)


def plan(
    control: Control, named: Sequence[Call], edited: Payload | None, *, alone: bool = False
) -> ReplayPlan:
    """Return the plan for calls that are given by their IDs.

    A failure that can be retried is retried, and each other call starts a new run. With `alone`,
    that run may lack the rest of the call's composition, gather or join.

    Raises:
        NotFound: the socket of a call is gone.
        Refused: a call cannot run again, or not safely.
    """
    retried = [call for call in named if _is_retry(control, call, is_edited=edited is not None)]
    planned = ReplayPlan(
        selected=len(named), runs=len({call.run_id for call in named}), calls=list(named)
    )
    planned.retried = {call.id for call in retried}
    as_new_runs = [call for call in named if call.id not in planned.retried]
    for call in as_new_runs:
        replays.prepare_replay(control, call, edited)

    followers = Followers()
    joins = JoinEffects(control)
    for batch in read_runs(control, named):
        followers.add(batch)
        joins.add(batch)
    planned.reached = followers.by_socket
    planned.join_values, planned.joins = joins.of_replays({call.id for call in as_new_runs})

    for call in retried:
        retry_checks.required(control, [call], needs_input=edited is None)
        if alone:
            _refuse_stranding(control, call)

    for call in as_new_runs:
        _refuse_partial(control, call, planned, joins, alone=alone)
    for call_id, clean_up in with_failed_clean_ups(control, followers, as_new_runs).items():
        if call_id not in planned.retried:
            raise _undoing(call_id, clean_up)
    refuse_older_daemons(control, followers, as_new_runs)

    warnings = (
        earlier_replays.replay_warning(control, as_new_runs),
        handled_failures.retry_warning(control, retried),
        "" if alone else _join_warning(joins, as_new_runs),
    )
    planned.warnings = list(filter(None, warnings))
    return planned


def _join_warning(joins: JoinEffects, calls: Sequence[Call]) -> str:
    """Warn of a join by a field; it is no refusal, since each value needs a replay of its own."""
    if not (waiting := joins.left_waiting({call.id for call in calls})):
        return ""
    ids = first_of(sorted(id_[:12] for id_ in waiting))
    return f"the new result of {ids} waits in a join until the other values are sent again"


def _is_retry(control: Control, call: Call, *, is_edited: bool) -> bool:
    """Return whether a retry continues the run of a call, and does what its replay is asked to."""
    if call.status is not CallStatus.FAILED or call.is_caught:
        return False

    causes, _ = reported_failures.by_cause(control, [call])
    if not causes or (is_edited and [cause.id for cause in causes] != [call.id]):
        return False
    if control.store.traffic.retries.find_retries(causes) or earlier_replays.of_calls(
        control, causes
    ):
        return False
    if retry_checks.by_dropped_retry(control, causes)[1]:
        return False
    # A retry of such a stream would have to yield its former values again.
    if any(cause.failure and cause.failure.type == DIVERGED for cause in causes):
        return False

    # The target of an error plug may have undone the earlier steps, which only a new run repeats.
    return not (str(call.id) == call.run_id and handled_failures.handlers(control, causes))


def _refuse_stranding(control: Control, call: Call) -> None:
    if left_out := replays.left_out(control, call):
        raise Refused(
            f"call {call.id} cannot run alone while {left_out} waits for its retry",
            remedy=f"omit --alone, or first give it up: flowctl errors rm {call.id[:12]}",
        )


def _refuse_partial(
    control: Control, call: Call, planned: ReplayPlan, joins: JoinEffects, *, alone: bool
) -> None:
    """Refuse a new run that lacks what followed from its call, unless the user has asked for it."""
    whole_run = f"flowctl replay {call.run_id[:12]} repeats its whole run"
    left_out = replays.left_out(control, call, has_join_values=call.id in planned.join_values)
    if left_out and not alone:
        raise Refused(
            f"call {call.id} of {call.socket} would run without {left_out}",
            remedy=f"{whole_run}; flowctl replay {call.id[:12]} --alone repeats only this call",
        )
    if not left_out and call.id in joins.mispaired_ids():
        raise Refused(
            f"a join would pair the new result of call {call.id} with a value of another run",
            remedy=whole_run,
        )


def _undoing(call_id: str, clean_up: str) -> Refused:
    return Refused(
        f"a clean-up after call {call_id} has failed, and could later undo its replay",
        remedy=f"first run `flowctl errors retry {clean_up[:12]}`, "
        f"or `flowctl errors rm {clean_up[:12]}`",
    )
