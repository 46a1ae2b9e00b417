"""Finds the runs that already replay calls, so that nobody repeats their work by mistake."""

from __future__ import annotations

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
            return control.store.traffic.calls.replay_runs(distinct)
    return {}


def of_calls(control: Control, calls: Sequence[Call]) -> dict[str, list[str]]:
    """Return the replays of those calls that were replayed, with their run or else alone."""
    runs = of_ids(control, (id_ for call in calls for id_ in (call.id, call.run_id)))
    return {
        call.id: run_ids
        for call in calls
        if (run_ids := runs.get(call.run_id) or runs.get(call.id))
    }


def warning(runs: Mapping[str, Sequence[str]]) -> str:
    """Return the warning before a replay or retry, for the result of `of_calls`; or nothing."""
    if not runs:
        return ""
    first, *others = runs
    more = f", like {plural(len(others), 'other call')}" if others else ""
    return (
        f"call {first[:12]} was already {replayed_text(runs[first])}{more}; this repeats its work"
    )
