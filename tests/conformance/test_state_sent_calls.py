"""The commit of calls that a function sent, in both databases."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

import pytest
from msgspec.structs import replace

from agentd.worker.call.sent_calls import Send, sent_calls
from flowctl.clock import SystemClock
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_queries import CallFilter, RunCount
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import NULL
from flowctl.model.cluster.access import Role
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests import stores
from tests.accounts import Team
from tests.servers.postgres import PostgresServer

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


@pytest.mark.quick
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


@pytest.mark.quick
def test_a_call_that_runs_again_does_not_send_again(store: Store) -> None:
    store.traffic.recorder.commit([outcome("a", ""), outcome("untracked", "", record=False)])
    again = [outcome("a", "", "other"), outcome("untracked", "", record=False)]
    assert not store.traffic.recorder.commit(again).won
    assert (len(store.traffic.calls.run("a")), again[1].outgoing) == (2, ())


@pytest.mark.quick
def test_a_delayed_call_is_listed_at_the_time_of_its_start(store: Store) -> None:
    store.traffic.recorder.commit([sender := outcome("a", "", delay=86400)])
    later = SystemClock().now() + timedelta(days=1)
    ended = replace(sender.sent[0], status=CallStatus.FINISHED, worker="w", received_at=later)
    store.traffic.recorder.commit([Finished(call=ended)])
    listed, _ = store.traffic.calls.page(CallFilter(since=later - timedelta(hours=1)))
    assert [call.id for call in listed] == [ended.id]


def test_the_account_of_an_agent_may_commit_them(shared_postgres: PostgresServer) -> None:
    with closing(Team(shared_postgres)) as team:
        stores.apply(team.owner, stores.shop())
        team.add("host", Role.AGENT)
        with team.store("host") as store:
            store.traffic.recorder.commit([outcome("a", "k", delay=60), outcome("b", "k", "")])
        assert [RunCount.of(team.owner.traffic.calls.run(run)).outputs for run in "ab"] == [1, 1]
