"""Carries out the plan of a repair with a progress bar."""

from flowctl.cli.frame.progress import Progressing
from flowctl.cli.frame.session import Session
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Repaired, RepairPlan, carry_out


def with_progress(
    session: Session, control: Control, planned: RepairPlan, *, is_confirmed: bool = False
) -> Repaired:
    """Make a repair, and show its progress if it takes long."""
    with Progressing(session.flags, control.clock) as bar:
        return carry_out(control, planned, bar.counting("calls"), is_confirmed=is_confirmed)
