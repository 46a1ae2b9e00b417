"""Shows the plan of a repair in a confirmation, and carries it out."""

from collections.abc import Callable

from flowctl.base.text.formatting import plural
from flowctl.errors import NotFound, Refused
from flowctl.output.render.basics.lines import Line
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Repair, Repaired, carry_out, plan
from flowctl.tui.core.confirmation import warning_lines
from flowctl.tui.core.targets import Target


def lines_of(control: Control, repair: Repair) -> list[Line]:
    """Return the refusal of a repair, or the warnings and notes of its plan."""
    planned = plan(control, repair)
    texts = [refusal.message for refusal in planned.refusals] or [planned.warning, *planned.notes]
    return [row for text in texts for row in warning_lines(text)]


def preview(
    repair_of: Callable[[Control, Target], Repair],
) -> Callable[[Control, Target], list[Line]]:
    """Return the `preview` of an effect that makes a repair."""

    def read(control: Control, target: Target) -> list[Line]:
        try:
            return lines_of(control, repair_of(control, target))
        except (Refused, NotFound) as error:  # the lines about the other targets are still needed
            return warning_lines(error.message)

    return read


def run(control: Control, repair: Repair) -> tuple[Repaired, list[str]]:
    """Make a repair that the user has confirmed; return what it did, and the notes of its plan."""
    planned = plan(control, repair)
    repaired = carry_out(control, planned, is_confirmed=True)
    return repaired, planned.notes


def report(control: Control, repair: Repair, subject: str, noun: str, verb: str) -> str:
    """Do the same as `run`, and return a sentence such as `price: 3 calls retried`."""
    repaired, notes = run(control, repair)
    return "; ".join([f"{subject}: {plural(repaired.count, noun)} {verb}", *notes])
