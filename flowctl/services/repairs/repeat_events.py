"""Notes which failures the replay of a version or a tag has retried; a later plan skips them."""

from collections.abc import Iterable, Sequence

from flowctl.model.calls.calls import Call, Event
from flowctl.services.control import Control

_RETRIED_BY_PLAN = "in its run"


def retried_by_plan(control: Control, call_ids: Sequence[str]) -> set[str]:
    """Return those of these calls that a plan has retried under their own IDs."""
    return control.store.traffic.calls.replayed_with_note(call_ids, _RETRIED_BY_PLAN)


def record_retries_by_plan(control: Control, calls: Iterable[Call]) -> None:
    """Record that a plan has retried calls under their own IDs."""
    now = control.clock.now()
    control.store.events.add(
        [
            Event(
                id=0,
                at=now,
                kind="call",
                object=call.id,
                action="replayed",
                note=_RETRIED_BY_PLAN,
                network=call.network,
                run_id=call.run_id,
            )
            for call in calls
        ]
    )
