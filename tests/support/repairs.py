"""Repairs as the commands make them."""

from collections.abc import Sequence

from flowctl.services.control import Control
from flowctl.services.repairs.plans import carry_out, plan
from flowctl.services.repairs.retry_plans import RetryLetters


def retry_letters(
    control: Control, dead: str, ids: Sequence[str] = (), *, limit: int = 0, target: str = ""
) -> dict[str, int]:
    """Do what `queue retry` or `queue move` does; return how many letters each queue has got."""
    return dict(carry_out(control, plan(control, RetryLetters(dead, ids, limit, target))).queues)
