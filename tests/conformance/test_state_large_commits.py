"""A commit of many calls, or of a large result, records the same as small ones."""

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.calls.commits import Claim, Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.db import postgres_commit
from flowctl.state.db.postgres_commit import MANY_BYTES, MANY_CALLS
from flowctl.state.store import Store
from tests.support import stores
from tests.support.stores import NOON, call, finished_commit, message, outgoing

TEXTS = ("", "NULL", "null", "%s", "it's", '{"a",\\b}', "line\nbreak\t", "é\N{SNOWMAN}", "$$;")


def alike(count: int = MANY_CALLS) -> list[Finished]:
    return [finished_commit(f"c{n:03}") for n in range(count)]


def varied_batch() -> list[Finished]:
    batch = []
    for n in range(MANY_CALLS):
        text = TEXTS[n % len(TEXTS)]
        made = finished_commit(
            f"c{n:03}",
            outgoing(f"o{n}"),
            result=None if n == 1 else bytes(range(n)) + b"\xff" * (n % 2),
            plug=text,
            output=text,
            attempt=1 + n % 3,
            sent_at=NOON + timedelta(microseconds=n) if n % 2 else None,
            duration=(None, 0, 7e-06, 1 / 3)[n % 4],
            failure=Failure(type="Error", message=text) if n == 1 else None,
        )
        made.given = keep(Value(text.encode(), "text/plain"))
        batch.append(made)
    return batch


def read_back(store: Store, batch: Sequence[Finished]) -> list[Any]:
    ids, traffic = [finished.call.id for finished in batch], store.traffic
    return [
        traffic.calls.outcomes(ids),
        list(map(traffic.calls.input, ids)),
        traffic.recorder.known_calls(ids),
    ]


@pytest.mark.parametrize(
    "batch",
    [
        alike(),
        varied_batch(),
        [finished_commit("c", result=bytes(range(256)) * (MANY_BYTES // 256))],
    ],
    ids=["alike", "varied", "large result"],
)
@pytest.mark.slow
def test_large_commit_records_the_same_as_small_commits(
    store: Store, batch: list[Finished], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert store.traffic.recorder.commit(batch).won == {finished.call.id for finished in batch}
    together = read_back(store, batch)
    stores.empty(store)
    monkeypatch.setattr(postgres_commit, "MANY_BYTES", 2 * MANY_BYTES)
    for item in batch:
        store.traffic.recorder.commit([item])
    assert together == read_back(store, batch)
    assert len(together[0]) == len(batch)


def test_sent_messages_leave_the_outbox(store: Store) -> None:
    sent, unsent = [outgoing("o1"), outgoing("o2")], outgoing("o3")
    store.traffic.recorder.commit([finished_commit("first", *sent, unsent)])
    store.traffic.recorder.commit(alike(), sent=sent)
    assert store.traffic.recorder.known_calls(["first"])[CallId("first")].outgoing == (unsent,)


@pytest.mark.parametrize("is_late", [False, True], ids=["before", "after the check"])
def test_the_first_writer_of_a_call_wins(
    store: Store, monkeypatch: pytest.MonkeyPatch, *, is_late: bool
) -> None:
    store.traffic.recorder.commit([finished_commit("c007", result=b"7", worker="another")])
    if is_late:
        monkeypatch.setattr(postgres_commit, "_ARE_NEW", "SELECT %s <> ''")
    assert store.traffic.recorder.commit(alike()).won == {
        finished.call.id for finished in alike()
    } - {"c007"}
    assert store.traffic.calls.result("c007").body == b"7"


def test_large_commit_closes_running_calls(store: Store) -> None:
    store.traffic.recorder.begin([call("c007", status=CallStatus.RUNNING, finished_at=None)])
    assert len(store.traffic.recorder.commit(alike()).won) == MANY_CALLS
    assert store.traffic.calls.get("c007").status is CallStatus.FINISHED


def test_large_commit_deletes_claims(store: Store) -> None:
    id_ = CallId("c007")
    claim = Claim(call_id=id_, queue="q", message=message(id_), worker="w", expires_at=NOON)
    store.traffic.owners.claim([claim])
    store.traffic.recorder.commit(alike())
    assert store.traffic.owners.expired_claims(NOON + timedelta(days=1), 10) == []


def test_nothing_is_recorded_if_a_later_statement_fails(store: Store, state_url: str) -> None:
    batch = alike()
    batch[7].result = Value(b"1", "\0" if state_url.startswith("postgres") else "\ud800")
    with pytest.raises(InvalidInput):
        store.traffic.recorder.commit(batch)
    assert store.traffic.calls.outcomes([finished.call.id for finished in batch]) == []


def test_large_commit_works_without_lz4(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = postgres_commit._SETTINGS
    for number, word in enumerate(("lz4", "default_toast_compression")):
        monkeypatch.setattr(postgres_commit, "_SETTINGS", settings.replace(word, "unknown"))
        assert store.traffic.recorder.commit(
            [finished_commit(f"c{number}", result=b"1" * MANY_BYTES)]
        ).won


def test_large_inputs_are_read_in_batches_or_cut(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.state.calls.calls._INPUT_BYTES", 200_000)
    bodies = [b"1" * 1000, b"2" * 100_000, b"\xff" * 100_000, b"4" * 1000]
    batch = alike(len(bodies))
    for finished, body in zip(batch, bodies, strict=True):
        finished.given = keep(Value(body))
    store.traffic.recorder.commit(batch)
    ids, calls = [finished.call.id for finished in batch], store.traffic.calls
    whole, cut = calls.inputs(ids), calls.inputs(ids, cut=True)
    assert [whole[id_] for id_ in ids] == list(map(Value, bodies))
    starts = [bodies[0], bodies[1][: 64 << 10], bodies[2][: 48 << 10], bodies[3]]
    assert [cut[id_] for id_ in ids] == list(map(Value, starts))
    assert calls.input_batches([*ids, "unknown"]) == [slice(0, 3), slice(3, 5)]
