"""The search for failures without a dead letter, in both databases."""

from msgspec.structs import replace

from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.canvases import failure_commit, launch_commit, pipeline, step
from tests.support.stores import finished_commit


def test_only_failures_without_a_dead_letter_are_found(store: Store) -> None:
    recorder = store.traffic.recorder
    (sent,) = recorder.commit([launch_commit(pipeline(step()), 5)]).next_steps["root"]
    removed = failure_commit(sent, Failure(type=REMOVED, message="its socket was removed"))
    removed.call = replace(removed.call, status=CallStatus.CANCELLED)
    failures = {
        "large": Failure(type="TooLarge", message="its result"),
        "waits": Failure(type="incomplete", message="a value is missing: call c1 of a.b failed"),
        "unrecorded": Failure(type="record", message="refused"),
    }
    plain = [
        finished_commit(id_, status=CallStatus.FAILED, failure=failure)
        for id_, failure in failures.items()
    ]
    recorder.commit([removed, *plain])
    search = store.traffic.silent_failures.newest
    assert set(search("", 9)) == set(search("shop", 9)) == {"root", "unrecorded"}
    assert search("other", 9) == []
