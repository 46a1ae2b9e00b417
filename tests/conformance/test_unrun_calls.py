"""A message that ends without a worker ends its call, and whatever waits for it learns the reason."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.client.handles import Handle
from flowctl.client.session import ClientSession
from flowctl.errors import CallFailed, InvalidInput, NotFound, Refused, TimedOut
from flowctl.model.addresses import is_trash
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.canvas import Parallel, Pipeline, Step
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.joining import Arrival, Slot, collected
from flowctl.model.calls.messages import Failure, Gather, Message, Outgoing, SendOptions
from flowctl.model.calls.tickets import ABSENT, Tickets
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId, new_id
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec, Socket, Track
from flowctl.model.states import CallStatus
from flowctl.portable.celery.names import own_call_id
from flowctl.services.calls import (
    calls,
    cancellations,
    canvases,
    celery_control,
    outcomes,
)
from flowctl.services.calls.outcomes import on_record
from flowctl.services.calls.replies import PendingCall, Requester, to_pending_call
from flowctl.services.calls.results import RecordedCall
from flowctl.services.control import Control, open_control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.networks import networks, renaming, undo
from flowctl.services.queues import backlog, queues, trash
from flowctl.services.queues.unrun_calls import destination_of, end_waiting
from flowctl.services.runs.run_progress import RunProgress
from flowctl.state.store import Store
from schedulerd.queues import parking, unrun_calls
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.repairs import retry_letters
from tests.support.stores import apply, processor

SCATTER = PlugSpec(source="a.split", target="b.work")
GATHER = PlugSpec(source="b.work", target="a.collect", gather="a.split")
ERRORS = PlugSpec(source="b.work", target="a.report", kind=PlugKind.ERROR)
WORK, SCATTERED, GATHERED = "n.b.work", "n.a.split-b.work", "n.b.work-a.collect"
ONE = [calls.json_payload("1")]


def network(*plugs: PlugSpec, ttl: float = 0.0, **fields: Any) -> NetworkSpec:
    worker = processor("b", "work", **fields)
    (work,) = worker.sockets
    work = structs.replace(work, queue=structs.replace(work.queue, ttl=ttl))
    processors = (
        processor("a", "collect", "report", "split"),
        structs.replace(worker, sockets=(work,)),
    )
    return NetworkSpec(name="n", processors=processors, plugs=plugs)


@pytest.fixture
def control(store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Control]:
    monkeypatch.setattr(parking, "COMMAND_PAUSE", 0.0)
    monkeypatch.setattr(unrun_calls, "CANCELLED_AFTER", 0.0)
    monkeypatch.setattr(outcomes, "SEARCH_INTERVAL", 0.0)
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as opened:
        yield replace(opened, store=store).for_user("cli", "flowctl test")


def set_up(control: Control, spec: NetworkSpec) -> Socket:
    apply(control.store, spec)
    queues.ensure(control, queues.model_queue_names(control))
    return control.store.flows.socket("b.work", "n")


def scheduler(control: Control) -> unrun_calls.UnrunCalls:
    return unrun_calls.UnrunCalls(control, FlowCache(control))


def end_of(control: Control, call_id: str) -> tuple[str, str]:
    call = calls.find(control, call_id)
    return call.status, call.failure.type if call.failure else ""


def value(index: int, plug: str) -> Message:
    return stores.message(
        f"v{index}", plug=plug, parent="s", gathers=(Gather("a.split", "s", index, 2),)
    )


def expire(control: Control, queue: str, message: Message) -> None:
    """Add a dead letter as both brokers make it."""
    letter = structs.replace(message, reason="expired", origin=queue)
    control.broker.publish([Outgoing(queue=f"{WORK}.dead", message=letter)])


def arrive(control: Control, message: Message) -> list[Slot] | None:
    """Store a value of the gather as its worker does."""
    collectors = control.store.traffic.unrun_calls.collectors("n")
    (gather,) = collectors.by_name.values()
    ticket = Tickets.of(collectors, GATHERED, message.gathers).carried[gather.name]
    slot = Slot(socket="n.a.collect", key="", argument="", message=message)
    call = stores.call(message.id, network="n", socket="a.collect", plug=message.plug)
    return control.store.traffic.joins.arrive([collected(gather, ticket, slot, call)])[message.id]


def test_an_expired_message_fails_once_and_again_after_a_retry(control: Control) -> None:
    socket = set_up(control, network(ERRORS, ttl=0.01))
    pending, leader = Requester(control).send(socket, ONE), scheduler(control)

    def wait_for_expiry() -> None:
        stop = control.clock.monotonic() + 60
        while not leader.run():
            assert control.clock.monotonic() < stop

    wait_for_expiry()
    failure = pending.wait(control, 60).failure
    assert failure is not None
    assert (failure.type, failure.input) == ("expired", 1)
    assert RunProgress(control, pending.ids[0]).check().sentence == "1 call not started"
    scheduler(control).run()
    assert len(queues.peek(control, "n.b.work-error-a.report")) == 1

    retry_letters(control, f"{WORK}.dead", [])
    assert end_of(control, pending.ids[0]) == ("queued", "")
    wait_for_expiry()
    assert end_of(control, pending.ids[0]) == ("failed", "expired")


def test_just_after_an_outage_a_worker_may_first_record_a_call_whose_message_has_expired(control):
    set_up(control, network(ttl=60))
    for call_id in ("ran", "waited"):
        expire(control, WORK, stores.message(call_id))
    leader = scheduler(control)

    control.store._database.last_lost_at = control.clock.monotonic() + 3600
    leader.run()
    assert control.store.traffic.calls.find(["ran", "waited"]) == []

    control.store.traffic.recorder.commit([stores.finished_commit("ran")])
    control.store._database.last_lost_at = control.clock.monotonic() - unrun_calls.RECORDED_WITHIN
    leader.run()
    assert end_of(control, "ran") == ("finished", "")
    assert end_of(control, "waited") == ("failed", "expired")


def test_a_gather_continues_without_an_expired_value(control: Control) -> None:
    set_up(control, network(SCATTER, GATHER, ttl=60))
    expire(control, SCATTERED, value(1, "a.split-b.work"))
    scheduler(control).run()
    (absence,) = queues.peek(control, GATHERED)
    assert (absence.content_type, absence.gathers[0].index) == (ABSENT, 1)


def test_a_gather_continues_without_a_purged_value_which_is_late_when_restored(
    control: Control,
) -> None:
    set_up(control, network(SCATTER, GATHER))
    assert arrive(control, value(0, "b.work-a.collect")) is None
    control.broker.publish([Outgoing(queue=GATHERED, message=value(1, "b.work-a.collect"))])
    queues.purge(control, GATHERED)
    (last,) = queues.peek(control, GATHERED)
    assert [slot.message.content_type for slot in arrive(control, last) or ()] == [
        "application/json",
        ABSENT,
    ]

    undo.undo(control)
    restored = queues.peek(control, GATHERED)[-1]
    assert arrive(control, restored) is None
    assert end_of(control, "v1") == ("cancelled", "omitted")


@pytest.mark.slow
@pytest.mark.parametrize("for_good", [False, True])
@pytest.mark.parametrize("delay", [0.0, 3600.0])
def test_a_removed_message_is_cancelled(control: Control, for_good: bool, delay: float) -> None:
    first, second = calls.send(
        control, set_up(control, network()), ONE * 2, SendOptions(delay=delay)
    )
    queues.remove(control, WORK, [second], for_good=for_good)
    assert end_of(control, second) == ("cancelled", "purged")
    assert RecordedCall(first).poll(control) is None
    queues.purge(control, WORK, for_good=for_good)
    assert RecordedCall(first).wait(control, 60).status is CallStatus.CANCELLED
    assert f"purged: a user removed it from {WORK}" in RunProgress(control, first).check().sentence


@pytest.mark.slow
@pytest.mark.parametrize("removed", ["socket", "processor", "network"])
def test_inputs_stay_hidden_after_the_removal_of_their_task(control: Control, removed: str) -> None:
    first, worker = network().processors
    hidden = structs.replace(worker.sockets[0], hide_input=True)
    spec = NetworkSpec(name="n", processors=(first, structs.replace(worker, sockets=(hidden,))))
    (sent,) = calls.send(control, set_up(control, spec), ONE, SendOptions())
    if removed == "network":
        control.store.flows.delete_network("n")
    else:
        others = (first, processor("b", "other")) if removed == "socket" else (first,)
        apply(control.store, NetworkSpec(name="n", processors=others))
    assert [message.body for message in queues.peek(control, WORK)] == [b"(hidden)"]
    end_waiting(control, WORK, [queues.all_messages(control, WORK)])
    assert end_of(control, sent)[1] == "removed"
    assert control.store.traffic.calls.stand_in(sent).body == b"(hidden)"
    control.store.queue_traits.forget([WORK])
    assert destination_of(control, f"{WORK}.dead").hide_input


def test_a_purge_does_not_end_a_call_of_which_a_worker_holds_another_copy(control: Control) -> None:
    set_up(control, network())
    copies = [Outgoing(queue=WORK, message=stores.message(id_, keyed=True)) for id_ in ("c1", "c2")]
    control.broker.publish(copies)
    control.store.traffic.owners.lease("w1", [CallId("c1")], 60.0)
    queues.purge(control, WORK)
    assert [call.id for call in control.store.traffic.calls.find(["c1", "c2"])] == ["c2"]


def start_on_lost_host(control: Control) -> tuple[str, Message]:
    """Return a canvas and its step, which is back in its queue while its worker has the lease."""
    set_up(control, network(ttl=3600))
    (canvas,) = canvases.send(control, Pipeline(steps=(Step(socket="b.work"),)), ONE)
    (step,) = queues.peek(control, WORK)
    started_at = min(control.clock.now(), control.store.fleet.database.clock.now()) - timedelta(
        seconds=30
    )
    running = call_of(
        step,
        network="n",
        socket="b.work",
        status=CallStatus.RUNNING,
        worker="w1",
        agent="h1",
        outputs=0,
    )
    control.store.traffic.recorder.begin([structs.replace(running, started_at=started_at)])
    control.store.traffic.owners.lease("w1", [step.id], 60.0)
    return canvas, step


def warns_of_effects(control: Control, call_id: str) -> bool:
    (call,) = control.store.traffic.calls.find([call_id])
    return "had started before, and may have had effects" in call.failure.message


def let_lease_expire(control: Control) -> None:
    control.store.traffic.owners.renew("w1", -1.0)
    assert control.store.traffic.owners.reset_unattended() == 1


def test_a_purged_call_ends_when_its_worker_turns_out_to_be_lost(control: Control) -> None:
    canvas, step = start_on_lost_host(control)
    queues.purge(control, WORK)
    scheduler(control).run()
    assert end_of(control, step.id) == ("running", "")
    let_lease_expire(control)
    scheduler(control).run()
    assert end_of(control, step.id) == ("cancelled", "purged")
    assert end_of(control, canvas) == ("failed", "purged")
    assert warns_of_effects(control, step.id)
    undo.undo(control)
    assert end_of(control, step.id) == ("queued", "")
    assert end_of(control, canvas) == ("waiting", "")


def test_a_purged_call_that_never_started_warns_of_no_effects(control: Control) -> None:
    set_up(control, network(ttl=3600))
    canvases.send(control, Pipeline(steps=(Step(socket="b.work"),)), ONE)
    (step,) = queues.peek(control, WORK)
    queues.purge(control, WORK)
    undo.undo(control)  # the call now has a record
    queues.purge(control, WORK)
    assert end_of(control, step.id) == ("cancelled", "purged")
    assert not warns_of_effects(control, step.id)


@pytest.mark.parametrize("reason", ["purged", "expired"])
def test_the_end_of_a_call_warns_of_a_copy_that_may_run(control: Control, reason: str) -> None:
    set_up(control, network(ttl=3600))
    resent = stores.message("resent", again=True, resent=True)
    messages = [stores.message("leased"), resent, stores.message("single")]
    control.store.traffic.owners.lease("w1", [CallId("leased")], 60.0)

    if reason == "purged":
        control.broker.publish([Outgoing(queue=WORK, message=message) for message in messages])
        queues.purge(control, WORK)
    else:
        for message in messages:
            expire(control, WORK, message)
        scheduler(control).run()

    ended = control.store.traffic.calls.find([message.id for message in messages])
    assert [call.failure.type for call in ended] == [reason] * 3
    warned = {call.id for call in ended if "may have a second copy" in call.failure.message}
    assert warned == {"leased", "resent"}


def test_a_lost_call_stays_open_while_another_copy_is_queued(control: Control) -> None:
    _, step = start_on_lost_host(control)
    queues.purge(control, WORK)
    control.broker.publish([Outgoing(queue=WORK, message=step)])
    let_lease_expire(control)
    scheduler(control).run()
    assert end_of(control, step.id) == ("received", "")


def test_an_expired_call_ends_when_its_worker_turns_out_to_be_lost(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unrun_calls, "INTERRUPTED_INTERVAL", 0.0)
    canvas, step = start_on_lost_host(control)
    control.broker.purge(WORK)
    expire(control, WORK, step)
    leader = scheduler(control)
    leader.run()
    assert end_of(control, step.id) == ("running", "")
    let_lease_expire(control)
    leader.run()
    assert end_of(control, canvas) == ("failed", "expired")
    assert warns_of_effects(control, step.id)


def test_no_message_is_deleted_for_good_while_its_worker_may_be_lost(control: Control) -> None:
    canvas, step = start_on_lost_host(control)
    with pytest.raises(Refused, match="h1 has stopped answering"):
        queues.purge(control, WORK, for_good=True)
    with pytest.raises(Refused, match="h1 has stopped answering"):
        queues.remove(control, WORK, [step.id], for_good=True)
    queues.purge(control, WORK)
    with pytest.raises(Refused, match="h1 has stopped answering"):
        trash.empty(control)
    undo.undo(control)
    let_lease_expire(control)
    assert queues.purge(control, WORK, for_good=True) == 1
    assert end_of(control, canvas) == ("failed", "purged")


def test_a_host_that_has_returned_prevents_no_deletion(control: Control) -> None:
    start_on_lost_host(control)
    stores.beat(control.store, "h1")
    assert queues.purge(control, WORK, for_good=True) == 1


def test_run_result_refuses_the_name_of_a_task_before_it_waits(control: Control) -> None:
    socket = set_up(control, network())
    pending = to_pending_call(socket, calls.send(control, socket, ONE))
    with pytest.raises(InvalidInput, match="task of an App"):
        Handle(open_session(control), pending, socket).run_result("b.work", 0)


def test_a_copy_of_a_failed_attempt_does_not_run_after_its_retry_was_purged(
    control: Control,
) -> None:
    set_up(control, network())
    control.broker.publish([Outgoing(queue=WORK, message=stores.message("c1", attempt=2))])
    queues.purge(control, WORK)
    known = control.store.traffic.recorder.known_calls(["c1"])["c1"]
    assert known.covers(1)
    assert not known.covers(1, keyed=True)
    assert not known.covers(2)


@pytest.mark.parametrize("track", [Track.ALL, Track.NONE])
def test_a_purged_message_does_not_return_from_the_outbox_of_a_dead_sender(
    control: Control, track: Track
) -> None:
    set_up(control, network(track=track))
    published = Outgoing(queue=WORK, message=stores.message("c1"))
    unpublished = Outgoing(queue=WORK, message=stores.message("c2"))
    control.store.traffic.recorder.commit([stores.finished_commit("s", published, unpublished)])
    control.broker.publish([published])
    queues.purge(control, WORK)
    assert control.store.traffic.outbox.unsent_owners([WORK]) == {"c2": "s"}


def test_an_expired_message_does_not_return_from_the_outbox_of_a_dead_sender(
    control: Control,
) -> None:
    set_up(control, network(ttl=3600))
    published = Outgoing(queue=WORK, message=stores.message("c1"))
    control.store.traffic.recorder.commit([stores.finished_commit("s", published)])
    expire(control, WORK, published.message)
    scheduler(control).run()
    assert end_of(control, "c1") == ("failed", "expired")
    assert control.store.traffic.outbox.unsent_owners([WORK]) == {}


def test_a_lost_single_start_is_not_reported_as_a_mere_expiry(control: Control) -> None:
    set_up(control, network(ttl=3600))
    control.store.traffic.starts.record("n", [(stores.message(id_), id_) for id_ in ("c1", "c2")])
    expire(control, WORK, stores.message("c1"))
    expire(control, WORK, stores.message("c2", attempt=2))
    scheduler(control).run()
    assert end_of(control, "c1") == ("failed", "interrupted")
    assert end_of(control, "c2") == ("failed", "expired")


def test_a_lost_single_start_that_expires_is_recorded_despite_track(control: Control) -> None:
    set_up(control, network(ttl=3600, track=Track.NONE))
    control.store.traffic.starts.record("n", [(stores.message("c1"), "c1")])
    expire(control, WORK, stores.message("c1"))
    scheduler(control).run()
    assert end_of(control, "c1") == ("failed", "interrupted")


def test_an_expiry_fails_its_run_with_track_none_and_records_no_input(control: Control) -> None:
    set_up(control, network(ttl=3600, track=Track.NONE))
    expire(control, WORK, stores.message("c1"))
    scheduler(control).run()
    assert end_of(control, "c1") == ("failed", "expired")
    assert control.store.traffic.calls.get("c1").failure.input is None
    assert control.store.traffic.calls.input("c1") is None


def test_expired_duplicates_of_finished_calls_are_deleted(control: Control) -> None:
    set_up(control, network(ttl=3600))
    finished = [stores.finished_commit(call_id) for call_id in ("c1", "c3", "c4")]
    control.store.traffic.recorder.commit(finished)
    for call_id in ("c1", "c2", "c3", "c1"):
        expire(control, WORK, stores.message(call_id, sent_at=stores.NOON))
    expire(control, WORK, stores.message("c4", sent_at=stores.NOON + timedelta(seconds=1)))

    scheduler(control).run()

    assert [letter.id for letter in queues.peek(control, f"{WORK}.dead")] == ["c2", "c4"]
    assert end_of(control, "c1") == ("finished", "")
    assert end_of(control, "c2") == ("failed", "expired")


def test_expired_duplicates_of_calls_with_compositions_are_deleted(control: Control) -> None:
    set_up(control, network(ttl=3600))
    failures = {
        "waiting": None,
        "failed step": Failure(type="ValueError", message="", step="s1"),
        "deadline": Failure(type="deadline", message=""),
        "failed stream": Failure(type="ValueError", message=""),
    }
    for call_id, failure in failures.items():
        status = CallStatus.FAILED if failure else CallStatus.WAITING
        call = stores.call(call_id, status=status, failure=failure, outputs=1)
        control.store.traffic.recorder.commit([Finished(call=call)])
        expire(control, WORK, stores.message(call_id, sent_at=stores.NOON))

    scheduler(control).run()

    assert [letter.id for letter in queues.peek(control, f"{WORK}.dead")] == ["failed stream"]
    assert end_of(control, "waiting") == ("waiting", "")


def test_undo_of_a_purge_returns_no_call_that_a_copy_has_finished(control: Control) -> None:
    finished, other = calls.send(control, set_up(control, network()), [*ONE, *ONE])
    queues.purge(control, WORK)
    control.store.traffic.recorder.commit([stores.finished_commit(finished)])
    undo.undo(control)
    assert [message.id for message in queues.peek(control, WORK)] == [other]


def test_a_move_from_the_trash_returns_no_call_that_a_copy_has_finished(control: Control) -> None:
    finished, other, _ = calls.send(control, set_up(control, network()), ONE * 3)
    queues.purge(control, WORK)
    control.store.traffic.recorder.commit([stores.finished_commit(finished)])
    (source,) = filter(is_trash, control.store.traffic.parked.queues())
    assert queues.move(control, source, WORK, [finished, other]) == 1
    assert [message.id for message in queues.peek(control, WORK)] == [other]


def test_a_call_waits_again_when_its_renamed_plug_returns(control: Control) -> None:
    named = structs.replace(SCATTER, name="items")
    for spec in (network(SCATTER), network(named), network()):
        set_up(control, spec)
    end_waiting(control, "n.items", [[stores.message("c1", plug="a.split-b.work")]])
    assert end_of(control, "c1") == ("cancelled", "removed")
    set_up(control, network(named))
    assert end_of(control, "c1") == ("queued", "")


def test_a_key_that_was_sent_twice_survives_a_second_purge_and_undo(control: Control) -> None:
    socket = set_up(control, network())
    for _ in range(2):
        (call_id,) = calls.send(control, socket, ONE, SendOptions(key="k"))
    first, _ = queues.peek(control, WORK)
    queues.purge(control, WORK)
    undo.undo(control)
    control.broker.purge(WORK)  # a worker keeps the first message, and drops its repeat
    control.broker.publish([Outgoing(queue=WORK, message=first)])
    user = control.for_user("cli", "flowctl test")
    queues.purge(user, WORK)
    assert end_of(control, call_id) == ("cancelled", "purged")
    undo.undo(user)
    assert [message.id for message in queues.peek(control, WORK)] == [call_id]


def test_undo_of_a_purge_reopens_the_call_and_its_canvas(control: Control) -> None:
    set_up(control, network())
    (canvas,) = canvases.send(control, Pipeline(steps=(Step(socket="b.work"),)), ONE)
    (step,) = queues.peek(control, WORK)
    queues.purge(control, WORK)
    assert end_of(control, canvas) == ("failed", "purged")
    (entry,) = undo.undo(control)
    assert undo.effect(control, entry) == f"1 message back to {WORK}"
    assert (end_of(control, step.id), end_of(control, canvas)) == (("queued", ""), ("waiting", ""))


def open_session(control: Control) -> ClientSession:
    session = ClientSession(control.settings)
    session._control = control
    return session


@pytest.mark.parametrize(
    "result", [lambda handle: handle.result(0), lambda handle: asyncio.run(handle.aresult(0))]
)
def test_a_handle_follows_its_failed_call_when_it_runs_again(
    control: Control, result: Callable[[Handle], object]
) -> None:
    socket = set_up(control, network())
    ids = calls.send(control, socket, ONE)
    handle = Handle(open_session(control), to_pending_call(socket, ids), socket)
    queues.purge(control, WORK)
    for _ in range(2):
        with pytest.raises(CallFailed, match="purged"):
            result(handle)
    undo.undo(control)
    with pytest.raises(TimedOut):
        result(handle)
    control.store.traffic.recorder.commit([stores.finished_commit(ids[0])])
    result(handle)
    assert handle.status == "finished"


def test_a_handle_waits_for_a_call_whose_processor_was_renamed(control: Control) -> None:
    socket = set_up(control, network())
    ids = calls.send(control, socket, ONE, SendOptions(delay=3600))
    handle = Handle(open_session(control), to_pending_call(socket, ids), socket)
    renaming.rename_processor(control, "n/b", "c")
    with pytest.raises(TimedOut, match="delayed until"):
        handle.result(0)


def test_revoke_finds_a_chosen_task_id_after_the_network_was_renamed(control: Control) -> None:
    set_up(control, network())
    (call_id,) = control.store.traffic.entries.claim("n", [(own_call_id("n", "order-2"), False)])
    renaming.rename_network(control, "n", "m")
    revoked = []
    command = {"method": "revoke", "arguments": {"task_id": "order-2"}}
    celery_control.answer(control, "m", command, lambda id_, _: revoked.append(id_))
    assert call_id in revoked


def test_a_run_goes_on_while_a_former_queue_has_messages(control: Control) -> None:
    set_up(control, network())
    sent = stores.outgoing("b", WORK)
    control.store.traffic.recorder.commit([stores.finished_commit("a", sent)])
    renaming.rename_processor(control, "n/b", "c")
    control.broker.publish([sent])
    control.store.traffic.outbox.mark_sent([sent])
    assert RunProgress(control, "run").check().sentence == "1 call not started"
    queues.purge(control, WORK)
    assert RunProgress(control, "run").check().done


def test_a_canvas_fails_when_a_step_is_cancelled_that_no_worker_receives(control: Control) -> None:
    socket = set_up(control, network())
    (canvas,) = canvases.send(control, Pipeline(steps=(Step(socket="b.work"),)), ONE)
    (other,) = calls.send(control, socket, ONE)
    cancellations.cancel(control, queues.peek(control, WORK)[0].id)
    scheduler(control).run()
    assert end_of(control, canvas) == ("failed", "cancelled")
    assert RecordedCall(other).poll(control) is None


def test_the_key_of_a_cancelled_canvas_is_refused(control: Control) -> None:
    set_up(control, network())
    program = Pipeline(steps=(Step(socket="b.work"),))
    cancellations.cancel(control, canvases.send(control, program, ONE, SendOptions(key="k"))[0])
    with pytest.raises(Refused, match="which was cancelled"):
        canvases.send(control, program, ONE, SendOptions(key="k"))


def test_a_message_that_returns_unnoticed_runs(control: Control) -> None:
    (call_id,) = calls.send(control, set_up(control, network()), ONE)
    queues.purge(control, WORK)
    assert control.store.traffic.recorder.known_calls([call_id]) == {}
    assert control.store.traffic.recorder.commit([stores.finished_commit(call_id)]).won == {call_id}
    assert end_of(control, call_id) == ("finished", "")


def test_waiting_ends_after_a_purge_that_died_before_it_recorded_the_call(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    (call_id,) = calls.send(control, set_up(control, network()), ONE)

    def die(point: str) -> None:
        if point == "trash.moved":
            raise SystemExit

    monkeypatch.setattr("flowctl.services.queues.trash.reach", die)
    with pytest.raises(SystemExit):
        queues.purge(control, WORK)
    assert RecordedCall(call_id).wait(control, 60).status is CallStatus.CANCELLED


def test_a_purged_duplicate_changes_nothing(control: Control) -> None:
    (call_id,) = calls.send(control, set_up(control, network()), ONE)
    control.store.traffic.recorder.commit([stores.finished_commit(call_id)])
    queues.purge(control, WORK)
    assert end_of(control, call_id) == ("finished", "")


def test_calls_end_with_their_socket_and_return_with_it(control: Control) -> None:
    (call_id,) = calls.send(control, set_up(control, network(SCATTER, GATHER)), ONE)
    arrive(control, value(0, "b.work-a.collect"))
    apply(control.store, NetworkSpec(name="n", processors=network().processors[:1]))
    scheduler(control).run()
    assert end_of(control, call_id) == end_of(control, "v0") == ("cancelled", "removed")
    apply(control.store, network(SCATTER, GATHER))
    assert (end_of(control, call_id), end_of(control, "v0")) == (("queued", ""), ("waiting", ""))


def test_a_queue_is_read_again_if_another_reader_had_its_messages(
    control: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    (call_id,) = calls.send(control, set_up(control, network()), ONE)
    apply(control.store, NetworkSpec(name="n", processors=network().processors[:1]))
    watch = scheduler(control)
    with monkeypatch.context() as hidden:
        hidden.setattr(control.broker, "drain", lambda *_args, **_options: 0)
        assert watch.run() == 0
    assert watch.run() == 1
    assert end_of(control, call_id) == ("cancelled", "removed")


def test_a_lost_call_is_noticed_while_a_message_waits_for_a_stopped_processor(
    shared_rabbit: RabbitServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outcomes, "SEARCH_INTERVAL", 0.0)
    with shared_rabbit.virtual_host():
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_BROKER": shared_rabbit.url})
        settings.paths.make()
        with open_control(settings, name="test") as control:
            stores.migrate(control.store)
            (lost,) = calls.send(control, set_up(control, network(track=Track.NONE)), ONE)
            control.broker.purge(WORK)
            calls.send(control, control.store.flows.socket("a.split", "n"), ONE)
            with pytest.raises(NotFound, match="neither queued nor on record"):
                PendingCall([lost]).wait(control, 20)


def test_waiting_ends_when_nothing_is_queued_or_on_record(control: Control) -> None:
    (call_id,) = calls.send(control, set_up(control, network(track=Track.NONE)), ONE)
    pending, run = PendingCall([call_id]), RunProgress(control, new_id())
    assert [pending.poll(control) for _ in range(3)] == [None] * 3
    control.broker.purge(WORK)
    with pytest.raises(NotFound, match="neither queued nor on record"):
        pending.wait(control, 60)
    with pytest.raises(NotFound):
        run.check()
    with pytest.raises(Refused, match="no result will come; the run may have succeeded"):
        run.check()


def test_a_key_is_free_after_a_purge_and_after_a_cancellation(control: Control) -> None:
    socket = set_up(control, network())
    (purged,) = calls.send(control, socket, ONE, SendOptions(key="purged"))
    queues.purge(control, WORK)
    assert calls.send(control, socket, ONE, SendOptions(key="purged")) == [purged]
    assert end_of(control, purged) == ("queued", "")
    (cancelled,) = calls.send(control, socket, ONE, SendOptions(key="cancelled", delay=3600))
    cancellations.cancel(control, cancelled)
    (again,) = calls.send(control, socket, ONE, SendOptions(key="cancelled"))
    assert again != cancelled
    ended = stores.call(
        cancelled,
        network=socket.network,
        status=CallStatus.CANCELLED,
        duration=None,
        failure=BY_USER,
    )
    answer = on_record(control, ended)
    assert answer.failure.message.endswith(f"its key was sent again as call {again}")
    assert again in [message.id for message in control.broker.peek(WORK)]


def test_a_cancelled_call_keeps_its_key_if_its_start_is_stored(control: Control) -> None:
    socket = set_up(control, network())
    (started,) = calls.send(control, socket, ONE, SendOptions(key="started", delay=3600))
    control.store.traffic.starts.record("n", [(stores.message(started), "token")])
    cancellations.cancel(control, started)

    keys = control.store.traffic.keys
    assert keys.cancelled_unstarted(Recipient("n"), [started]) == set()


def test_a_deleted_network_keeps_the_starts_of_messages_in_the_trash(control: Control) -> None:
    socket = set_up(control, network())
    (purged,) = calls.send(control, socket, ONE)
    messages = [stores.message(purged), stores.message("ended")]
    starts = control.store.traffic.starts
    starts.record("n", [(message, "token") for message in messages])

    networks.delete(control, "n", purge=True)

    assert starts.earlier("n", messages) == {purged: "token"}


def test_waiting_values_follow_their_plug_and_others_are_not_used(store: Store) -> None:
    def fill(argument: str) -> None:
        apply(store, network(PlugSpec(source="a.split", target="b.work", argument=argument)))

    def bring(argument: str, plug: str) -> list[Slot] | None:
        call: Call = stores.call(argument, network="n", socket="b.work", plug=plug)
        slot = Slot(socket=WORK, key="", argument=argument, message=stores.message(argument))
        names = ("price", "weight")
        return store.traffic.joins.arrive(
            [Arrival(slot=slot, call=call, mode="zip", needs=names, takes=names)]
        )[CallId(argument)]

    fill("cost")
    assert bring("cost", "a.split-b.work.cost") is bring("unknown", "") is None
    fill("price")
    used = bring("weight", "") or []
    assert [(slot.argument, slot.message.id) for slot in used] == [
        ("price", "cost"),
        ("weight", "weight"),
    ]


def test_accounts_have_the_rights_to_end_and_reopen_calls(
    shared_postgres: PostgresServer, tmp_path: Path
) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with closing(Team(shared_postgres)) as team, open_control(settings, name="test") as opened:
        owner = replace(opened, store=team.owner)
        socket = set_up(owner, network(SCATTER, GATHER))
        for role in (Role.SCHEDULER, Role.ADMIN, Role.DEVELOPER):
            team.add(f"unrun_{role}", role)
        for role in (Role.SCHEDULER, Role.ADMIN):
            (canvas,) = canvases.send(
                owner, Parallel(branches=(Step(socket="b.work"),), keep=True), ONE
            )
            (keyed,) = calls.send(owner, socket, ONE, SendOptions(key=role))
            values = [
                stores.message(
                    f"{role}{n}", plug="b.work-a.collect", gathers=(Gather("a.split", role, n, 2),)
                )
                for n in (0, 1)
            ]
            arrive(owner, values[0])
            owner.broker.publish([Outgoing(queue=GATHERED, message=values[1])])
            with team.store(f"unrun_{role}") as store:
                for queue in (WORK, GATHERED):
                    backlog.delete(replace(opened, store=store), queue)
            assert (end_of(owner, canvas), end_of(owner, values[0].id)) == (
                ("finished", ""),
                ("joined", ""),
            )
        arrive(owner, value(0, "b.work-a.collect"))
        with team.store("unrun_developer") as store:
            calls.send(replace(opened, store=store), socket, ONE, SendOptions(key=Role.ADMIN))
            assert end_of(owner, keyed) == ("queued", "")
            apply(store, network(structs.replace(SCATTER, argument="a")))
            assert end_of(owner, "v0") == ("cancelled", "removed")
            apply(store, network(structs.replace(SCATTER, argument="b"), GATHER))
            assert end_of(owner, "v0") == ("waiting", "")
