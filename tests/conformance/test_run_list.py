"""The list of runs and its filters, in both databases."""

from datetime import timedelta
from typing import Any

import pytest

from flowctl import App, LocalFlow, Retry
from flowctl.errors import InvalidInput, Refused
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.calls.run_queries import RunFilter
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.calls.wait_reasons import WaitKind
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.listing import arrange, board, filter_for
from flowctl.output.render.calls import run_lists
from flowctl.services.calls import cancellations
from flowctl.services.records import call_pages
from flowctl.services.repairs import remedies, replays, retry_checks, retrying
from flowctl.services.runs import run_calls, run_list, run_loader
from flowctl.services.runs.traced_runs import RunReader
from flowctl.state.records import tags
from tests.apps.scoped_app import BROKEN, PLANS, after, entry, flow, inner, review, tidy, work
from tests.support import stores

__all__ = ["flow"]
ANY = CallFilter()
trips = App("trips")


@trips.task(limit={"concurrency": 1}, tags={"trip": "name"})
def book(name: str) -> None:
    raise Retry(after="1h")


def send_batch() -> Any:
    """Send three documents, of which two wait for a person."""
    PLANS["batch"] = lambda: inner.map(["plain", "risky", "risky"]) | after
    PLANS["plain"] = lambda: work.map(["one", "two"])
    PLANS["risky"] = lambda: review.s("risky")
    return entry.options(tags={"batch": "b2"}).send("batch")


def send_all(flow: LocalFlow) -> dict[str, str]:
    """Send a run for each status, ten minutes after the one that is done; return their IDs."""
    BROKEN.add("bad")
    handles = {"done": work.send("good")}
    flow.advance("10m")
    handles |= {
        "failed": work.map(["good", "bad"]).send(),
        "approval": send_batch(),
        "retrying": book.send("rome"),
        "held": book.send("oslo"),
        "delayed": work.options(delay="1h").send("later"),
        "cancelled": entry.send("risky"),
    }
    cancellations.request_run(flow._control, handles["cancelled"].id)
    flow.advance("1s")
    return {status: handle.id for status, handle in handles.items()}


def listed(flow: LocalFlow, calls: CallFilter = ANY, **filters: Any) -> set[str]:
    """Return the statuses of the listed runs, which are the same in a page and in the whole list."""
    selection = Selection(calls=calls, **filters)
    page = kinds.page(flow._control, "run", selection).items
    whole = [run for table in kinds.whole(flow._control, "run", selection) for run in table.items]
    assert [run["id"] for run in page] == [run["id"] for run in whole]
    assert len({run["id"] for run in page}) == len(page)
    return {run["status"] for run in page}


@pytest.mark.slow
def test_runs_are_listed_and_filtered_also_before_their_first_record(flow: LocalFlow) -> None:
    ids = send_all(flow)
    runs = {run["status"]: run for run in kinds.page(flow._control, "run").items}
    assert {status: run["id"] for status, run in runs.items()} == ids
    batch = runs["approval"]
    assert (batch["task"], batch["tags"]) == ("entry", {"batch": "b2"})
    assert batch["progress"] == {"done": 1, "total": 3, "failed": 0}
    assert (batch["note"], len(batch["approvals"])) == ("approval (2 at review)", 2)
    assert runs["held"]["note"] == "limit (1 at book)"
    assert runs["delayed"]["note"].startswith("delay (1 at work, in ")
    assert "bad" in runs["failed"]["note"]
    for status in ids:
        assert listed(flow, run_statuses=(status,)) == {status}
    assert listed(flow, run_statuses=("open",)) == {"approval", "retrying", "held", "delayed"}
    assert listed(flow, run_statuses=("done", "approval", "held")) == {"done", "approval", "held"}
    assert listed(flow, run_waits=("approval", "limit")) == {"approval", "held"}
    assert listed(flow, CallFilter(tags=("trip=oslo",))) == {"held"}
    assert listed(flow, CallFilter(tags=("b2",)), run_waits=("retry",)) == set()
    assert listed(flow, CallFilter(socket="book")) == {"retrying", "held"}
    assert listed(flow, CallFilter(socket="entry"), run_statuses=("open",)) == {"approval"}
    assert listed(flow, network="trips", run_statuses=("open",)) == {"retrying", "held"}
    between = flow._control.clock.now() - timedelta(minutes=5)
    assert listed(flow, CallFilter(until=between), run_statuses=("done", "failed")) == {"done"}
    assert listed(flow, CallFilter(since=between), run_statuses=("done", "failed")) == {"failed"}
    assert listed(flow, CallFilter(since=between), run_statuses=("failed",)) == {"failed"}
    assert listed(flow, CallFilter(until=between), run_statuses=("failed",)) == set()
    with pytest.raises(InvalidInput, match='did you mean "approval"'):
        listed(flow, run_waits=("aproval",))


@pytest.mark.slow
def test_a_limited_reader_finds_only_the_runs_of_its_networks(flow: LocalFlow) -> None:
    ids = send_all(flow)
    search = flow._control.store.limit_to(["trips"]).traffic.run_search
    assert search.unstarted("", 10) == [ids["held"]]
    assert set(search.candidates(set(RunStatus), CallFilter(), 10)) == {
        ids["held"],
        ids["retrying"],
    }


@pytest.mark.slow
def test_a_run_waits_for_a_worker_while_its_task_is_paused(flow: LocalFlow) -> None:
    handle = send_batch()
    control = flow._control
    flow.pause()
    run_calls.decide(control, run_calls.undecided(control, handle.id), Verdict.APPROVED)
    assert listed(flow, run_waits=("approval",)) == set()
    with pytest.raises(Refused, match="waits for no decision"):
        run_calls.undecided(control, handle.id)
    flow.resume()
    assert listed(flow) == {"done"}
    control.store.flows.pause_socket("scopes", work.socket, paused=True)
    sent = [stores.outgoing(name, "scopes.tasks.work", run_id=handle.id) for name in ("a", "b")]
    control.store.traffic.runs.expect(sent)
    (run,) = run_list.newest(control, RunFilter(waits=(WaitKind.WORKER,)), 10).runs
    (wait,) = run.waiting
    assert (wait.task, wait.calls) == ("work", 2)
    assert "paused" in wait.reason
    queue = sent[0].queue
    assert control.store.traffic.run_search.count_queued([queue]) == {queue: 2}


@pytest.mark.slow
def test_a_long_run_does_not_hide_the_older_ones(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_list, "SEARCHED_CALLS", 5)
    monkeypatch.setattr(call_pages, "ROWS", 5)
    older = send_batch()
    flow.advance("10m")
    long = work.map(["one"] * 20).send()
    table = kinds.page(flow._control, "run")
    assert table.names == (long.id, older.id)
    assert table.cuts[0].note.startswith("older runs were not searched")


def test_a_decision_counts_more_than_a_retry() -> None:
    statuses = (RunStatus.HELD, RunStatus.RETRYING, RunStatus.APPROVAL)
    waits = [OpenCalls(status=status, queue="a.b.c", count=1, call="c") for status in statuses]
    assert RunState(id="run", waits=tuple(waits)).status is RunStatus.APPROVAL


@pytest.mark.parametrize("whole", [run_loader.WHOLE, 0])
@pytest.mark.slow
def test_a_run_has_the_same_number_of_calls_when_it_is_opened(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch, whole: int
) -> None:
    monkeypatch.setattr(run_loader, "WHOLE", whole)
    control = flow._control
    handle = send_batch()
    sent = [stores.outgoing(name, "scopes.tasks.work", run_id=handle.id) for name in ("a", "b")]
    control.store.traffic.runs.expect(sent)
    (run,) = run_list.newest(control, RunFilter(), 10).runs
    opened = RunReader(handle.id).read(control, Unfolding())
    assert opened.calls == run.calls + 2
    assert f" {opened.calls} calls " in run_lists.summary_lines(run, {}, {}, run.began_at)[0].text


def test_a_summary_wraps_between_words() -> None:
    wrapped = run_lists.fitted([line("waits for " + "one " * 6 + "label=contract")], 40, 2)
    assert wrapped[1].text.strip() == "label=contract"


def test_newer_runs_with_a_common_tag_do_not_hide_the_older_ones(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    control = flow._control
    tagged = work.options(tags={"tenant": "acme"})
    early = tagged.send("one")
    tagged_later = work.send("two")
    flow.advance("10m")
    row = (tagged_later.id, "tenant", "acme", "", "scopes", "tasks.work", tagged_later.id)
    control.store.tags.add([row], control.clock.now())
    tagged.send("three")
    monkeypatch.setattr(tags, "FEW", 1)
    before = control.clock.now() - timedelta(minutes=5)
    matches = control.store.tags.matches(("acme",), "scopes", 2, before)
    assert [match.run_id for match in matches] == [tagged_later.id, early.id]
    which = RunFilter(calls=CallFilter(tags=("acme",), until=before))
    assert {run.id for run in run_list.newest(control, which, 9).runs} == {
        early.id,
        tagged_later.id,
    }


def test_a_decision_about_a_run_never_reaches_a_later_call(flow: LocalFlow) -> None:
    PLANS["risky"] = lambda: review.s("risky")
    handle = entry.send("risky")
    with pytest.raises(Refused):
        run_calls.decide(flow._control, [handle.id], Verdict.APPROVED)
    assert len(run_calls.undecided(flow._control, handle.id)) == 1


@pytest.mark.slow
def test_each_term_of_a_filter_is_applied_or_refused(flow: LocalFlow) -> None:
    done = work.options(tags={"id": "a1", "team": "red"}).send("good")
    send_batch()
    runs = board(kinds.page(flow._control, "run", Selection()))

    def statuses(term: str) -> list[str]:
        return [row.document["status"] for row in arrange(runs, filter_for(runs, term))]

    for term in (
        "tag=red", "tag=team=red", "team=red", "id=a1", f"id={done.id[:12]}", "task=work",
        "task=tasks.work", "status=failed,done,gather", "!status=open", "!waits=approval",
    ):  # fmt: skip
        assert statuses(term) == ["done"], term
        assert statuses(term.replace("=", "!=", 1)) == ["approval"], term
    assert statuses("app!=scopes") == []
    for term in (
        "status!=opn", "waits!=aproval", "stauts!=done", "teem!=red", "!age>1h", "age!=1h",
        "ran-by!=work@1", "calls>many", "!began>1h",
    ):  # fmt: skip
        assert filter_for(runs, term).note, term
        assert statuses(term) == [], term


@pytest.mark.slow
def test_a_replayed_failure_names_its_replay_and_advises_no_other(flow: LocalFlow) -> None:
    control = flow._control
    BROKEN.add("b")
    PLANS["pay"] = lambda: work.map(["a", "b"]).always(tidy, "lock")
    handle = inner.send("pay")
    BROKEN.clear()
    new = replays.replay(control, handle.id).id
    replayed = f"replayed as {new[:12]}"
    for _ in ("queued", "done"):
        (row,) = kinds.page(control, "run", Selection(run_statuses=("failed",))).items
        assert row["note"] == f"{replayed}, ValueError: b"
        assert ("replayed as", new[:12]) in kinds.sheet(control, "run", handle.id).properties
        failed = run_calls.failed(control, handle.id)
        with pytest.raises(Refused) as named:
            retrying.retry(control, failed, named=True)
        notes = retry_checks.retriable(control, failed)[1]
        for error in (named.value, remedies.nothing_retried(control, failed, notes)):
            assert replayed in error.message + error.remedy
            assert "flowctl replay" not in error.message + error.remedy
        flow.resume()


@pytest.mark.slow
def test_an_open_run_does_not_seem_complete_after_its_map(flow: LocalFlow) -> None:
    PLANS["pay"] = lambda: work.map(["a", "b"]) | after.options(delay="1h")
    inner.send("pay")
    (row,) = kinds.page(flow._control, "run", Selection()).rows
    assert "3/5 calls" in row  # the map is one of them
