"""Reads the failures that a user has selected for a retry, or to give them up."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cuts import bounded
from flowctl.services.control import Control
from flowctl.services.repairs.failed_calls import Choice
from flowctl.services.repairs.plans import RepairPlan
lazy from flowctl.services.calls import left_calls
lazy from flowctl.services.repairs import failed_calls

MOST_SELECTED = 100_000
"""The most failures that one repair selects with filters."""


class Listed(NamedTuple):
    """Failures that were already read, such as those of a run, or the rows of a screen."""

    calls: Sequence[Call]
    filter: CallFilter
    """The filter with which they were read."""


Selection = Choice | Listed


def is_named(selection: Selection) -> bool:
    """Return whether the user has given IDs; a repair then refuses what it would otherwise skip."""
    return isinstance(selection, Choice) and bool(selection.names)


def read(control: Control, selection: Selection, planned: RepairPlan) -> list[Call]:
    """Return the selected failures, also dead letters without a record; the plan notes a limit.

    Raises:
        NotFound: there is no call with a given ID.
        Refused: a named call did not fail, or the selection has calls of a removed task.
    """
    if isinstance(selection, Listed):
        left_calls.refuse(selection.calls)
        return list(selection.calls)
    if selection.names:
        return list({call.id: call for call in failed_calls.failures(control, selection)}.values())

    chosen, cuts = bounded(partial(newest, control, selection), MOST_SELECTED)
    if not chosen:  # `errors ls` may list calls that need another command
        left_calls.refuse(newest(control, replace(selection, with_left=True), 1))
    if cuts:
        planned.limit_note = (
            f"only {cuts[0].part} failures are selected; repeat the command for the others"
        )
    return chosen + failed_calls.unrecorded(control, selection)


def newest(control: Control, choice: Choice, count: int) -> list[Call]:
    """Return the newest recorded failures of a choice."""
    limited = replace(choice, filter=replace(choice.filter, limit=count))
    return failed_calls.failures(control, limited)
