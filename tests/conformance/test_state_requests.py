"""Requests to daemons and their responses, on both databases."""

from datetime import timedelta

from msgspec import structs

from flowctl.model.cluster.requests import FOR_AGENTS, Request, RequestKind
from flowctl.state.store import Store
from tests.support.stores import NOON, add_request

LATER = NOON + timedelta(seconds=30)
LOGS = Request(
    id="r1", kind=RequestKind.LOGS, body='{"names": ["ü"]}', requester="here", expires_at=LATER
)


def test_a_request_is_open_while_it_is_renewed(store: Store) -> None:
    before = store.revision()
    store.requests.add(LOGS, NOON)
    assert store.revision() > before, "no agent would read it"
    assert store.requests.open(FOR_AGENTS, NOON) == [LOGS]
    assert store.requests.open([RequestKind.QUEUE], NOON) == []
    assert store.requests.open(FOR_AGENTS, LATER + timedelta(seconds=1)) == []
    longer = LATER + timedelta(seconds=60)
    assert store.requests.renew("r1", longer)
    assert store.requests.open(FOR_AGENTS, longer) == [structs.replace(LOGS, expires_at=longer)]


def test_responses_are_taken_in_order_and_once(store: Store) -> None:
    store.requests.add(LOGS, NOON)
    assert store.requests.respond("r1", ["a", "b"])
    assert store.requests.respond("r1", ["c"])
    assert store.requests.take("r1", 2) == ["a", "b"]
    assert store.requests.take("r1") == ["c"]
    assert store.requests.take("r1") == []


def test_an_expired_request_is_deleted_with_its_responses(store: Store) -> None:
    store.requests.add(LOGS, NOON)
    store.requests.respond("r1", ["a"])
    other = structs.replace(LOGS, id="r2", expires_at=LATER + timedelta(hours=1))
    store.requests.add(other, LATER + timedelta(seconds=1))
    assert store.requests.open(FOR_AGENTS, NOON) == [other]
    assert store.requests.take("r1") == []
    assert not store.requests.respond("r1", ["b"])
    assert not store.requests.renew("r1", LATER)


def test_agents_are_notified_of_the_end_of_a_request(store: Store) -> None:
    store.requests.add(LOGS, NOON)
    store.requests.respond("r1", ["a"])
    before = store.revision()
    store.requests.end("r1", LOGS.kind)
    assert store.revision() > before
    assert store.requests.open(FOR_AGENTS, NOON) == []
    assert store.requests.take("r1") == []


def test_a_request_replaces_only_those_of_its_kind(store: Store) -> None:
    first = structs.replace(LOGS, id="h1", kind=RequestKind.RECEIVED_MESSAGES, body="{}")
    second = structs.replace(first, id="h2")
    store.requests.add(LOGS, NOON)
    assert store.requests.replace(first, NOON) == []
    store.requests.respond("h1", ["late"])
    assert store.requests.replace(second, NOON) == ["late"]
    assert store.requests.open(RequestKind, NOON) == [second, LOGS]


def test_a_channel_test_is_accepted_without_accounts(store: Store) -> None:
    kind = RequestKind.CHANNEL_TEST
    made = add_request(store, kind)
    assert [request.id for request in store.requests.accept(NOON, kind=kind)] == [made]
    assert store.requests.is_accepted(made)
    assert store.requests.accept(NOON, kind=kind) == []
