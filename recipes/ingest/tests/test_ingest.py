"""The service through its routes, in one process and on a simulated clock."""

import os
from unittest import mock

import pytest
from fastapi.testclient import TestClient
from ingest import outside, scratch, store
from ingest.models import Batch
from ingest.tasks import app, fetch, ingest, submit
from ingest.upkeep import purge, start
from ingest.web import api

client = TestClient(api, headers={"X-User": "Ana"})
FOUR = ["a", "b", "c", "d"]


@pytest.fixture(autouse=True)
def settings(local_flow, monkeypatch, tmp_path):
    monkeypatch.setenv("INGEST_DATA", str(tmp_path))
    monkeypatch.setenv("INGEST_TOKEN", "test")


@pytest.fixture
def announce(local_flow):
    def post(*files, name="b1", tenant="acme", wait="10s", **further):
        batch = {"id": name, "tenant": tenant, "files": files, **further}
        assert client.post("/batches", json=batch).status_code == 202
        local_flow.advance(wait)

    return post


def progress():
    return client.get("/batches/b1").json()


def indexed():
    return outside.client().search("b1")


def decide(name, decision):
    return client.put(f"/batches/b1/reviews/{name}?decision={decision}").status_code


def assert_undone(status):
    assert store.status("b1") == status
    assert not indexed()
    assert not list(scratch.folder().glob("*"))


def test_a_batch_is_indexed_once_despite_flaky_services(local_flow, announce):
    for _ in range(2):
        announce("busy", "flaky", "slow")
    assert progress()["report"] == {"indexed": ["busy", "flaky", "slow"], "left_out": {}}
    assert indexed()["slow"] == ("letter", ["slow, page 1", "slow, page 2"])
    assert len(local_flow.results(submit)) == 3
    assert not list(scratch.folder().glob("*"))


def test_a_name_cannot_leave_the_scratch_folder():
    batch = {"id": "..", "tenant": "acme", "files": ["a"]}
    assert client.post("/batches", json=batch).status_code == 422


def test_the_relay_sends_what_was_committed(local_flow):
    local_flow.load(app)
    with store.transaction() as database:
        store.add(database, Batch("b0", "acme", ["a"]))
        database.rollback()
        store.add(database, Batch("b1", "acme", ["a"]))
    local_flow.advance("11m")
    assert len(local_flow.results(fetch)) == 1
    assert not store.unsent()
    assert progress()["report"]["indexed"] == ["a"]


def test_a_tenant_has_five_fetches_a_second_and_delays_no_other(local_flow, announce):
    announce(*"abcdefgh", wait=0)
    announce("z", name="b2", tenant="small", wait=0.9)
    assert store.status("b2") == "complete"
    assert sum(file.tenant == "acme" for file in local_flow.results(fetch)) == 5


def test_one_bad_file_in_five_is_left_out(announce):
    with mock.patch.object(outside.client(), "download", wraps=outside.client().download) as get:
        announce(*FOUR, "missing")
    assert get.call_count == 5
    assert progress()["report"]["left_out"] == {"missing": "Fail: batch b1: missing: status 404"}
    assert sorted(indexed()) == FOUR


def test_more_bad_files_undo_the_batch(local_flow, announce):
    announce("a", "missing")
    assert_undone("failed")
    [call] = local_flow.failures()
    assert call.failure.message == "batch b1 has too many bad files: missing"


def test_a_document_without_a_verdict_is_unclassified(local_flow, announce):
    announce("stuck", wait="59s")
    assert not indexed()
    local_flow.advance("5s")
    assert indexed()["stuck"][0] == "unclassified"


def test_risky_documents_wait_for_a_review(announce):
    announce("a", "risky1", "risky2")
    assert progress() == {
        "status": "open",
        "documents": {"done": 1, "total": 3, "failed": 0},
        "pages": {"done": 6, "total": 6, "failed": 0},
        "in_review": 2,
        "report": None,
    }
    waiting = client.get("/reviews?tenant=acme").json()
    assert {review["value"]["file"]["name"] for review in waiting} == {"risky1", "risky2"}
    assert client.get("/reviews?tenant=other").json() == []
    assert decide("risky1", "approved") == decide("risky2", "rejected") == 204
    assert decide("risky2", "approved") == 409
    assert progress()["status"] == "complete"
    assert sorted(indexed()) == ["a", "risky1"]


def test_an_early_decision_is_kept(local_flow, announce):
    announce("slow-risky1", "slow-risky2", wait=0)
    assert decide("slow-risky1", "approved") == decide("slow-risky2", "rejected") == 204
    local_flow.advance("10s")
    assert progress()["report"]["indexed"] == ["slow-risky1"]


def test_a_review_that_times_out_makes_its_file_bad(announce):
    announce(*FOUR, "risky", wait="481m")
    assert progress()["report"]["left_out"]["risky"].startswith("timeout")


def test_a_missed_deadline_undoes_the_batch(local_flow, announce):
    announce("a", "risky", deadline=600)
    assert list(indexed()) == ["a"]
    local_flow.advance("10m")
    assert_undone("deadline")
    assert [call.failure.type for call in local_flow.failures()] == ["deadline"]


@pytest.mark.parametrize("by", ["route", "operator"])
def test_a_cancellation_undoes_the_batch(announce, by):
    announce("a", "risky", "stuck")
    assert list(indexed()) == ["a"]
    if by == "route":
        assert client.delete("/batches/b1").status_code == 202
    else:
        ingest.handle(store.find("b1")[1]).cancel(run=True)
    assert_undone("cancelled")
    assert client.get("/reviews?tenant=acme").json() == []


def test_a_batch_that_is_cancelled_before_its_start_never_runs(local_flow, announce):
    local_flow.pause()
    announce("a", wait=0)
    assert client.delete("/batches/b1").status_code == 202
    start(Batch("b1", "acme", ["a"]))  # as a relay that has read the outbox before
    local_flow.resume()
    assert_undone("cancelled")
    assert [call.failure.message for call in local_flow.failures()] == ["batch b1 is closed"]


def test_the_purge_removes_only_old_scratch_files():
    for name in ("old", "new"):
        (scratch.folder() / name).mkdir(parents=True)
    os.utime(scratch.folder() / "old", (0, 0))
    assert purge() == 1
    assert [path.name for path in scratch.folder().iterdir()] == ["new"]
