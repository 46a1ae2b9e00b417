"""Delayed messages wait in the database: they fire once and on time, and queue operations include them."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import structs

from agentd.worker.commit.timers import TimerThread
from flowctl.base.config.settings import load
from flowctl.broker.base import Broker, QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.errors import BrokerUnavailable, PublishFailed, Refused
from flowctl.features.monitoring.services import status
from flowctl.model.calls.messages import SendOptions
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import NetworkSpec, Socket
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.output.presenters import kinds
from flowctl.services.calls import calls, queued
from flowctl.services.control import Control, LazyBroker, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import networks, renamed_queues, sockets, undo
from flowctl.services.queues import queues, trash
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from flowctl.state.calls.outbox import outbox_rows
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store, open_store
from schedulerd.queues import outbox
from tests.support import stores
from tests.support.earlier_delays import delay_in_broker
from tests.support.inbox import TIMEOUT, outgoing, until

YEAR = 365 * 86400.0
FAR = datetime(2200, 1, 1, tzinfo=UTC)
SAVE, ROWS = "shop.store.save", "shop.parse.rows"


@pytest.fixture
def control(store: Store, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield replace(opened, store=store).for_user("cli")


@pytest.fixture
def save(control: Control) -> Socket:
    stores.apply(control.store, stores.shop())
    queues.ensure(control, queues.model_queue_names(control))
    return sockets.find(control, "shop/store.save")


def send(control: Control, socket: Socket, *values: int, delay: float = 0.0) -> list[CallId]:
    payloads = [calls.json_payload(str(value)) for value in values]
    return calls.send(control, socket, payloads, SendOptions(delay=delay))


def bodies(control: Control, queue: str, **page: int) -> list[int]:
    return [int(message.body) for message in queues.peek(control, queue, **page)]


def counts(control: Control, queue: str) -> tuple[int | None, int | None]:
    row = next(row for row in queues.list_with_orphans(control) if row.name == queue)
    return row.ready, row.delayed


def until_due(store: Store) -> None:
    until(lambda: store.timers.seconds_left() <= 0)


def test_due_messages_are_published_in_order_and_others_wait(
    control: Control, broker: Broker, queue: str
) -> None:
    dispatcher = Dispatcher(replace(control, lazy_broker=LazyBroker(lambda: broker)))
    due = [outgoing(queue, str(number), delay=0.01) for number in range(30)]
    control.store.timers.add([outgoing(queue, "next year", delay=YEAR), *due])
    until_due(control.store)
    assert dispatcher.run() == 0
    assert broker.peek(queue) == [one.message for one in due]
    assert YEAR - 60 < dispatcher.run() < YEAR
    assert YEAR - 60 < dispatcher.run([queue]) < YEAR
    assert dispatcher.run(["other.queue"]) == float("inf")
    assert control.store.traffic.outbox.list_unsent(FAR, 9) == []


@pytest.mark.slow
def test_a_timer_waits_until_the_first_sender_of_its_message_has_confirmed(store: Store) -> None:
    returned = outgoing(SAVE, delay=0.001)
    store.timers.add([returned])
    until_due(store)
    (first,) = store.timers.fire(9)
    store.timers.add([returned])
    until_due(store)
    assert store.timers.fire(9) == []
    store.traffic.outbox.mark_sent([first.outgoing])
    until_due(store)
    assert [timer.message for timer in store.timers.fire(9)] == [returned.message]
    assert len(store.traffic.outbox.list_unsent(FAR, 9)) == 1


@pytest.mark.slow
def test_competing_processes_fire_each_timer_once(store: Store, state_url: str) -> None:
    waiting = [outgoing(SAVE, delay=0.001) for _ in range(200)]
    store.timers.add(waiting)
    until_due(store)

    def fire(_: int) -> list[str]:
        own, fired = open_store(state_url), []
        while own.timers.seconds_left() is not None:
            fired += [timer.message.id for timer in own.timers.fire(7)]
        own.close()
        return fired

    with ThreadPoolExecutor(3) as pool:
        fired = [call_id for some in pool.map(fire, range(3)) for call_id in some]
    assert sorted(fired) == sorted(one.message.id for one in waiting)
    assert len(store.traffic.outbox.list_unsent(FAR, 999)) == 200


def test_a_repeated_commit_does_not_set_a_fired_timer_again(store: Store) -> None:
    again = stores.outgoing("c1", delay=0.001, attempt=2)
    retry = stores.finished_commit("c1", again, result=None, status=CallStatus.RETRYING)
    assert store.traffic.recorder.commit([retry]).won == {"c1"}
    assert store.traffic.outbox.list_unsent(FAR, 9) == []
    until_due(store)
    assert [timer.message for timer in store.timers.fire(9)] == [again.message]
    assert store.traffic.recorder.commit([retry]).won == {"c1"}
    assert store.timers.seconds_left() is None


def test_a_repeated_commit_does_not_report_a_retry_again(store):
    again = stores.outgoing("c1", delay=60.0, attempt=2)
    retry = stores.finished_commit("c1", again, result=None, status=CallStatus.RETRYING)
    events = "SELECT count(*) FROM event"

    store.traffic.recorder.commit([retry])
    [(before,)] = store._database.execute(events)
    store.traffic.recorder.commit([retry])

    assert before > 0
    assert list(store._database.execute(events)) == [(before,)]


@pytest.mark.slow
def test_messages_for_a_full_queue_stay_visible_and_hold_up_no_others(control: Control) -> None:
    control.broker.declare([QueueSpec(name="n.full", max_length=1), QueueSpec(name="n.free")])
    waiting = [outgoing("n.full", str(number), delay=0.001) for number in range(3)]
    control.store.timers.add(waiting)
    until_due(control.store)
    dispatcher = Dispatcher(control)
    dispatcher.run()
    assert bodies(control, "n.full") == [0, 1, 2]
    assert control.store.timers.counts(["n.full"]) == {"n.full": 2}
    assert 0 < dispatcher.run() <= 0.5
    control.store.timers.add([outgoing("n.free", delay=0.001)])
    until(lambda: dispatcher.run() >= 0 and control.broker.peek("n.free"))
    control.broker.purge("n.full")
    until(lambda: dispatcher.run() >= 0 and control.broker.peek("n.full"))
    assert bodies(control, "n.full") == [1, 2]


def test_timers_stay_while_the_broker_is_unavailable(control: Control) -> None:
    control.store.timers.add([stores.outgoing("c1", delay=0.001)])
    until_due(control.store)
    closed = open_broker(control.settings.broker)
    closed.close()
    with pytest.raises(BrokerUnavailable):
        Dispatcher(replace(control, lazy_broker=LazyBroker(lambda: closed))).run()
    assert control.store.traffic.outbox.list_unsent(FAR, 9) == []
    assert [timer.message.again for timer in control.store.timers.fire(9)] == [True]


@pytest.mark.slow
def test_a_worker_fires_the_timers_of_its_queues_without_a_scheduler(
    control: Control, save: Socket
) -> None:
    control.store.timers.add([outgoing(SAVE, delay=0.001), outgoing(ROWS, delay=0.001)])
    thread = TimerThread(control, lambda: [SAVE])
    thread.start()
    until(lambda: counts(control, SAVE) == (1, 0))
    thread.stop(TIMEOUT)
    assert counts(control, ROWS) == (0, 1)


def test_delayed_messages_are_counted_and_listed_after_ready_ones(
    control: Control, save: Socket
) -> None:
    (last,) = send(control, save, 5, delay=YEAR)
    send(control, save, 3, 4, delay=600)
    send(control, save, 1, 2)
    assert counts(control, SAVE) == (2, 3)
    assert (status.read(control).ready, status.read(control).delayed) == (5, 3)
    assert kinds.sheet(control, "queue", SAVE).document["delayed"] == 3
    assert [bodies(control, SAVE, limit=2, offset=at) for at in range(6)] == [
        [1, 2], [2, 3], [3, 4], [4, 5], [5], [],
    ]  # fmt: skip
    listed = [message for page in queues.browse(control, SAVE) for message in page]
    assert [message.delayed_until is not None for message in listed] == [False] * 2 + [True] * 3
    left = listed[-1].delayed_until - control.clock.now()
    assert timedelta(seconds=YEAR - 60) < left <= timedelta(seconds=YEAR)
    found = queued.find(control, last)
    assert (found.call.status, found.call.socket, found.given.body) == (
        "queued",
        "store.save",
        b"5",
    )
    assert "delayed until" in found.waits


def test_a_message_that_no_broker_takes_is_refused_when_it_is_sent(
    control: Control, save: Socket
) -> None:
    payloads = [calls.json_payload("1"), calls.json_payload("2", argument="x" * 200_000)]
    with pytest.raises(
        PublishFailed, match=r"^2 messages were not accepted; .*; nothing was sent$"
    ):
        calls.send(control, save, payloads, SendOptions(delay=60))
    assert counts(control, SAVE) == (0, 0)


def test_messages_that_an_earlier_release_delayed_are_counted_with_timers(
    control: Control, save: Socket
) -> None:
    delay_in_broker(control.settings.broker, outgoing(SAVE, delay=YEAR))
    assert counts(control, SAVE) == (0, 1)
    send(control, save, 1, 2, delay=YEAR)
    assert counts(control, SAVE) == (0, 3)
    calls.send(control, save, [calls.json_payload("3")], SendOptions(priority="high"))
    assert counts(control, SAVE) == (1, 3)


def test_purged_timers_do_not_fire_until_the_purge_is_undone(
    control: Control, save: Socket
) -> None:
    (soon,) = send(control, save, 1, delay=0.001)
    send(control, save, 2, delay=600)
    due_times = [message.delayed_until for message in queues.peek(control, SAVE)]
    assert queues.purge(control, SAVE) == 2
    assert control.store.timers.seconds_left() is None
    assert counts(control, SAVE) == (0, 0)
    assert [row.total for row in trash.list_trash(control)] == [2]
    assert queued.find(control, soon).call.status == "cancelled"
    undo.take_back(control, undo.due(control).entries)
    assert [message.delayed_until for message in queues.peek(control, SAVE)] == due_times
    assert trash.list_trash(control) == []
    until_due(control.store)
    Dispatcher(control).run()
    assert counts(control, SAVE) == (1, 1)


def test_a_call_whose_retry_is_purged_ends_until_the_purge_is_undone(
    control: Control, save: Socket
) -> None:
    again = stores.outgoing("c1", delay=YEAR, attempt=2)
    retry = stores.finished_commit("c1", again, result=None, status=CallStatus.RETRYING)
    control.store.traffic.recorder.commit([retry])
    assert queues.purge(control, SAVE) == 1
    assert calls.find(control, "c1").status is CallStatus.CANCELLED
    undo.take_back(control, undo.due(control).entries)
    assert calls.find(control, "c1").status not in TERMINAL
    known = control.store.traffic.recorder.known_calls(["c1"]).get("c1")
    assert known is None or not known.covers(2), "a worker runs the second attempt"


def test_pages_contain_each_timer_once(store: Store) -> None:
    waiting = [outgoing(SAVE, delay=600 + number % 2) for number in range(7)]
    store.timers.add(waiting)
    listed = [message.id for page in store.timers.pages(SAVE, 2) for message in page]
    assert listed == [one.message.id for one in (*waiting[::2], *waiting[1::2])]


def test_timers_are_removed_singly_permanently_and_with_their_trash(
    control: Control, save: Socket
) -> None:
    one, two, *_ = send(control, save, 1, 2, 3, 4, delay=600)
    assert queues.remove(control, SAVE, [one]) == 1
    assert queues.remove(control, SAVE, [two], for_good=True) == 1
    assert bodies(control, SAVE) == [3, 4]
    assert queues.purge(control, SAVE, for_good=True) == 2
    assert control.store.timers.find(one) is not None
    trash.empty(control)
    assert control.store.dump()["timer"] == []


def test_moved_timers_keep_their_time_and_the_move_can_be_undone(
    control: Control, save: Socket
) -> None:
    send(control, save, 1)
    send(control, save, 2, 3, delay=600)
    assert queues.move(control, SAVE, ROWS, [], limit=2) == 2
    assert (counts(control, SAVE), counts(control, ROWS)) == ((0, 1), (1, 1))
    undo.take_back(control, undo.due(control).entries)
    assert (bodies(control, SAVE), counts(control, ROWS)) == ([1, 2, 3], (0, 0))


def test_timers_follow_a_renaming_and_keep_a_network_from_being_deleted(
    control: Control, save: Socket
) -> None:
    send(control, save, 1, delay=YEAR)
    control.store.renaming.processor("shop", "store", "keep")
    assert renamed_queues.follow(control) == 1
    assert counts(control, "shop.keep.save") == (0, 1)
    with pytest.raises(Refused, match="1 message waits"):
        networks.delete(control, "shop")
    networks.delete(control, "shop", purge=True)
    assert control.store.timers.seconds_left() is None


def test_cancelled_timers_are_due_once_all_workers_know_of_the_cancellation(
    control: Control,
) -> None:
    store = control.store
    store.timers.add(
        [
            stores.outgoing("single", delay=YEAR, run_id="kept"),
            stores.outgoing("sibling", delay=YEAR, run_id="kept"),
            stores.outgoing("member", delay=YEAR, run_id="ended"),
        ]
    )

    def confirm(position: int) -> None:
        worker = Confirmation(network="shop", deployment="d", worker="w", pid=1, position=position)
        store.worker_reports.confirm(worker, 600)

    confirm(0)
    store.traffic.cancels.cancel(CallId("single"))
    store.traffic.cancels.cancel_run(RunId("ended"))
    cancelled = CancelledTimers(control)
    assert cancelled.run(store.revision()) == 0
    confirm(store.traffic.cancels.last_cancellation())
    assert cancelled.run(store.revision()) == 2
    assert {timer.message.id for timer in store.timers.fire(9)} == {"single", "member"}


def test_later_cancellations_do_not_delay_the_confirmed_ones(control: Control) -> None:
    store = control.store
    names = ["first", "second", "third"]
    store.timers.add([stores.outgoing(name, delay=YEAR) for name in names])
    cancelled = CancelledTimers(control)
    counts = []
    for name in names:  # the worker is always one behind
        position = store.traffic.cancels.last_cancellation()
        worker = Confirmation(network="shop", deployment="d", worker="w", pid=1, position=position)
        store.worker_reports.confirm(worker, 600)
        store.traffic.cancels.cancel(CallId(name))
        counts.append(cancelled.run(store.revision()))
    assert counts == [0, 1, 1]


def test_a_late_worker_delays_only_the_cancellations_of_its_network(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flowctl.services.queues.timers._LATE_AFTER", 0.0)
    store = control.store
    for name in ("late", "other"):
        stores.apply(store, structs.replace(stores.shop(), name=name))
    worker = Confirmation(network="late", deployment="d", worker="w", pid=1, position=0)
    store.worker_reports.confirm(worker, 600)
    cancelled = CancelledTimers(control)
    for run_id in ("first", "second"):
        queues = ("late.store.save", "other.store.save")
        store.timers.add(
            [stores.outgoing(f"{run_id} {queue}", queue, YEAR, run_id=run_id) for queue in queues]
        )
        store.traffic.cancels.cancel_run(RunId(run_id))
        assert cancelled.run(store.revision()) == 1
        assert [timer.queue for timer in store.timers.fire(9)] == ["other.store.save"]
    position = store.traffic.cancels.last_cancellation()
    store.worker_reports.confirm(structs.replace(worker, position=position), 600)
    assert cancelled.run(store.revision()) == 2


def test_a_cancellation_by_one_team_leaves_the_timers_of_another(store: Store) -> None:
    store.timers.add([stores.outgoing("c1", SAVE, YEAR), stores.outgoing("c1", "mail.a.b", YEAR)])
    assert store.timers.expedite(["mail:call/c1"]) == 1
    assert [timer.queue for timer in store.timers.fire(9)] == ["mail.a.b"]
    assert store.limit_to(["mail"]).timers.find("c1") is None
    assert store.limit_to(["mail"]).timers.counts([SAVE]) == {}


def test_a_dump_keeps_due_times(store: Store, tmp_path: Path) -> None:
    store.timers.add([stores.outgoing("c1", delay=YEAR)])
    written: list[bytes] = []
    store.dumps.dump(written.append)
    other = open_store(f"sqlite:///{tmp_path / 'other.db'}")
    other.dumps.load(iter(b"".join(written).decode().splitlines()), "dump")
    assert other.timers.find("c1") == store.timers.find("c1")
    assert other.timers.counts([SAVE]) == {SAVE: 1}
    other.close()


def test_a_delay_that_an_earlier_release_left_in_the_outbox_becomes_a_timer(
    control: Control, save: Socket
) -> None:
    database = control.store.timers.database
    rows = outbox_rows(database, [("c1", stores.outgoing("c1", delay=600.0))])
    database.run(lambda: insert_new(database, "outbox", *rows), Mode.WRITE)
    outbox.sweep(control, FlowCache(control), FAR, 0.0)
    assert counts(control, SAVE) == (0, 1)
    assert control.store.traffic.outbox.list_unsent(FAR, 9) == []
    assert 540 < control.store.timers.seconds_left() <= 600


def test_two_attempts_of_a_call_pass_a_queue_with_room_for_one(control: Control) -> None:
    control.broker.declare([QueueSpec(name="n.full", max_length=1)])
    database = control.store.timers.database
    attempts = [("c1", stores.outgoing("c1", "n.full", attempt=number)) for number in (1, 2)]
    rows = outbox_rows(database, attempts)
    database.run(lambda: insert_new(database, "outbox", *rows), Mode.WRITE)

    with pytest.raises(PublishFailed):
        outbox.sweep(control, FlowCache(control), FAR, 0.0)
    (first,) = control.broker.peek("n.full")

    control.broker.purge("n.full")
    outbox.sweep(control, FlowCache(control), FAR, 0.0)
    (second,) = control.broker.peek("n.full")

    assert {first.attempt, second.attempt} == {1, 2}
    assert control.store.traffic.outbox.list_unsent(FAR, 9) == []


def test_a_processor_named_trash_gets_its_delayed_messages(control: Control) -> None:
    spec = NetworkSpec(name="shop", processors=(stores.processor("trash", "incoming"),))
    stores.apply(control.store, spec)
    socket = sockets.find(control, "shop/trash.incoming")
    (call,) = send(control, socket, 1, delay=0.001)
    timers = control.store.timers
    assert timers.seconds_left() is not None
    until(lambda: timers.seconds_left() <= 0)
    assert [fired.message.id for fired in timers.fire(10)] == [call]
