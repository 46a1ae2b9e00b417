"""Excerpts of both database systems are dumps that a new SQLite file takes."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.features.reports.storage.excerpts import Excerpts, lines
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.state.db import catalogue
from flowctl.state.db.table_life import Excerpt
from flowctl.state.store import Store, open_store
from tests.support.stores import apply, beat, finished_commit, ids, shop


@pytest.mark.slow
def test_an_excerpt_has_the_newest_calls_and_older_failures(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(store, shop())
    beat(store, "h1", labels={"gpu": "yes"})
    failure = Failure(type="ValueError", message="no", input={"a": 1})
    store.traffic.recorder.commit(
        [finished_commit("c0", result=None, status=CallStatus.FAILED, failure=failure)]
    )
    for number in range(1, 6):
        store.traffic.recorder.commit([finished_commit(f"c{number}")])
    few_calls = replace(catalogue.CALL, excerpt=Excerpt(most=3, newest_by="at"))
    monkeypatch.setitem(catalogue.TABLES, "call", few_calls)
    found = Excerpts(store.dumps.database).newest()
    assert {"result", "outbox", "secret", "token", "account"}.isdisjoint(
        part.table for part in found
    )

    copy = open_store(f"sqlite:///{tmp_path / 'copy.db'}")
    try:
        text = (line.decode().removesuffix("\n") for line in lines(found))
        copy.dumps.load(text, "excerpt")
        calls, _ = copy.traffic.calls.page(CallFilter(limit=10))
        assert sorted(ids(calls)) == ["c0", "c3", "c4", "c5"]
        assert copy.traffic.calls.get(calls[-1].id).failure == failure
        assert copy.flows.spec("shop") == store.flows.spec("shop")
        assert copy.fleet.agent("h1") == store.fleet.agent("h1")
    finally:
        copy.close()
