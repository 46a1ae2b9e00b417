"""The commit of calls that a function sent, in both databases."""

from contextlib import closing
from datetime import timedelta

from msgspec.structs import replace

from agentd.worker.call.sent_calls import Send, sent_calls
from flowctl.base.clock import SystemClock
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_queries import CallFilter, RunCount
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.values import NULL, Value
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team

QUEUES = {"parse.rows": "shop.parse.rows"}


def outcome(call_id: str, *keys: str, delay: float = 0.0, record: bool = True) -> Finished:
    """Return the outcome of a call that sent one call with each of these keys."""
    message, now = Message.first(CallId(call_id), NULL), SystemClock().now()
    sends = tuple(Send("parse.rows", key, delay, "{}") for key in keys)
    found = sent_calls(message, sends, "shop", QUEUES, now)
    call = call_of(
        message, network="shop", socket="parse.rows", status=CallStatus.FINISHED, worker="w",
        agent="a", received_at=now, started_at=now, finished_at=now, outputs=len(found),
    )  # fmt: skip
    sent, outgoing = tuple(item[0] for item in found), tuple(item[1] for item in found)
    return Finished(call=call, sent=sent, outgoing=outgoing, record=record)


def test_a_key_is_sent_and_counted_once(store: Store) -> None:
    store.timers.add(outcome("client", "delayed", delay=60).outgoing)
    batch = [outcome("a", "", "k", "k"), outcome("b", "k", "", "delayed")]
    for _ in range(2):  # as after a lost answer
        assert store.traffic.recorder.commit(batch).won == {"a", "b"}
        assert [len(item.outgoing) for item in batch] == [2, 1]
    counts = [RunCount.of(store.traffic.calls.run(run)) for run in "ab"]
    assert [(count.outputs, count.running) for count in counts] == [(2, 2), (1, 1)]
    assert sorted(store.traffic.outbox.unsent_owners(QUEUES.values()).values()) == ["a", "a", "b"]


def test_sends_before_the_outcome_count_as_outputs(store: Store) -> None:
    early = replace(outcome("a", "", "k"), record=False)
    assert len(store.traffic.outbox.add_sent(early)) == 2
    assert store.traffic.outbox.add_sent(early) == []
    last = replace(outcome("a", "k", "other"), may_have_sent=True)
    for _ in range(2):  # as after a lost answer
        store.traffic.recorder.commit([last])
    assert store.traffic.calls.get("a").outputs == 3
    notes = {event.note for event in store.events.list("call", "a")}
    assert notes == {"attempt 1: 1 send dropped, because a call with the same key exists"}


def test_a_call_that_runs_again_does_not_send_again(store: Store) -> None:
    store.traffic.recorder.commit([outcome("a", ""), outcome("untracked", "", record=False)])
    again = [outcome("a", "", "other"), outcome("untracked", "", record=False)]
    assert not store.traffic.recorder.commit(again).won
    assert (len(store.traffic.calls.run("a")), again[1].outgoing) == (2, ())


def test_a_delayed_call_is_listed_at_the_time_of_its_start(store: Store) -> None:
    store.traffic.recorder.commit([sender := outcome("a", "", delay=86400)])
    later = SystemClock().now() + timedelta(days=1)
    ended = replace(sender.sent[0], status=CallStatus.FINISHED, worker="w", received_at=later)
    store.traffic.recorder.commit([Finished(call=ended)])
    listed, _ = store.traffic.calls.page(CallFilter(since=later - timedelta(hours=1)))
    assert [call.id for call in listed] == [ended.id]


def relay(call_id: str, *keys: str) -> Finished:
    """Return the outcome of a call that started a run with each of these keys, and one child."""
    done = outcome(call_id, "")
    sends = tuple(Send("parse.rows", key, 0.0, "{}", nonce="n", is_separate=True) for key in keys)
    sender = Message.first(CallId(call_id), NULL)
    for call, sent in sent_calls(sender, sends, "shop", QUEUES, SystemClock().now()):
        done.sent += (call,)
        done.outgoing += (sent,)
    return done


def test_a_separate_call_starts_one_run(store: Store) -> None:
    batch = [relay("a", "", "k"), relay("b", "k")]
    run_ids = [call.id for call in batch[0].separate_calls]
    for _ in range(2):  # as after a lost answer
        store.traffic.recorder.commit(batch)
    states = store.traffic.runs.states(["a", "b", *run_ids])
    assert [[calls.count for calls in state.waits] for state in states.values()] == [[1]] * 4
    assert [store.traffic.calls.get(call_id).outputs for call_id in "ab"] == [1, 1]
    for run_id in run_ids:
        assert [event.note for event in store.events.list("call", run_id)] == [
            "by call a of parse.rows"
        ]
    assert store.events.notes(["a", "b"], "started runs") == [("a", ", ".join(run_ids))]
    assert [event.action for event in store.events.without_progress("a", 9)] == ["started runs"]


def test_a_freed_key_gives_its_new_id_to_the_run(store: Store) -> None:
    stores.apply(store, stores.shop())
    store.traffic.recorder.commit([first := relay("a", "k")])
    store.traffic.cancels.cancel_run(first.separate_calls[0].run_id)
    store.traffic.recorder.commit([second := relay("b", "k")])
    (call,) = second.separate_calls
    (sent,) = (sent for sent in second.sent_messages if not sent.message.parent)
    assert call.id != first.separate_calls[0].id
    assert {call.run_id, sent.message.id, sent.message.run_id} == {call.id}


def test_a_separate_call_inherits_nothing() -> None:
    options = SendOptions(priority="high", cleans_up=True, due="2026-01-01", traceparent="t")
    sender = Message.first(CallId("a"), NULL, options)
    send = Send("parse.rows", "", 0.0, "{}", is_separate=True)
    [(call, sent)] = sent_calls(sender, (send,), "shop", QUEUES, now := SystemClock().now())
    assert sent.message == Message.first(call.id, Value(b"{}", ARGUMENTS), sent_at=now)


def test_the_account_of_an_agent_may_commit_them(shared_postgres: PostgresServer) -> None:
    with closing(Team(shared_postgres)) as team:
        stores.apply(team.owner, stores.shop())
        team.add("host", Role.AGENT)
        with team.store("host") as store:
            store.traffic.recorder.commit([outcome("a", "k", delay=60), outcome("b", "k", "")])
            store.traffic.recorder.commit([started := relay("c", "separate")])
        assert team.owner.traffic.runs.state(started.separate_calls[0].id)
        assert [RunCount.of(team.owner.traffic.calls.run(run)).outputs for run in "ab"] == [1, 1]
