"""The repair for `plans.py` that gives failures up; `removed_failures.py` makes the changes."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Refused
from flowctl.model.calls.calls import Call
from flowctl.model.calls.tags import Selector
from flowctl.services.control import Control
from flowctl.services.repairs.failed_calls import Choice
from flowctl.services.repairs.plans import Progress, Repaired, RepairPlan, Skipped
from flowctl.services.repairs.selections import Selection
lazy from flowctl.services.records import call_descent
lazy from flowctl.services.repairs import removed_failures, retry_checks, selections


@dataclass(frozen=True)
class GiveUp:
    """Deletes failures with their dead letters, also those that were retried as other calls."""

    selection: Selection

    def prepare(self, control: Control, planned: RepairPlan) -> None:
        """Refuse the work of other tags, and skip failures for which a gather or join must wait."""
        selection = self.selection
        if isinstance(selection, Choice):
            selection = replace(selection, repeated=True)

        failed = selections.read(control, selection, planned)
        _refuse_other_work(control, selection.filter.tags, failed)

        planned.calls, awaited = removed_failures.by_lost_tickets(control, failed)
        if not planned.calls:
            retry_checks.refuse_awaited_without_letter(awaited)
        if awaited:
            note = f"{plural(len(awaited), 'call')} {retry_checks.WITHOUT_TICKETS} skipped"
            planned.skipped.append(Skipped(awaited, note))

    def apply(self, control: Control, planned: RepairPlan, progress: Progress) -> Repaired:
        """Delete the failures.

        Raises:
            Refused: some were skipped; the others are deleted.
        """
        count = removed_failures.remove(control, planned.calls, progress)
        for skipped in planned.skipped:
            retry_checks.refuse_awaited_without_letter(skipped.calls)
        return Repaired(count)


def _refuse_other_work(control: Control, selector: Selector, calls: Sequence[Call]) -> None:
    """Refuse failures of other values of the tags, which have selected whole runs."""
    if others := call_descent.other_tags(control, selector, calls):
        tags = " ".join(f"--tag {shlex.quote(term)}" for term in selector)
        raise Refused(
            f"nothing was deleted: that would also end the failures of {first_of(others)}",
            remedy=f"name the calls by their IDs, which `flowctl errors ls {tags}` lists",
        )
