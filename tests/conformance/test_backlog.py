"""Every place in which a message waits against every operation, on both databases and brokers.

An accepted message is listed, or in the trash, or its call has a final record.
"""

import io
from datetime import timedelta
from functools import partial
from itertools import product

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import NotFound, Refused
from flowctl.features.backup.services import backups
from flowctl.model.calls.commits import Claim, Finished
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot, collected
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.tickets import Tickets
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.recipe.changes.diff import diff
from flowctl.services import deletions
from flowctl.services.calls import approvals, balancing, calls, cancellations, queued
from flowctl.services.control import open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.networks import affected, renamed_queues, renaming, undo
from flowctl.services.queues import backlog, queues, trash
from flowctl.services.queues.timers import CancelledTimers
from flowctl.services.records import retention
from flowctl.services.waits import joins
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.fields import JsonColumn
from flowctl.state.db.tables import table_name
from schedulerd.queues import outbox, parking, unrun_calls
from tests.support import stores

PLUG = PlugSpec(name="a.split-b.work", source="a.split", target="b.work")
GATHER = PlugSpec(name="b.work-b.collect", source="b.work", target="b.collect", gather="a.split")
HOUR = 3600


class Stage:
    """A network with one message in each place. No worker runs, so only operations move them."""

    def __init__(self, control, network):
        self.control = control
        self.network = network
        self.ids = {}
        """The ID of the message in each place."""
        self.tables = set()
        processors = (
            stores.processor("a", "split", "other"),
            stores.processor("b", "work", "pair", "collect"),
        )
        stores.apply(
            control.store, NetworkSpec(name=network, processors=processors, plugs=(PLUG, GATHER))
        )
        queues.ensure(control, queues.model_queue_names(control))
        self.socket = f"{network}.b.work"
        self.plug = f"{network}.{PLUG.name}"

    def message(self, place, **fields):
        self.ids[place] = new_id()
        return stores.message(
            self.ids[place], run_id=self.ids[place], sent_at=self.control.clock.now(), **fields
        )

    def record(self, message, socket, **fields):
        now = self.control.clock.now()
        times = {
            "sent_at": message.sent_at,
            "received_at": now,
            "started_at": None,
            "finished_at": None,
        }
        place = {"network": self.network, "socket": socket, "plug": message.plug}
        return stores.call(message.id, run_id=message.run_id, **place, **times | fields)

    def fill(self):
        self._fill_broker()
        self._fill_timers()
        self._fill_held()
        self._fill_joins()
        self._fill_commit_tables()

    def _fill_broker(self):
        letter = self.message("dead", reason="Error: no")
        failed = self.record(letter, "b.work", status=CallStatus.FAILED)
        self.control.store.traffic.recorder.commit([Finished(call=failed)])
        self.tables.add("parked_message")
        stores.enqueue(
            self.control,
            [
                Outgoing(queue=self.socket, message=self.message("ready")),
                Outgoing(queue=self.socket, message=self.message("priority", priority="high")),
                Outgoing(queue=self.plug, message=self.message("plug", plug=PLUG.name)),
                Outgoing(queue=f"{self.socket}.dead", message=letter),
            ],
        )

    def _fill_timers(self):
        self.tables.add("timer")
        self.control.store.timers.add(
            [
                Outgoing(queue=self.socket, message=self.message("delay"), delay=HOUR),
                Outgoing(
                    queue=self.plug,
                    message=self.message("backoff", plug=PLUG.name, attempt=2),
                    delay=HOUR,
                ),
            ]
        )

    def _fill_held(self):
        self.tables.add("held_call")
        hold = partial(HeldCall, socket=self.socket, since=self.control.clock.now())
        held = [
            hold(message=self.message(reason.value), queue=self.socket, reason=reason)
            for reason in HoldReason
        ]
        from_plug = self.message("held from a plug", plug=PLUG.name)
        stores.hold(
            self.control.store,
            [*held, hold(message=from_plug, queue=self.plug, reason=HoldReason.APPROVAL)],
        )

    def _fill_joins(self):
        self.tables.add("slot")
        traffic = self.control.store.traffic
        value = self.message("join", argument="left")
        slot = Slot(socket=f"{self.network}.b.pair", key="", argument="left", message=value)
        call = self.record(value, "b.pair")
        arrivals = [Arrival(slot=slot, call=call, mode="zip", needs=("left", "right"))]
        part = self.message("gather", plug=GATHER.name, gathers=(Gather("a.split", "s", 0, 2),))
        collectors = traffic.unrun_calls.collectors(self.network)
        (gather,) = collectors.by_name.values()
        ticket = Tickets.of(collectors, gather.queue, part.gathers).carried[gather.name]
        slot = Slot(socket=f"{self.network}.b.collect", key="", argument="", message=part)
        arrivals.append(collected(gather, ticket, slot, self.record(part, "b.collect")))
        traffic.joins.arrive(arrivals)

    def _fill_commit_tables(self):
        """Leave an unconfirmed message and the claim of a long call, as a worker does that dies."""
        self.tables |= {"outbox", "call_owner"}
        traffic = self.control.store.traffic
        unsent = Outgoing(queue=self.plug, message=self.message("outbox", plug=PLUG.name))
        traffic.recorder.commit(
            [stores.finished_commit(new_id(), unsent, network=self.network, socket="a.split")]
        )
        long = self.message("claim")
        traffic.recorder.begin([self.record(long, "b.work", status=CallStatus.RUNNING)])
        expires_at = self.control.clock.now() + timedelta(seconds=HOUR)
        traffic.owners.claim(
            [
                Claim(
                    call_id=long.id,
                    queue=self.socket,
                    message=long,
                    worker="w",
                    expires_at=expires_at,
                )
            ]
        )

    def run_scheduler(self):
        """Do what the scheduler does in the seconds after an operation."""
        control = self.control
        later = control.clock.now() + timedelta(seconds=10)
        control.store.traffic.owners.release_all("w")
        outbox.LeasedCalls(control).reissue(later)
        outbox.sweep(control, FlowCache(control), later, 0.0)
        renamed_queues.follow_soon(control)
        CancelledTimers(control).run(control.store.revision())
        unrun_calls.UnrunCalls(control, FlowCache(control)).run()

    def fates(self):
        """Return for each place what users find of its message."""
        control = self.control
        found = {}
        for row in [*queues.list_with_orphans(control), *trash.list_trash(control)]:
            fate = row.role if row.role in ("left", "trash") else "waits"
            listed = queues.all_messages(control, row.name)
            assert row.total == len(listed), f"{row.name} is counted and listed differently"
            found |= {message.id: fate for message in listed}
        sockets = {f"{row.network}.{row.socket}" for row in joins.list_joins(control)}
        for call_id in self.ids.values():
            found.setdefault(call_id, self._recorded_fate(call_id, sockets))
        return {place: found[call_id] for place, call_id in self.ids.items()}

    def _recorded_fate(self, call_id, joining):
        try:
            call = calls.find(self.control, call_id)
        except NotFound:
            return "lost"
        places = {socket for _, socket, _ in self.control.store.traffic.waits.joins_of([call_id])}
        if call.status is CallStatus.WAITING and places & joining:
            return "waits"
        return "ended" if call.status in TERMINAL else "lost"

    def delete(self, kind, name, **options):
        return list(deletions.prepare(self.control, kind, name, **options).carry_out())

    def filled_queues(self):
        return list(queues.count_waiting(self.control, queues.model_queue_names(self.control)))


@pytest.fixture(params=["sqlite", "postgres"])
def stage(request, tmp_path, monkeypatch):
    monkeypatch.setattr(parking, "COMMAND_PAUSE", 0.0)
    monkeypatch.setattr(unrun_calls, "CANCELLED_AFTER", 0.0)
    monkeypatch.setattr(backups, "QUIET_PERIOD", 0.0)
    environment = {"FLOWCTL_HOME": str(tmp_path)}
    if request.param == "rabbit":
        environment["FLOWCTL_BROKER"] = request.getfixturevalue("rabbit_url")
    if request.param == "postgres":
        environment["FLOWCTL_STATE"] = request.getfixturevalue("postgres_migrated_url")
    settings = load(environment)
    settings.paths.make()
    with open_control(settings) as control:
        stores.migrate(control.store)
        made = Stage(control.for_user("cli", "flowctl test"), f"n{new_id()[-8:]}")
        made.fill()
        yield made
        control.broker.delete_all(queues.every_queue(control))


def purge(stage, **options):
    stage.run_scheduler()
    for queue in stage.filled_queues():
        queues.purge(stage.control, queue, **options)


def move(stage):
    stage.run_scheduler()
    for queue in stage.filled_queues():
        queues.move(stage.control, queue, f"{stage.network}.a.other", [])


def remove_one_by_one(stage):
    stage.run_scheduler()
    for queue in stage.filled_queues():
        for message in queues.all_messages(stage.control, queue):
            queues.remove(stage.control, queue, [message.id])


def cancel_runs(stage):
    for run_id in stage.ids.values():
        cancellations.request_run(stage.control, run_id)


def collect_records(stage):
    ages = [Age(kind=kind, seconds=1e-6) for kind in ("calls", "events", "journal", "trash")]
    retention.collect(stage.control, ages)


def back_up_and_recover(stage):
    file = io.BytesIO()
    backups.write(stage.control, file.write, lambda _text: None)
    backups.restore(
        stage.control,
        io.BytesIO(file.getvalue()),
        "backup",
        replace=True,
        report=lambda _text: None,
    )


def delete_processor(stage, **options):
    stage.delete("processor", "b", **options)


def delete_network(stage, **options):
    stage.delete("network", stage.network, **options)


def delete_sockets(stage):
    spec = stage.control.store.flows.spec(stage.network)
    processors = (spec.processors[0], stores.processor("b", "spare"))
    stores.apply(stage.control.store, structs.replace(spec, processors=processors, plugs=()))


def rename_processor(stage):
    renaming.rename_processor(stage.control, "b", "c")


def rename_network(stage):
    renaming.rename_network(stage.control, stage.network, f"{stage.network}x")


def take_back(stage):
    undo.undo(stage.control)


def move_left_messages(stage):
    for row in queues.list_with_orphans(stage.control):
        if row.role == "left":
            queues.move(stage.control, row.name, f"{stage.network}.a.other", [])


IN_JOINS = ("join", "gather")
STAY_IN_JOINS = dict.fromkeys(IN_JOINS, "waits")
PARKED = dict.fromkeys(("outbox", "claim"), "left")
"""Messages that a worker sends after their queue was deleted."""
force = {"force": True}
OPERATIONS = {
    # The steps, the fate of the messages, and the places with another fate.
    "nothing": ([], "waits", {}),
    "purge": ([purge], "trash", STAY_IN_JOINS),
    "purge and undo": ([purge, take_back], "waits", {}),
    "purge for good": ([partial(purge, for_good=True)], "ended", STAY_IN_JOINS),
    "remove": ([remove_one_by_one], "trash", STAY_IN_JOINS),
    "move": ([move], "waits", {}),
    "cancel": ([cancel_runs], "waits", dict.fromkeys(IN_JOINS, "ended")),
    "gc": ([collect_records], "waits", {}),
    "backup and recover": ([back_up_and_recover], "waits", {}),
    "rename processor": ([rename_processor], "waits", {}),
    "rename network": ([rename_network], "waits", {}),
    "delete processor": ([partial(delete_processor, **force)], "left", {}),
    "delete processor and gc": ([partial(delete_processor, **force), collect_records], "left", {}),
    "delete processor and move": (
        [partial(delete_processor, **force), move_left_messages],
        "waits",
        {},
    ),
    "delete sockets and rename the network": ([delete_sockets, rename_network], "left", {}),
    "delete sockets and rename the processor": ([delete_sockets, rename_processor], "left", {}),
    "delete processor and undo": ([partial(delete_processor, **force), take_back], "waits", {}),
    "purge processor": ([Stage.run_scheduler, partial(delete_processor, purge=True)], "trash", {}),
    "purge processor and undo": (
        [Stage.run_scheduler, partial(delete_processor, purge=True), take_back],
        "waits",
        {},
    ),
    "delete network": ([partial(delete_network, **force)], "left", {}),
    "delete network and gc": ([partial(delete_network, **force), collect_records], "left", {}),
    "delete network and undo": ([partial(delete_network, **force), take_back], "waits", {}),
    "purge network": ([partial(delete_network, purge=True)], "trash", PARKED),
    "purge network and undo": ([partial(delete_network, purge=True), take_back], "waits", PARKED),
}


# RabbitMQ needs seconds for the queues of each case, so it gets one operation of each kind.
ON_RABBITMQ = (
    "purge for good",
    "backup and recover",
    "delete processor and move",
    "purge network and undo",
)
CASES = [
    *product(("sqlite", "postgres"), OPERATIONS),
    *product(("rabbit",), ON_RABBITMQ),
]


@pytest.mark.slow
@pytest.mark.parametrize(("stage", "operation"), CASES, indirect=["stage"])
def test_no_operation_loses_a_message(stage, operation):
    steps, fate, exceptions = OPERATIONS[operation]
    for step in steps:
        step(stage)
        stage.run_scheduler()
    stage.run_scheduler()
    assert stage.fates() == dict.fromkeys(stage.ids, fate) | exceptions


def test_each_table_with_messages_has_a_place(stage):
    tables = {
        table_name(table)
        for table in ALL
        for column in table._meta.columns.values()
        if isinstance(column, JsonColumn) and column._type in (Message, Outgoing)
    }
    # The rows of `firing` are the input of a call whose own message is in one of the other places.
    assert tables - {"firing"} == stage.tables


def test_each_message_is_found_by_its_id(stage):
    for place, call_id in stage.ids.items():
        assert queued.find(stage.control, call_id).call.id == call_id, place


@pytest.mark.parametrize("kind", ["network", "processor"])
@pytest.mark.slow
def test_values_in_joins_prevent_a_deletion(stage, kind):
    purge(stage)
    with pytest.raises(Refused, match="2 messages wait"):
        stage.delete(kind, stage.network if kind == "network" else "b")


@pytest.mark.slow
def test_pages_of_a_queue_continue_from_place_to_place(stage):
    every = [message.id for message in backlog.peek(stage.control, stage.socket, limit=99)]
    pages = [backlog.peek(stage.control, stage.socket, limit=2, offset=n) for n in range(0, 10, 2)]
    assert [message.id for page in pages for message in page] == every
    assert len(every) == len(HoldReason) + 3


def test_a_held_call_whose_plug_was_removed_returns_to_its_socket(stage):
    spec = stage.control.store.flows.spec(stage.network)
    stores.apply(stage.control.store, structs.replace(spec, plugs=()))
    (released,) = stage.control.store.traffic.waits.take_out([stage.ids["held from a plug"]])
    assert released.queue == stage.socket


def test_a_plan_counts_what_stays_and_warns_of_a_changed_priority(stage):
    control = stage.control
    spec = control.store.flows.spec(stage.network)
    first, second = spec.processors
    sockets = tuple(structs.replace(own, priority="high") for own in second.sockets)
    processors = (first, structs.replace(second, sockets=sockets))
    changed = structs.replace(spec, processors=processors, plugs=(GATHER,))
    changes = diff(spec, changed)
    assert affected.count_left_behind(control, changes, changed) == {stage.plug: 2}
    assert list(affected.reordered(control, changes)) == []  # it promises no order


def test_held_calls_of_a_removed_socket_count_although_another_network_sends_to_it(stage):
    control = stage.control
    alone = backlog.count_left_by_removal(control, [stage.socket])
    assert alone[stage.socket] > len(HoldReason)
    link = PlugSpec(source="c.send", target=f"{stage.network}/b.work")
    other = NetworkSpec(name="other", processors=(stores.processor("c", "send"),), plugs=(link,))
    stores.apply(control.store, other)
    assert backlog.count_left_by_removal(control, [stage.socket]) == alone


def test_a_plan_counts_held_calls_as_work_of_a_restarted_processor(stage):
    spec = stage.control.store.flows.spec(stage.network)
    first, second = spec.processors
    changed = structs.replace(spec, processors=(first, structs.replace(second, env={"A": "1"})))
    (work,) = affected.work(stage.control, diff(spec, changed))
    ready_and_delayed = 5
    assert work.messages == ready_and_delayed + len(HoldReason) + 1


def test_held_calls_count_for_alerts_and_for_the_shortest_queue(stage):
    control = stage.control
    depths = SnapshotReader(control, FlowCache(control)).current().depths
    assert depths[stage.socket].waiting == 2 + len(HoldReason)
    targets = [control.store.flows.socket(name, stage.network) for name in ("b.work", "a.other")]
    chosen = balancing.balance(control, targets, depths[stage.socket].waiting)
    assert {socket.name for socket in chosen} == {"a.other"}


@pytest.mark.slow
def test_nobody_decides_at_a_removed_socket(stage):
    def pending():
        return {approval.id for approval in approvals.pending(stage.control)}

    before = pending()
    delete_processor(stage, force=True)
    stage.run_scheduler()
    assert (len(before), pending()) == (2, set())
    take_back(stage)
    assert pending() == before


@pytest.mark.slow
def test_a_socket_that_takes_a_name_continues_the_values_that_were_left(stage):
    delete_processor(stage, force=True)
    store = stage.control.store
    spec = store.flows.spec(stage.network)
    stores.apply(
        store, structs.replace(spec, processors=(*spec.processors, stores.processor("c", "pair")))
    )
    renaming.rename_processor(stage.control, "c", "b")
    collect_records(stage)
    assert stage.fates()["join"] == "waits"


@pytest.mark.slow
def test_retention_keeps_the_records_of_what_the_database_holds_for_a_removed_socket(stage):
    delete_processor(stage, force=True)
    stage.run_scheduler()
    collect_records(stage)
    take_back(stage)
    statuses = {
        place: calls.find(stage.control, stage.ids[place]).status
        for place in ("delay", "limit", "join")
    }
    assert statuses == {"delay": "queued", "limit": "queued", "join": "waiting"}
