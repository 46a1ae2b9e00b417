"""Refuses a Celery application that expects its results to last longer than calls are kept."""

from flowctl.base.text.formatting import duration
from flowctl.errors import Refused
from flowctl.model.cluster.retention import AGES
from flowctl.services.control import Control


def check(control: Control, seconds: float) -> None:
    """Raise `Refused` if results would be deleted before these seconds have passed."""
    stored = {age.kind: age.seconds for age in control.store.retention.ages()}
    kept = stored.get("calls", AGES["calls"])
    if seconds > kept:
        raise Refused(
            f"result_expires keeps results for longer than the {duration(kept)} for which "
            "flowctl keeps calls; afterwards, the state of a task would be PENDING",
            remedy=f"set result_expires to at most {kept:.0f}, "
            "keep your former result_backend, or keep calls longer: flowctl gc --keep calls=TIME",
        )
