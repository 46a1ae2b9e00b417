"""The calls of a group of failures that the filter of the list of errors selects.

A row shows only the latest call of its group. So each call is tested as if it had its own row.
"""

from collections.abc import Sequence

from flowctl.model.calls.calls import Call
from flowctl.output.render.basics.listing import board, filter_for
from flowctl.output.render.calls.failures import failures as table
from flowctl.services.control import Control
lazy from flowctl.services.calls import due_labels
lazy from flowctl.services.repairs import earlier_replays, failures


def matching_calls(control: Control, failed: Sequence[Call], terms: str, shown: str) -> list[Call]:
    """Return those calls of one group that match the terms of a filter.

    A term that no call matches may be about the group, such as `calls>10`; the list applies it.
    It is not, if it matches the `shown` message of the row, whose calls may be gone by now.
    """
    if not (terms and failed):
        return list(failed)

    alone = table(
        map(failures.as_row, failed),
        control.clock.now(),
        tags=due_labels.with_tags(control, {call.run_id for call in failed}),
        replays=earlier_replays.of_calls(control, failed),
    )
    listed = board(alone)

    selected = set(range(len(failed)))
    for test in filter_for(listed, terms).tests:
        matching = {index for index, row in enumerate(listed.rows) if test(row.text, row.document)}
        if matching or test(shown, {"error": shown}):
            selected &= matching
    return [failed[index] for index in sorted(selected)]
