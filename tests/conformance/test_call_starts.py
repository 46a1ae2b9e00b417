"""The starts of calls with `at_most_once`: the first one wins, until a user retries the call."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import json

from flowctl.model.calls.call_events import RECOVERY
from flowctl.model.calls.canvas import Canvas, Step
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.waits import Join, JoinMode
from flowctl.model.states import CallStatus
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.canvas_tables import CanvasRow
from flowctl.state.db.fields import micros
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.support import stores
from tests.support.stores import finished_commit, message, outgoing


def test_an_attempt_starts_once_until_it_is_retried(store: Store) -> None:
    starts = store.traffic.starts
    first = message("a")
    second = message("a", attempt=2)
    assert starts.earlier("shop", [first]) == {}
    for token in ("one", "one", "two"):
        assert starts.record("shop", [(first, token)]) == {"a": "one"}
    starts.withdraw([(first, "two")])
    assert starts.earlier("shop", [first]) == {"a": "one"}

    assert starts.record("shop", [(second, "three")]) == {"a": "three"}
    starts.withdraw([(second, "three")])
    assert starts.record("shop", [(second, "four")]) == {"a": "four"}

    assert store.traffic.retries.reopen(["a"]) == 0  # it has not failed
    assert starts.earlier("shop", [second]) == {"a": "four"}
    store.traffic.recorder.commit([finished_commit("a", status=CallStatus.FAILED, result=None)])
    store.traffic.retries.reopen(["a"])
    assert starts.record("shop", [(second, "five")]) == {"a": "five"}


def test_the_end_of_a_claim_allows_no_further_start(store: Store) -> None:
    now = datetime.now(UTC)
    claims = [
        Claim(call_id=name, queue="shop.a.b", message=message(name), worker="w", expires_at=now)
        for name in ("single", "ordinary")
    ]
    store.traffic.starts.record("shop", [(message("single"), "one")])
    store.traffic.owners.claim(claims)

    back = [sent.message for sent in store.traffic.outbox.reissue(claims)]

    assert store.traffic.starts.earlier("shop", back) == {"single": "one"}


def test_the_undo_of_a_purge_is_no_retry(store: Store) -> None:
    store.traffic.starts.record("shop", [(message("a"), "one")])
    unrun = {"status": CallStatus.CANCELLED, "worker": "", "started_at": None, "result": None}
    store.traffic.recorder.commit([finished_commit("a", **unrun)])
    assert store.traffic.retries.restore(["a"]) == 1
    assert store.traffic.starts.earlier("shop", [message("a")]) == {"a": "one"}


@contextmanager
def recovered(store: Store, waiting: list[Outgoing], folder: Path) -> Iterator[Store]:
    """Yield the recovery of a store whose queues have these messages."""
    chunks: list[bytes] = []
    with closing(MessageSpool(store._clock.now())) as spool:
        spool.take(waiting)
        store.sent_messages.keep_sent("ana")
        store.dumps.back_up(chunks.append, spool, "0.1")
    with closing(open_store(f"sqlite:///{folder}/other.db")) as other:
        other.dumps.restore(iter(b"".join(chunks).decode().splitlines()), "backup")
        yield other


@pytest.mark.slow
def test_the_work_in_a_backup_counts_as_started(store: Store, tmp_path: Path) -> None:
    marked = stores.processor("store", sockets=(SocketSpec(name="save", at_most_once=True),))
    stores.apply(store, stores.shop(processors=(stores.processor("parse", "rows"), marked)))
    now = store._clock.now()
    waiting = [
        outgoing("queued", run_id="queued"),
        outgoing("up", "shop.parse.rows"),
        outgoing("tomorrow", delay=86400.0, run_id="tomorrow"),
    ]
    with recovered(store, waiting, tmp_path) as other:
        later = other._clock.now() + timedelta(minutes=1)
        messages = [
            message("queued", run_id="queued"),
            message("follows-from-up"),
            message("caught-up", run_id="caught-up", due=now.isoformat()),
            message("tomorrow", run_id="tomorrow"),
            message("new", run_id="new"),
            message("due-later", run_id="due-later", due=later.isoformat()),
            message("retry", replays="follows-from-up", sent_at=later),
        ]
        refused = dict.fromkeys(("queued", "follows-from-up", "caught-up"), RECOVERY)
        assert other.traffic.starts.earlier("shop", messages) == refused
        other.traffic.recorder.commit([finished_commit("queued", status=CallStatus.FAILED)])
        other.traffic.retries.reopen(["queued"])
        del refused["queued"]
        assert other.traffic.starts.earlier("shop", messages) == refused
        other.renaming.network("shop", "store", [])
        missed = [message("missed", run_id="missed", due=now.isoformat())]
        assert other.traffic.starts.earlier("shop", missed) == {}
        assert other.traffic.starts.earlier("store", missed) == {"missed": RECOVERY}


@pytest.mark.slow
def test_a_timeout_since_the_backup_may_have_started_a_call(store: Store, tmp_path: Path) -> None:
    joined = SocketSpec(name="save", at_most_once=True, join=Join(timeout=3600.0))
    processors = stores.processor("parse", "rows"), stores.processor("store", sockets=(joined,))
    stores.apply(store, stores.shop(processors=processors))
    now = store._clock.now()
    for run, age in (("timed-out", 7200), ("in-time", 60)):
        value = message(run, run_id=run, sent_at=now - timedelta(seconds=age))
        slot = Slot(socket="shop.store.save", key=run, argument="left", message=value)
        record = stores.call(run, socket="store.save", started_at=None, finished_at=None)
        store.traffic.joins.arrive(
            [Arrival(slot=slot, call=record, mode=JoinMode.ZIP, needs=("left", "right"))]
        )
    with recovered(store, [], tmp_path) as other:
        handlers = [message(f"after-{run}", run_id=run) for run in ("timed-out", "in-time")]
        assert other.traffic.starts.earlier("shop", handlers) == {"after-timed-out": RECOVERY}


def test_a_deadline_since_the_backup_may_have_started_a_call(store: Store, tmp_path: Path) -> None:
    marked = stores.processor("store", sockets=(SocketSpec(name="save", at_most_once=True),))
    stores.apply(store, stores.shop(processors=(stores.processor("parse", "rows"), marked)))
    database = store._database
    for run, hours in (("late", -1), ("in-time", 1)):
        canvas = Canvas(id=CallId(run), run_id=run, network="shop", program=Step(socket="a.b"))
        due_at = micros(store._clock.now() + timedelta(hours=hours))
        stored = run, False, json.encode(canvas).decode(), "", "{}"
        insert_rows(database, "canvas", CanvasRow._meta.sorted_field_names, [stored], "")
        columns = "canvas", "path", "total", "arrived", "due_at"
        insert_rows(database, "canvas_node", columns, [(run, "", 1, 0, due_at)], "")
    with recovered(store, [], tmp_path) as other:
        handlers = [message(f"after-{run}", run_id=run) for run in ("late", "in-time")]
        assert other.traffic.starts.earlier("shop", handlers) == {"after-late": RECOVERY}


@pytest.mark.slow
@pytest.mark.parametrize("reason", [HoldReason.LIMIT, HoldReason.APPROVAL])
def test_a_call_that_was_held_in_the_backup_may_have_started(
    store: Store, tmp_path: Path, reason: HoldReason
) -> None:
    marked = stores.processor("store", sockets=(SocketSpec(name="save", at_most_once=True),))
    stores.apply(store, stores.shop(processors=(stores.processor("parse", "rows"), marked)))
    held = message("held", run_id="order")
    socket = "shop.store.save"
    since = store._clock.now()
    stores.hold(
        store, [HeldCall(message=held, socket=socket, queue=socket, reason=reason, since=since)]
    )
    with recovered(store, [], tmp_path) as other:
        messages = [held, message("next-step", run_id="order"), message("new", run_id="new")]
        refused = dict.fromkeys(("held", "next-step"), RECOVERY)
        assert other.traffic.starts.earlier("shop", messages) == refused
