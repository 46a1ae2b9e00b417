"""Keys, webhooks, waiting calls, records and senders follow a renaming or a move, on both databases and brokers."""

from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec import structs

from agentd.worker.call.sent_calls import Send, sent_calls
from flowctl.base.config.settings import load
from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Event
from flowctl.model.calls.commits import Yielded
from flowctl.model.calls.joining import FIELD_KEY, Arrival, Slot
from flowctl.model.calls.messages import Outgoing, Payload, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, RunId, keyed_call_id, new_id
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, QueueLimits, Source, SourceKind
from flowctl.model.networks.limits import PartitionLimit
from flowctl.model.states import CallStatus
from flowctl.recipe.changes.diff import diff
from flowctl.services import change_log, deletions
from flowctl.services.calls import calls, cancellations
from flowctl.services.control import Control, open_control
from flowctl.services.networks import (
    affected,
    networks,
    recipes,
    renamed_queues,
    renaming,
    sockets,
    undo,
    waiting_work,
)
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.queues import queues
from flowctl.services.queues.unrun_calls import origin_finder
from flowctl.services.records import call_pages
from flowctl.services.runs import run_cancellations
from flowctl.services.sources.planned_code import Origin
from flowctl.state.calls.outbox import put
from flowctl.state.db.drivers import Mode
from flowctl.state.networks.name_changes import socket_names
from flowctl.state.store import open_store
from tests.support import stores
from tests.support.stores import apply, outgoing, processor, wait_for_overlap


@pytest.fixture
def shop() -> str:
    return f"s{new_id()[-8:]}"


def together(shop: str, **plug: str) -> NetworkSpec:
    """Return a network whose tasks share a processor."""
    plugs = (PlugSpec(source="tasks.take", target="tasks.pay", **plug),)
    return NetworkSpec(name=shop, processors=(processor("tasks", "pay", "take"),), plugs=plugs)


def apart(shop: str, **plug: str) -> NetworkSpec:
    """Return the same after `pay` has moved."""
    own = processor("bank", "pay"), processor("tasks", "take")
    plugs = (PlugSpec(source="tasks.take", target="bank.pay", **plug),)
    return NetworkSpec(name=shop, processors=own, plugs=plugs)


@pytest.fixture
def control(tmp_path: Path, broker_url: str, state_url: str, shop: str) -> Iterator[Control]:
    home = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": broker_url, "FLOWCTL_STATE": state_url}
    settings = load(home)
    settings.paths.make()
    with open_control(settings) as opened:
        stores.empty(opened.store)
        apply(opened.store, together(shop))
        yield opened.for_user("cli", "flowctl test")
        for row in queues.rows_of(opened):
            if row.name.startswith(shop):
                opened.broker.delete(row.name, if_empty=False)


def send(control: Control, address: str, key: str = "k", delay: float = 0.0) -> CallId:
    options = SendOptions(key=key, delay=delay)
    return calls.send(
        control, sockets.find_target(control, address), [Payload(body=b"1")], options
    )[0]


def record(control: Control, name: str, address: str, **fields: object) -> None:
    network, _, socket = address.partition("/")
    done = stores.finished_commit(
        name, run_id=RunId(name), network=network, socket=socket,
        received_at=control.clock.now(), finished_at=control.clock.now(), **fields,
    )  # fmt: skip
    control.store.traffic.recorder.commit([done])


def listed(control: Control, **names: str) -> list[str]:
    return sorted(stores.ids(calls.page(control, CallFilter(**names))[0]))  # type: ignore[arg-type]


def waiting(control: Control, queue: str) -> list[str]:
    return [message.id for message in queues.peek(control, queue)]


@pytest.mark.slow
def test_keys_and_senders_follow_each_new_name(control: Control, shop: str) -> None:
    first = send(control, f"{shop}/tasks.pay")
    assert first == keyed_call_id(f"{shop}.tasks.pay", "k")  # as 0.5.0 derives it
    address = sockets.find(control, f"{shop}/tasks.pay").id
    apply(control.store, apart(shop))
    renaming.rename_processor(control, f"{shop}/bank", "till")
    renaming.rename_network(control, shop, f"{shop}x")
    control.store.events.expire(control.clock.now() + timedelta(days=1))
    for network in shop, f"{shop}x":
        assert send(control, f"{network}/till.pay") == first
    for former in f"{shop}/tasks.pay", f"{shop}/bank.pay", f"{shop}/bank", "tasks.pay":
        assert send(control, former) == first
    assert send(control, f"{shop}x/tasks.pay") == first
    assert waiting(control, f"{shop}x.till.pay") == [first] * 8
    assert sockets.find(control, f"{shop}x/till.pay").id == address
    assert first in [call.id for call in control.store.tags.keyed_calls("k")]


def test_a_socket_that_takes_a_former_name_has_its_own_keys_and_calls(
    control: Control, shop: str
) -> None:
    first = send(control, f"{shop}/tasks.pay")
    record(control, "before", f"{shop}/tasks.pay")
    renaming.rename_network(control, shop, f"{shop}x")
    record(control, "late", f"{shop}/tasks.pay")  # by a worker that had not read the new name
    apply(control.store, together(shop))
    record(control, "other", f"{shop}/tasks.pay")
    assert send(control, f"{shop}/tasks.pay") != first
    assert listed(control, network=f"{shop}x") == ["before", "late"]
    assert listed(control, network=shop) == ["other"]
    apply(control.store, NetworkSpec(name=shop))
    with pytest.raises(NotFound):
        send(control, f"{shop}/tasks.pay")
    renamed_queues.follow(control, is_complete=True)
    assert waiting(control, f"{shop}x.tasks.pay") == [first]


def test_records_are_listed_under_the_present_names(control: Control, shop: str) -> None:
    record(control, "paid", f"{shop}/tasks.pay")
    record(control, "taken", f"{shop}/tasks.take")
    apply(control.store, apart(shop))
    record(control, "moved", f"{shop}/bank.pay")
    renaming.rename_network(control, shop, f"{shop}x")
    for network in "", f"{shop}x":
        assert listed(control, network=network, socket="bank.pay") == ["moved", "paid"]
        assert listed(control, network=network, processor="bank") == ["moved", "paid"]
        assert listed(control, network=network, socket="tasks.take") == ["taken"]
    assert listed(control, network=f"{shop}x") == ["moved", "paid", "taken"]
    assert len(list(call_pages.runs(control, f"{shop}x"))) == 3


def test_waiting_calls_follow_a_moved_task(control: Control, shop: str) -> None:
    old = [f"{shop}.{name}" for name in ("tasks.pay", "tasks.pay.dead", "tasks.take-tasks.pay")]
    queues.ensure(control, old)
    stores.enqueue(control, [outgoing(queue, queue) for queue in old])
    delayed = send(control, f"{shop}/tasks.pay", delay=3600)
    join(control, shop)
    changes = diff(together(shop), apart(shop))
    assert affected.count_left_behind(control, changes, apart(shop)) == {}
    apply(control.store, apart(shop))
    renamed_queues.follow_changes(control, changes)
    assert waiting(control, f"{shop}.bank.pay") == [old[0], delayed]
    assert waiting(control, f"{shop}.bank.pay.dead") == [old[1]]
    assert waiting(control, f"{shop}.tasks.take-bank.pay") == [old[2]]
    assert [pile.socket for pile in control.store.traffic.joins.piles()] == [f"{shop}.bank.pay"]
    assert calls.find(control, "value").status is CallStatus.WAITING


def join(control: Control, shop: str) -> None:
    """Let a value wait at `tasks.pay`."""
    slot = Slot(socket=f"{shop}.tasks.pay", key="", argument="a", message=stores.message("value"))
    call = stores.call(
        "value", network=shop, socket="tasks.pay", status=CallStatus.WAITING, finished_at=None
    )
    control.store.traffic.joins.arrive(
        [Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"))]
    )


def test_a_value_under_a_former_name_returns_after_its_sender_has_confirmed_it(
    control: Control, shop: str
) -> None:
    store, socket = control.store, f"{shop}.tasks.pay"
    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    sent = Outgoing(queue=socket, message=stores.message("value"))
    database = store.flows.database
    database.run(lambda: put(database, [("sender", sent)]), Mode.WRITE)
    join(control, shop)
    assert store.renaming.return_values([socket]) == 0
    store.traffic.outbox.mark_sent([sent])
    assert store.renaming.return_values([socket]) == 1
    assert store.traffic.outbox.unsent_owners([socket]) == {"value": "value"}


def test_the_values_of_a_present_socket_do_not_return(control: Control, shop: str) -> None:
    join(control, shop)
    assert control.store.renaming.return_values([f"{shop}.tasks.pay"]) == 0


def test_a_value_of_a_worker_with_the_former_name_meets_its_partner(
    control: Control, shop: str
) -> None:
    join(control, shop)
    socket = sockets.find(control, f"{shop}/tasks.pay")
    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    slot = Slot(socket=socket.queue, key="", argument="b", message=stores.message("other"))
    call = stores.call("other", network=shop, socket="tasks.pay", status=CallStatus.WAITING)
    late = Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"), socket_id=socket.id)
    pair = control.store.traffic.joins.arrive([late])["other"]
    assert [value.message.id for value in pair] == ["value", "other"]


def test_a_move_does_not_separate_gathered_values(control: Control, shop: str) -> None:
    apply(control.store, together(shop, gather="tasks.take"))
    join(control, shop)
    with pytest.raises(Refused, match=r"would rename the plug tasks\.take-tasks\.pay"):
        apply(control.store, apart(shop, gather="tasks.take"))
    apply(control.store, apart(shop, gather="tasks.take", name="tasks.take-tasks.pay"))
    assert [pile.socket for pile in control.store.traffic.joins.piles()] == [f"{shop}.bank.pay"]


def test_only_a_socket_that_returns_continues_its_due_times(control: Control, shop: str) -> None:
    scheduling, socket = control.store.scheduling, f"{shop}.tasks.pay"
    wait_for_overlap(control.store, socket, [control.clock.now()])
    list(deletions.prepare(control, "processor", f"{shop}/tasks", force=True).carry_out())
    undo.undo(control)
    assert [fire.socket for fire in scheduling.waiting_fires()] == [socket]
    apply(control.store, NetworkSpec(name=shop, processors=(processor("tasks", "take"),)))
    apply(control.store, together(shop))
    assert scheduling.waiting_fires() == []


def test_a_renamed_socket_inherits_no_due_times(control: Control, shop: str) -> None:
    scheduling, now = control.store.scheduling, control.clock.now()
    for socket in ("tasks.pay", "bank.pay"):
        wait_for_overlap(control.store, f"{shop}.{socket}", [now])
    wait_for_overlap(control.store, f"{shop}.bank.pay", [now - timedelta(days=1)])
    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    assert [fire.socket for fire in scheduling.waiting_fires()] == [f"{shop}.bank.pay"]


def test_a_socket_of_other_code_is_a_new_one(control: Control, shop: str) -> None:
    address = sockets.find(control, f"{shop}/tasks.pay").id
    other = processor("bank", "pay", source=Source(kind=SourceKind.PATH, module="b"))
    apply(control.store, NetworkSpec(name=shop, processors=(other,)))
    assert sockets.find(control, f"{shop}/bank.pay").id != address
    with pytest.raises(NotFound):
        send(control, f"{shop}/tasks.pay")


def test_a_socket_with_inline_code_moves(control: Control, shop: str) -> None:
    def inline(name: str) -> NetworkSpec:
        source = Source(kind=SourceKind.CODE, module=name, code="def pay(x): pass")
        return NetworkSpec(name=shop, processors=(processor(name, "pay", source=source),))

    apply(control.store, inline("first"))
    sent = send(control, f"{shop}/first.pay")
    apply(control.store, inline("second"))
    assert send(control, f"{shop}/second.pay") == sent


def test_a_dead_letter_does_not_return_to_the_new_owner_of_a_name(
    control: Control, shop: str
) -> None:
    renaming.rename_network(control, shop, f"{shop}x")
    apply(control.store, together(shop))
    find = origin_finder(control, f"{shop}x.tasks.pay")
    for name in ("tasks.pay", "tasks.take-tasks.pay"):
        assert find(f"{shop}.{name}") == f"{shop}x.{name}"


@pytest.mark.slow
def test_the_new_owner_of_a_name_neither_lists_nor_purges_former_calls(
    control: Control, shop: str
) -> None:
    join(control, shop)
    record(control, CallId("done"), f"{shop}/tasks.pay")
    renaming.rename_network(control, shop, f"{shop}x")
    apply(control.store, together(shop))
    assert control.store.traffic.calls.page(CallFilter(network=shop))[0] == []
    control.store.flows.delete_network(shop, purge=True)
    kept, _ = control.store.traffic.calls.page(CallFilter(network=f"{shop}x"))
    assert {call.id for call in kept} == {"value", "done"}
    control.store.flows.delete_network(f"{shop}x", purge=True)
    with pytest.raises(NotFound):
        calls.find(control, "done")


def test_a_name_is_not_reused_while_a_call_runs_under_it(control: Control, shop: str) -> None:
    fields = {"network": shop, "socket": "tasks.take", "finished_at": None}
    control.store.traffic.recorder.begin([stores.call("long", status=CallStatus.RUNNING, **fields)])
    renaming.rename_network(control, shop, f"{shop}x")
    with pytest.raises(Refused, match="whose call long still runs"):
        apply(control.store, together(shop))
    record(control, CallId("long"), f"{shop}/tasks.take")
    apply(control.store, together(shop))


def test_all_delayed_messages_follow_to_a_short_queue(control: Control, shop: str) -> None:
    plug = PlugSpec(
        source="tasks.take", target="tasks.pay", name="short", queue=QueueLimits(max_length=2)
    )
    apply(control.store, structs.replace(together(shop), plugs=(plug,)))
    messages = [structs.replace(outgoing(f"m{n}", f"{shop}.short"), delay=3600) for n in range(9)]
    control.store.timers.add(messages)
    renaming.rename_network(control, shop, f"{shop}x")
    assert control.store.timers.counts([f"{shop}x.short"]) == {f"{shop}x.short": 9}


def test_a_new_network_has_no_latest_value_of_a_deleted_one(control: Control, shop: str) -> None:
    slot = Slot(socket=f"{shop}.tasks.pay", key="", argument="a", message=stores.message("value"))
    call = stores.call(
        "value", network=shop, socket="tasks.pay", status=CallStatus.WAITING, finished_at=None
    )
    assert control.store.traffic.joins.arrive(
        [Arrival(slot=slot, call=call, mode="latest", needs=("a",))]
    )["value"]
    record(control, CallId("value"), f"{shop}/tasks.pay")
    networks.delete(control, shop)
    assert len(control.store.dump()["slot"]) == 1
    apply(control.store, together(shop))
    assert control.store.dump()["slot"] == []


@pytest.mark.parametrize("cancel", [cancellations.request, cancellations.request_run])
def test_a_value_that_was_cancelled_at_a_removed_socket_does_not_return(
    control: Control, shop: str, cancel
) -> None:
    value = CallId(new_id())
    slot = Slot(
        socket=f"{shop}.tasks.pay", key=f"{FIELD_KEY}1", argument="a", message=stores.message(value)
    )
    call = stores.call(
        value,
        network=shop,
        socket="tasks.pay",
        status=CallStatus.WAITING,
        finished_at=None,
        started_at=None,
    )
    control.store.traffic.joins.arrive(
        [Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"))]
    )
    networks.delete(control, shop, force=True)
    removal = change_log.history(control, limit=1)[0]
    cancel(control, value)
    undo.undo(control, removal.id)
    assert (calls.find(control, value).status, control.store.dump()["slot"]) == ("cancelled", [])


def test_a_message_in_the_trash_does_not_keep_a_former_name_in_use(
    control: Control, shop: str
) -> None:
    send(control, f"{shop}/tasks.pay", delay=3600)
    queues.purge(control, f"{shop}.tasks.pay")
    renaming.rename_network(control, shop, f"{shop}x")
    apply(control.store, together(shop))
    assert waiting(control, f"{shop}.tasks.pay") == []


def test_the_purge_of_a_new_network_keeps_the_tags_of_the_former_one(
    control: Control, shop: str
) -> None:
    record(control, "run", f"{shop}/tasks.pay")
    control.store.tags.add(
        [("run", "order", "7", "", shop, "tasks.pay", "run")], control.clock.now()
    )
    renaming.rename_network(control, shop, f"{shop}x")
    apply(control.store, together(shop))
    control.store.flows.delete_network(shop, purge=True)
    assert [tag.value for tag, _ in control.store.tags.receivers("run")] == ["7"]


@pytest.mark.parametrize("delay", [0.0, 3600.0])
@pytest.mark.slow
def test_the_undo_of_a_purge_keeps_a_later_send_of_the_key(
    control: Control, shop: str, delay: float
) -> None:
    socket = sockets.find(control, f"{shop}/tasks.pay")
    send(control, f"{shop}/tasks.pay", delay=delay)
    queues.purge(control, socket.queue)
    calls.send(control, socket, [Payload(body=b"2")], SendOptions(key="k", delay=3600))
    undo.undo(control)
    assert [message.body for message in queues.peek(control, socket.queue)] == [b"2"]


@pytest.mark.slow
def test_a_key_that_was_purged_twice_returns(control: Control, shop: str) -> None:
    queue = f"{shop}.tasks.pay"
    sent = send(control, f"{shop}/tasks.pay")
    queues.purge(control, queue)
    (first,) = undo.due(control).entries
    send(control, f"{shop}/tasks.pay")
    queues.purge(control, queue)
    undo.undo(control, first.id)
    assert waiting(control, queue) == [sent]


def with_order(spec: NetworkSpec) -> NetworkSpec:
    """Return a network whose first socket runs its calls in order."""
    first, *others = spec.processors
    ordered = structs.replace(first.sockets[0], limit=PartitionLimit(concurrency=1))
    first = structs.replace(first, sockets=(ordered, *first.sockets[1:]))
    return structs.replace(spec, processors=(first, *others))


def release(control: Control, spec: NetworkSpec, *, force: bool = False) -> None:
    planned = recipes.plan(control, Recipe(spec=spec, source=""), origin=Origin.VERSION)
    recipes.apply(control, waiting_work.forced(control, planned) if force else planned)


def socket_names_of(control: Control, shop: str) -> list[str]:
    return sorted(socket.name for socket in control.store.flows.sockets(shop))


def test_the_move_of_an_ordered_socket_needs_force(control: Control, shop: str) -> None:
    apply(control.store, with_order(together(shop)))

    with pytest.raises(Refused, match=r"order of calls matters for bank\.pay,"):
        release(control, with_order(apart(shop)))
    assert socket_names_of(control, shop) == ["tasks.pay", "tasks.take"]

    release(control, with_order(apart(shop)), force=True)
    assert socket_names_of(control, shop) == ["bank.pay", "tasks.take"]


def test_the_renaming_of_an_ordered_socket_and_its_undo_need_force(
    control: Control, shop: str
) -> None:
    apply(control.store, with_order(apart(shop)))

    with pytest.raises(Refused, match=r"order of calls matters for bank\.pay,"):
        renaming.rename_network(control, shop, f"{shop}x")
    with pytest.raises(Refused, match=r"order of calls matters for bank\.pay,"):
        renaming.rename_processor(control, f"{shop}/bank", "till")

    renaming.rename_processor(control, f"{shop}/bank", "till", force=True)
    with pytest.raises(Refused, match=r"order of calls matters for till\.pay,"):
        undo.undo(control)

    undo.undo(control, force=True)
    assert socket_names_of(control, shop) == ["bank.pay", "tasks.take"]


def test_the_source_of_an_ordered_socket_is_renamed_only_if_its_plug_keeps_its_name(
    control: Control, shop: str
) -> None:
    apply(control.store, with_order(apart(shop)))
    with pytest.raises(Refused, match=r"order of calls matters for bank\.pay,"):
        renaming.rename_processor(control, f"{shop}/tasks", "desk")

    apply(control.store, with_order(apart(shop, name="orders")))
    renaming.rename_processor(control, f"{shop}/tasks", "desk")
    assert socket_names_of(control, shop) == ["bank.pay", "desk.take"]


def test_a_renamed_function_does_not_forget_its_keys_unasked(control: Control, shop: str) -> None:
    def with_tasks(*names: str) -> NetworkSpec:
        return NetworkSpec(name=shop, processors=(processor("tasks", *names),))

    apply(control.store, with_tasks("pay", "take", "ship"))
    for task, key in (("pay", "order-1"), ("take", ""), ("ship", "order-1")):
        address = f"{shop}/tasks.{task}"
        record(control, send(control, address, key=key), address)
        control.broker.purge(QueueName(f"{shop}.tasks.{task}"))

    release(control, with_tasks("pay", "fetch", "ship"))  # `take` had no keys
    release(control, with_tasks("pay", "fetch"))  # nothing replaces `ship`
    with pytest.raises(Refused, match=r"tasks\.pay has calls with keys .* if tasks\.charge takes"):
        release(control, with_tasks("charge", "fetch"))

    release(control, with_tasks("charge", "fetch"), force=True)
    assert socket_names_of(control, shop) == ["tasks.charge", "tasks.fetch"]


def test_a_named_plug_keeps_its_messages_when_its_target_moves() -> None:
    before = together("shop", name="orders")
    after = apart("shop", name="orders")
    assert affected.abandoned_queues(diff(before, after), after) == []
    turned = PlugSpec(name="orders", source="bank.pay", target="tasks.take")
    other = structs.replace(after, plugs=(turned,))
    assert affected.abandoned_queues(diff(before, other), other) == ["shop.orders"]


def test_a_gather_is_not_renamed_while_its_stream_may_continue(control: Control, shop: str) -> None:
    apply(control.store, together(shop, gather="tasks.take"))
    record(control, "stream", f"{shop}/tasks.take", status=CallStatus.FAILED)
    control.store.traffic.streams.commit(
        [Yielded(CallId("stream"), 0, [Value(b"1")], ())], (), lambda: None
    )
    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    spec = control.store.flows.spec(shop)
    renamed = structs.replace(spec, plugs=(structs.replace(spec.plugs[0], name=""),))
    with pytest.raises(Refused, match="call stream has yielded only a part"):
        apply(control.store, renamed)
    run_cancellations.cancel_run(control, "stream")
    apply(control.store, renamed)


def test_functions_send_to_former_names(control: Control, shop: str) -> None:
    first = send(control, f"{shop}/tasks.pay")
    apply(control.store, apart(shop))
    database = control.store.flows.database
    names = database.run(lambda: socket_names(database, shop), Mode.SNAPSHOT)
    known = {"bank.pay": f"{shop}.bank.pay"}
    for name in "tasks.pay", "bank.pay":
        sends = (Send(name, "k", 0.0, "{}"),)
        ((call, sent),) = sent_calls(
            stores.message("a"), sends, shop, known, stores.NOON, names=names
        )
        assert (call.id, call.socket, sent.queue) == (first, "bank.pay", f"{shop}.bank.pay")


def test_a_purge_is_undone_after_a_renaming(control: Control, shop: str) -> None:
    sent = send(control, f"{shop}/tasks.pay")
    queues.purge(control, f"{shop}.tasks.pay")
    (purge,) = undo.due(control).entries
    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    renaming.rename_network(control, shop, f"{shop}x")
    undo.undo(control, purge.id)
    assert waiting(control, f"{shop}x.bank.pay") == [sent]


def test_an_undo_returns_the_ids_of_sockets_and_a_new_network_has_others(
    control: Control, shop: str
) -> None:
    def ids() -> set[str]:
        return {socket.id for socket in control.store.flows.sockets(shop)}

    renaming.rename_processor(control, f"{shop}/tasks", "bank")
    first, key = ids(), send(control, f"{shop}/bank.pay")
    spec = control.store.flows.spec(shop)
    networks.delete(control, shop, force=True)
    removal = change_log.history(control, limit=1)[0]
    apply(control.store, spec)
    assert ids().isdisjoint(first)
    control.store.flows.delete_network(shop)
    undo.undo(control, removal.id)
    assert (ids(), send(control, f"{shop}/bank.pay")) == (first, key)


def test_the_key_of_a_call_that_never_ran_is_used_again(control: Control, shop: str) -> None:
    address, ids = f"{shop}/tasks.pay", list[CallId]()
    for days in 3, 4, 5:
        if ids:
            cancellations.cancel(control, ids[-1])
        ids.append(send(control, address, delay=days * 86400))
        assert send(control, address, delay=60) == ids[-1]
    assert len(set(ids)) == 3
    control.store.traffic.cancels.forget_dropped(control.clock.now() + timedelta(days=1))
    assert send(control, address) == ids[-1]
    assert ids[-1] in [match.run_id for match in control.store.tags.matches(("k",), shop, 5)]


def test_the_key_of_an_interrupted_call_is_refused(control: Control, shop: str) -> None:
    first = send(control, f"{shop}/tasks.pay")
    cancellations.cancel(control, first)
    record(control, first, f"{shop}/tasks.pay", status=CallStatus.CANCELLED, duration=0.5)
    with pytest.raises(Refused, match="was cancelled"):
        send(control, f"{shop}/tasks.pay")


def test_the_renamings_and_keys_of_0_5_0_stay(
    state_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    is_file = state_url.startswith("sqlite")
    url = (
        f"sqlite:///{tmp_path}/old.db" if is_file else request.getfixturevalue("postgres_empty_url")
    )
    with closing(open_store(url)) as store:
        database = store.flows.database
        database.driver.create()
        store._schema.migrate_to(39)

        def write() -> None:
            for statement in _RENAMED_BY_0_5:
                database.execute(statement)

        database.run(write, Mode.WRITE)
        store.events.add(
            [
                Event(id=0, at=stores.NOON, kind=kind, object=old, action="renaming", note=new, network="shop")
                for kind, old, new in (("queue", "shop.pay.", "shop.bank."), ("plug", "fee", "tax"))
            ]
        )  # fmt: skip
        store.migrate()
        history = store.renaming.history()
        assert history.present("shop.fee") == "shop.tax"
        assert history.present("shop.pay.refund") == "shop.bank.refund"
        assert history.present("shop.pay.charge") == "shop.pay.charge"
        assert history.present("shop.pay.charge", stores.NOON) == "shop.bank.charge"
        queues_ = ["shop.bank.charge", "shop.pay.charge"]
        assert [socket.scope_of_keys for socket in store.flows.sockets()] == queues_
        assert list(map(history.key_scope, queues_)) == queues_


_NETWORK = """INSERT INTO network (name, id, receipt, created_at, updated_at, revision, strategy, recipe, description)
VALUES ('shop', 'n', 'r', 0, 0, 0, '', '', '')"""
_PROCESSOR = """INSERT INTO processor (network, name, id, receipt, created_at, updated_at, spec, generation,
    restarts, requested_status, status, error, deployed_cpus, running_cpus)
VALUES ('shop', 'NAME', 'NAME', 'r', 0, 0, '{}', 1, 0, 'running', 'ready', '', 0, 0)"""
_SOCKET = """INSERT INTO socket (network, name, id, receipt, created_at, updated_at, processor, task, spec, queue)
VALUES ('shop', 'NAME.charge', 'NAME', 'r', 0, 0, 'NAME', 'charge', '{"name":"charge"}', 'shop.NAME.charge')"""
_RENAMED_BY_0_5 = [
    _NETWORK,
    *(row.replace("NAME", name) for row in (_PROCESSOR, _SOCKET) for name in ("bank", "pay")),
]
"""`pay` was renamed to `bank`, and then added again."""
