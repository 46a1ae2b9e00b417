"""An exception that its task declares as expected feeds no alert."""

from msgspec import structs

from flowctl.model.calls.call_events import Attempt
from flowctl.model.calls.call_totals import FAILED_ATTEMPTS, totals_of

FAILED = Attempt(
    "c", "r", "shop.order", "failed", 1, "", "", "", 1, 1, 2, 0.1, 0, 0, "Sold: out", False
)


def test_an_expected_failure_is_no_failed_attempt() -> None:
    expected = structs.replace(FAILED, is_expected=True)
    assert [totals_of([attempt])[FAILED_ATTEMPTS] for attempt in (FAILED, expected)] == [1, 0]


def test_an_expected_failure_has_a_separate_outcome_in_the_metrics() -> None:
    totals = totals_of([FAILED, structs.replace(FAILED, is_expected=True)])
    assert (totals["failed"], totals["expected"]) == (1, 1)
