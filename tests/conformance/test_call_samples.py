"""Random samples of calls, on both databases."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.state.calls import call_samples
from flowctl.state.store import Store
from tests.support.stores import NOON, finished_commit

ROWS = CallFilter(network="shop", processor="parse", socket="parse.rows")
FINISHED, FAILED = (replace(ROWS, status=(s,)) for s in (CallStatus.FINISHED, CallStatus.FAILED))


@pytest.fixture
def calls(store: Store) -> Store:
    """Of 600 calls, each second is of another socket, and each tenth fails with one of two exceptions."""
    batch = []
    for n in range(600):
        failure = Failure(type="Key" + "Error" * (n % 20 == 0), message="") if n % 10 == 0 else None
        batch.append(
            finished_commit(
                f"{n:03}", socket="parse.other" if n % 2 else "parse.rows", failure=failure,
                status=CallStatus.FAILED if failure else CallStatus.FINISHED,
                received_at=NOON + timedelta(seconds=n), finished_at=NOON + timedelta(seconds=n),
            )
        )  # fmt: skip
    store.traffic.recorder.commit(batch)
    return store


def test_a_sample_has_only_matching_calls_of_the_whole_period(calls: Store) -> None:
    sample = calls.call_samples.draw(FINISHED, 60)
    numbers = {int(call.id) for call in sample.calls}
    assert (len(numbers), sample.total, sample.is_estimate) == (60, 240, False)
    assert all(n % 2 == 0 and n % 10 for n in numbers)
    assert 15 < sum(n < 300 for n in numbers) < 45
    assert calls.call_samples.draw(FINISHED, 60) == sample
    late = replace(FAILED, since=NOON + timedelta(seconds=500))
    found = calls.call_samples.draw(late, 60, "Key").calls
    assert sorted(call.id for call in found) == ["510", "530", "550", "570", "590"]
    assert calls.limit_to(["mail"]).call_samples.draw(FINISHED, 60).total == 0


def test_too_many_calls_are_probed(calls: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_samples, "MOST_READ", 400)
    monkeypatch.setattr(call_samples, "_PROBES", 100)
    sample = calls.call_samples.draw(FINISHED, 60)
    numbers = {int(call.id) for call in sample.calls}
    assert (len(numbers), sample.is_estimate) == (60, True)
    assert all(n % 2 == 0 and n % 10 for n in numbers)
    assert 15 < sum(n < 300 for n in numbers) < 45
    assert 180 < sample.total < 300
    assert calls.call_samples.draw(FAILED, 100, "KeyError").total == 30  # by the index of failures


def test_the_longest_call_is_a_successful_one_of_the_same_socket(calls: Store) -> None:
    calls.traffic.recorder.commit(
        [
            finished_commit("a", socket="parse.other", duration=70.0),
            finished_commit("b", socket="parse.other", duration=20.0),
            finished_commit("c", socket="parse.rows", duration=900.0, status=CallStatus.CANCELLED),
            finished_commit("d", socket="parse.new", status=CallStatus.FAILED),
            finished_commit("e", socket="parse.new", network="other", duration=30.0),
        ]
    )
    found = [calls.call_samples.longest("shop", f"parse.{own}") for own in ("other", "rows", "new")]
    assert found == [70.0, 0.0, None]


def test_the_longest_batch_is_not_the_share_of_one_call(calls: Store) -> None:
    ended = NOON + timedelta(seconds=80)
    share = finished_commit("a", socket="parse.batch", duration=4.0, finished_at=ended)
    calls.traffic.recorder.commit([share])
    longest = calls.call_samples.longest_batch
    assert [longest("shop", "parse.batch", size) for size in (1, 20, 30)] == [80.0, 80.0, 120.0]
    assert longest("shop", "parse.new", 20) is None
