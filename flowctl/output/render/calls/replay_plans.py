"""The plan of a replay as text and as a document.

`flowctl replay --ran-by` and `--tag` show it before they repeat many calls. `plan.reached` counts,
by socket, the calls that followed from the selected ones; `plan.calls` are those to repeat.
"""

from collections.abc import Iterator

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.calls.replay_plans import ReplayPlan, Skip
from flowctl.output.render.basics.table import Document, builtin

_REASONS = {
    Skip.FOLLOWS: "followed from another selected call",
    Skip.REPEATED: "repeated already, or followed from such a call; "
    "`flowctl replay ID` repeats one again",
    Skip.UNFINISHED: "not ended yet",
    Skip.CANCELLED: "cancelled, or failed in a cancelled run",
    Skip.CANVAS: "a step of a composition, whose later steps would not run; "
    "replay the first call of the run, or send it again",
    Skip.NO_RETRY: "failed, and cannot continue in its run; "
    "`flowctl errors retry ID` names a remedy",
    Skip.CLEAN_UP: "a clean-up has failed, and could later undo the replay; "
    "run `flowctl errors retry` first",
    Skip.OTHER_WORK: "in the same run, but also work for other values of the tag; "
    "`flowctl replay ID` repeats one",
    Skip.JOIN: "a join would pair the result with a value of another run; "
    "give the join `by: run`, or replay the first call of the run",
    Skip.INCOMPLETE: "a gather or join would not run again with the new result; "
    "replay the first call of the run, or repeat one call with `flowctl replay ID --alone`",
    Skip.REMOVED: "the task was removed",
    Skip.NO_INPUT: "the input is not recorded; `flowctl replay ID --input`",
}
_SOCKETS = 30
"""The number of sockets that the text lists."""


def plan_text(plan: ReplayPlan) -> str:
    """Return what followed from the selected calls, and what happens to them."""
    lines = [*_followed_lines(plan), *_skipped_lines(plan), *_repeat_lines(plan)]
    return "".join(f"{line}\n" for line in lines)


def _followed_lines(plan: ReplayPlan) -> Iterator[str]:
    """Yield the number of selected calls, and by socket those that followed from them."""
    selected = f"{plural(plan.selected, 'call')} in {plural(plan.runs, 'run')} selected"
    yield f"{selected}; {'these calls followed:' if plan.reached else 'no recorded call followed'}"
    reached = list(plan.reached.items())
    width = max((len(socket) for socket, _ in reached[:_SOCKETS]), default=0)
    for socket, counts in reached[:_SOCKETS]:
        failed = f", {counts.failed:,} failed" if counts.failed else ""
        yield (
            f"  {socket:<{width}}  {plural(counts.calls, 'call')} in "
            f"{plural(counts.runs, 'run')}{failed}"
        )
    if len(reached) > _SOCKETS:
        yield f"  and {plural(len(reached) - _SOCKETS, 'more socket')}; -o json lists all"


def _skipped_lines(plan: ReplayPlan) -> Iterator[str]:
    """Yield the calls that are not repeated, by reason."""
    if plan.skipped:
        yield "not repeated:"
    for skip in sorted(plan.skipped, key=list(Skip).index):
        ids = plan.skipped[skip]
        named = "" if skip is Skip.FOLLOWS else f" ({first_of([id_[:12] for id_ in ids])})"
        yield f"  {plural(len(ids), 'call')}{named}: {_REASONS[skip]}"


def _repeat_lines(plan: ReplayPlan) -> Iterator[str]:
    """Yield what is sent again, and the warnings about it."""
    if plan.join_values:
        joins = {value.socket.name for values in plan.join_values.values() for value in values}
        yield (
            f"the other values of the joins at {first_of(sorted(joins))} are sent again, "
            "as recorded"
        )
    yield from (f"warning: {warning}" for warning in plan.warnings)
    failures = len(plan.retried)
    ways = (
        (len(plan.calls) - failures, "call", "(each as a new run)"),
        (failures, "failed call", "(each in its run)"),
    )
    parts = ", ".join(f"{plural(count, noun)} {way}" for count, noun, way in ways if count)
    yield f"to repeat: {parts}; what follows from them runs too" if parts else "nothing to repeat"


def plan_document(plan: ReplayPlan) -> Document:
    """Return a plan as a document."""
    fields = ("id", "run_id", "network", "socket", "status")
    return {
        "selected": plan.selected,
        "runs": plan.runs,
        "reached": [{"socket": name, **builtin(counts)} for name, counts in plan.reached.items()],
        "calls": [{name: str(getattr(call, name)) for name in fields} for call in plan.calls],
        "skipped": {str(skip): ids for skip, ids in plan.skipped.items()},
        "joins": dict(plan.joins),
        "warnings": plan.warnings,
    }
