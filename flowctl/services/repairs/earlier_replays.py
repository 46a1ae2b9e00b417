"""Finds the runs that already replay calls, so that nobody repeats their work by mistake."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from flowctl.base.text.formatting import plural
from flowctl.errors import StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import replayed_text
from flowctl.services.control import Control


def of_ids(control: Control, ids: Iterable[str]) -> dict[str, list[str]]:
    """Return the replays of those calls or runs that have any."""
    if distinct := sorted(set(ids)):
        with suppress(StateDenied):  # an account that may only call
            return control.store.traffic.settlements.replay_runs(distinct)
    return {}


def of_calls(control: Control, calls: Sequence[Call]) -> dict[str, list[str]]:
    """Return the replays that do the work of these calls, for those that have any."""
    if calls:
        with suppress(StateDenied):  # an account that may only call
            runs: dict[str, str] = {call.id: call.run_id for call in calls}
            return control.store.traffic.settlements.repeating_runs(runs)
    return {}


def warning(control: Control, calls: Sequence[Call], runs: Mapping[str, Sequence[str]]) -> str:
    """Return the warning before calls run again, or nothing; `runs` is from `of_calls`."""
    clean_ups = [call for call in calls if call.id in runs and call.is_clean_up_step]
    replayed_runs = of_ids(control, (call.run_id for call in clean_ups))
    undoing = {call.id for call in clean_ups if call.run_id in replayed_runs}
    warnings = []
    if repeating := [call_id for call_id in runs if call_id not in undoing]:
        warnings.append(f"{_already_replayed(repeating, runs)}; this repeats its work")
    if undoing:
        warnings.append(
            f"the run of {_already_replayed(sorted(undoing), runs)}; "
            "the call cleans up, and can undo the work of that replay"
        )
    return "; ".join(warnings)


def _already_replayed(call_ids: Sequence[str], runs: Mapping[str, Sequence[str]]) -> str:
    first, *others = call_ids
    more = f", like {plural(len(others), 'other call')}" if others else ""
    return f"call {first[:12]} was already {replayed_text(runs[first])}{more}"


def replay_warning(control: Control, calls: Sequence[Call]) -> str:
    """Return the warning before a replay of these calls, or nothing."""
    runs = of_calls(control, calls)
    warnings = [warning(control, calls, runs)]
    warnings += [_repair_warning(control, call) for call in calls if call.id not in runs]
    return "; ".join(filter(None, dict.fromkeys(warnings)))


def _repair_warning(control: Control, call: Call) -> str:
    """Return a warning if a repair has done the work of a call, or of the run that it begins."""
    with suppress(StateDenied):  # an account that may only call
        for row in control.store.traffic.settlements.live_repairs(call.run_id):
            if call.id in (row.call_id, call.run_id):
                return f"call {row.call_id[:12]} was already {row.kind}; this repeats its work"
    return ""


def clean_up_advice(control: Control, call: Call) -> str:
    """Return what to do before the replay of a call if a handler of its run has failed."""
    if call.is_clean_up_step:
        return ""
    with suppress(StateDenied):  # an account that may only call
        for call_id in control.store.traffic.restarts.failed_clean_ups(call.run_id):
            return (
                "a clean-up of the run has failed, and could later undo a replay; "
                f"first run `flowctl errors retry {call_id[:12]}`"
            )
    return ""
