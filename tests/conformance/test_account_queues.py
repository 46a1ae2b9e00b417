"""Postgres accepts only requests to the scheduler and to agents that the account may make."""

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import psycopg2
import pytest
from msgspec import json, structs

from flowctl.errors import StateDenied
from flowctl.model.cluster.access import Right, Role
from flowctl.model.cluster.journal import Entry, Shift
from flowctl.model.cluster.queue_requests import QueueAction, QueueRequest
from flowctl.model.cluster.requests import FOR_AGENTS, RequestKind
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.locks import Lock
from flowctl.services.logs.logs import Filter
from flowctl.state.db.rows import insert_many
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

PARSE, STORE, OTHER = "shop.parse.rows", "shop.store.save", "orders.parse.rows"
QUEUE = RequestKind.QUEUE
TRASH = f"{STORE}.trash.0123abcd"
PEOPLE = {
    "viewer": {"role": Role.VIEWER},
    "sender": {"role": Role.VIEWER, "granted": (Right.SEND,)},
    "developer": {"role": Role.DEVELOPER, "networks": ("shop",)},
    "coder": {"role": Role.DEVELOPER, "networks": ("shop",), "revoked": (Right.OPERATE,)},
    "operator": {"role": Role.OPERATOR},
    "guest": {"role": Role.OPERATOR, "networks": ("shop",)},
    "blind": {"role": Role.OPERATOR, "hides_payloads": True},
    "admin": {"role": Role.ADMIN},
    "api": {"role": Role.API},
    "agent": {"role": Role.AGENT},
}
OPERATORS = "developer operator guest blind admin api"
REQUESTS = {
    ("peek", STORE): "developer operator guest admin api",
    ("peek", PARSE): "developer operator guest admin api",
    ("peek", OTHER): "operator admin api",
    ("peek", "flowctl.lost"): "",
    ("locate", STORE, OTHER): "operator admin api",
    ("purge", STORE): OPERATORS,
    ("purge", PARSE): "admin api",
    ("purge", f"{PARSE}.dead"): "admin api",
    ("remove", PARSE): "admin api",
    ("remove", f"{PARSE}.dead"): "admin api",
    ("remove", f"{STORE}.dead"): OPERATORS,
    ("move", PARSE, STORE): "admin api",
    ("move", f"{PARSE}.trash.0123abcd", PARSE): "admin api",
    ("move", f"{STORE}.dead", STORE): f"coder {OPERATORS}",
    ("empty", f"{PARSE}.trash.0123abcd"): "admin api",
    ("move", PARSE, f"{PARSE}.trash.0123abcd"): "admin api",
    ("move", STORE, OTHER): "operator blind admin api",
    ("declare", STORE): f"sender coder {OPERATORS}",
    ("declare", STORE, OTHER): "sender operator blind admin api",
    ("delete", "shop.gone.x"): "coder developer admin api",
    ("delete", "shop.gone.x", "orders.gone.x"): "admin api",
    # Its messages would be lost, and the queues of processors are in use.
    ("delete", PARSE): "",
    ("delete", "shop.gone.x", f"{STORE}.dead"): "",
    ("delete", TRASH): f"coder {OPERATORS}",
    ("empty", TRASH): f"coder {OPERATORS}",
    ("empty", TRASH, "shop.gone.x"): "",
}
"""Requests, with the accounts that may make them. The processor `parse` is locked by another person."""


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for name, options in PEOPLE.items():
        made.add(f"queues_{name}", **options)
    made.add("queues_scheduler", Role.SCHEDULER)
    for network in ("shop", "orders"):
        stores.apply(made.owner, stores.shop(name=network))
    made.owner.journal.lock(
        Lock(
            network="shop",
            kind="processor",
            name="parse",
            reason="",
            locked_by="ana",
            locked_at=stores.NOON,
        )
    )
    yield made
    made.close()


def request(store: Store, act: str, *queues: str) -> str:
    request = QueueRequest(act=QueueAction(act), network=queues[0].split(".")[0], queues=queues)
    return stores.add_request(store, QUEUE, json.encode(request).decode())


@pytest.mark.parametrize("name", PEOPLE)
def test_request_requires_its_permission(team: Team, name: str) -> None:
    accepted = set()
    with team.store(f"queues_{name}") as store:
        for queue_request in REQUESTS:
            try:
                store.requests.end(request(store, *queue_request), QUEUE)
                accepted.add(queue_request)
            except StateDenied:
                continue
    assert accepted == {
        queue_request for queue_request, names in REQUESTS.items() if name in names.split()
    }


def test_the_trash_of_a_deleted_network_is_not_that_of_the_next_one(team: Team) -> None:
    def purge(suffix: str) -> str:
        queue = f"reused.store.save.trash.{suffix}"
        row = f"'{queue}', 'reused.store.save', {time.time_ns() // 1000}, 'ana', 0"
        team.sql(OWNER, f"INSERT INTO trash (queue, origin, at, who, entry) VALUES ({row})")
        return queue

    old = purge("0000000a")
    team.sql(
        OWNER,
        f"INSERT INTO deleted_network (name, since, until) VALUES ('reused', 0, {time.time_ns() // 1000})",
    )
    new = purge("0000000b")

    team.owner.traffic.parked.add([stores.outgoing("old", old), stores.outgoing("new", new)])
    assert team.owner.limit_to(("reused",)).traffic.parked.queues() == [new]

    team.add("queues_heir", Role.DEVELOPER, networks=("reused",))
    with team.store("queues_heir") as store:
        assert [sent.queue for sent in store.traffic.parked.find(["old", "new"])] == [new]
        assert [trash.queue for trash in store.journal.trash()] == [new]
        store.requests.end(request(store, "peek", new), QUEUE)
        with pytest.raises(StateDenied):
            request(store, "peek", old)


@pytest.mark.parametrize(
    ("role", "options", "rights"),
    [
        (Role.VIEWER, {}, "count"),
        (Role.APPLICATION, {}, "count settle"),
        (Role.AGENT, {}, "count settle"),
        (Role.OPERATOR, {}, "count read settle empty"),
        (Role.OPERATOR, {"networks": ("orders",)}, ""),
        (Role.SCHEDULER, {}, "count read settle empty"),
    ],
)
def test_rights_on_parked_messages(team: Team, role: Role, options: dict, rights: str) -> None:
    dead = f"{STORE}.dead"
    team.owner.traffic.parked.add([stores.outgoing("a", dead), stores.outgoing("b", STORE)])
    name = f"parked_{role}_{len(options)}"
    team.add(name, role, **options)

    allowed = []
    with team.store(name) as store:
        parked = store.traffic.parked
        for right, act in {
            "count": lambda: parked.counts([dead]),
            "read": lambda: parked.messages(dead, 1),
            "settle": lambda: parked.delete_letters(["a"]),
            "empty": lambda: parked.clear(STORE),
        }.items():
            with suppress(StateDenied):
                allowed += [right] if act() else []
    assert allowed == rights.split()


def test_a_request_may_end_while_it_is_answered(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    with team.store("queues_guest") as store, team.store("queues_scheduler") as scheduler:
        made = request(store, "peek", STORE)

        def insert_too_late(*arguments: Any) -> None:
            store.requests.end(made, QUEUE)
            insert_many(*arguments)

        monkeypatch.setattr("flowctl.state.requests.requests.insert_many", insert_too_late)
        assert not scheduler.requests.respond(made, ['{"count": 1}'])


def test_only_the_requesting_account_sees_the_response(team: Team) -> None:
    with (
        team.store("queues_guest") as store,
        team.store("queues_operator") as other,
        team.store("queues_scheduler") as scheduler,
    ):
        made = request(store, "peek", STORE)
        (accepted,) = scheduler.requests.accept(stores.NOON)
        assert (accepted.id, accepted.requester) == (made, "queues_guest")
        scheduler.requests.respond(made, ['{"count": 1}'])
        assert (store.requests.is_accepted(made), other.requests.is_accepted(made)) == (True, False)
        assert other.requests.take(made) == []
        assert store.requests.take(made) == ['{"count": 1}']
        forged = (
            "UPDATE daemon_request SET body = '{}'",
            "UPDATE daemon_request SET is_accepted = FALSE",
            f"INSERT INTO daemon_response (request_id, body) VALUES ('{made}', '1')",
            """INSERT INTO daemon_request VALUES ('x', 'logs', '{"network": "shop"}', '', 0, TRUE)""",
        )
        assert team.refusals("queues_guest", forged).keys() == set(forged)
        store.requests.end(made, QUEUE)
    assert not team.owner.dump()["daemon_request"]


def test_request_is_rejected_where_permissions_are_not_checked(team: Team) -> None:
    """As in a database that an earlier version of flowctl has migrated."""
    team.sql(OWNER, "DROP FUNCTION flowctl_check_queue_request CASCADE")
    team.sql(OWNER, "COMMENT ON FUNCTION flowctl_may IS 'old'")
    forged = """INSERT INTO daemon_request VALUES ('forged', 'queue',
        '{"act": "purge", "queues": ["shop.store.save"]}', session_user, 253402214400000000)"""
    assert team.sql("queues_viewer", forged) == [(1,)]
    assert not team.owner.requests.accept(stores.NOON)
    team.owner.migrate()
    assert team.owner.requests.are_checked()
    assert not team.owner.requests.accept(stores.NOON)
    with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="may not purge"):
        team.sql("queues_viewer", forged.replace("forged", "again"))


def test_scheduler_receives_the_validated_request(team: Team) -> None:
    """Readers of JSON differ in which of several equal keys they use."""
    body = '{"act": "purge", "act": "peek", "network": "shop", "queues": ["shop.store.save"]}'
    with team.store("queues_operator") as store:
        made = stores.add_request(store, QUEUE, body)
        (found,) = team.owner.requests.accept(stores.NOON)
        assert json.decode(found.body) == {"act": "peek", "network": "shop", "queues": [STORE]}
        assert found.body.count("act") == 1
        store.requests.end(made, QUEUE)


def test_names_like_suffixes_of_queues_are_protected(team: Team) -> None:
    processors = (stores.processor("trash", "dead", "deadbeef"), stores.processor("bin", "trash"))
    plug = PlugSpec(source="trash.dead", target="bin.trash", argument="incoming")
    stores.apply(team.owner, stores.shop(name="odd", processors=processors, plugs=(plug,)))
    lock = Lock(
        network="odd", kind="processor", name="trash", reason="", locked_by="ana", locked_at=stores.NOON
    )  # fmt: skip
    with team.store("queues_admin") as store:
        with pytest.raises(StateDenied, match="uses queue"):
            request(store, "delete", "odd.trash.dead")
        with pytest.raises(StateDenied, match="may not empty"):
            request(store, "empty", "odd.trash.dead-bin.trash.incoming")
    team.owner.journal.lock(lock)
    with team.store("queues_operator") as store:
        for queue in ("odd.trash.dead", "odd.trash.deadbeef", "odd.trash.dead.dead.trash.0123abcd"):
            with pytest.raises(StateDenied, match="locked by ana"):
                request(store, "purge", queue)


def test_removing_messages_is_in_the_history(team: Team) -> None:
    """Unless flowctl has begun an entry, the server writes one."""

    def actions() -> list[str]:
        return [entry.action for entry in reversed(team.owner.journal.entries())]

    team.sql(OWNER, "DELETE FROM journal")
    begun = Entry(
        at=stores.NOON, who="", interface="cli", command="", batch="1", action="move", network="shop",
        objects=(f"queue/{OTHER}", f"queue/{STORE}"), shift=Shift(source=OTHER, target=STORE),
    )  # fmt: skip
    with team.store("queues_operator") as store:
        number = store.journal.add(begun)
        request(store, "move", OTHER, STORE)
        store.journal.record_result(number, "1 message moved")
        request(store, "move", STORE, OTHER)  # undoes it
        request(store, "move", f"{STORE}.dead", STORE)
        assert actions() == ["move"]
        request(store, "move", OTHER, STORE)
        request(store, "move", "shop.trash.incoming", STORE)  # a processor with this name
        request(store, "purge", STORE)
        assert actions() == ["move", "sql", "sql", "sql"]
        newest = team.owner.journal.entries()[0]
        assert (newest.who, newest.objects) == ("queues_operator", (f"queue/{STORE}",))
        request(store, "empty", TRASH, f"{OTHER}.trash.0123abcd")
        added = team.owner.journal.entries()[:2]
        assert {entry.network for entry in added} == {"shop", "orders"}
        number = store.journal.add(structs.replace(begun, action="empty", objects=(), shift=None))
        request(store, "empty", TRASH)
        store.journal.record_result(number, "1 queue of trash")
    assert actions()[4:] == ["sql", "sql", "empty"]


@pytest.mark.parametrize(("name", "is_limited"), [("guest", True), ("operator", False)])
def test_agents_send_no_logs_of_daemons_to_accounts_of_some_networks(
    team: Team, name: str, is_limited: bool
) -> None:
    """Daemons log about all networks."""
    log_filter = json.encode(Filter(network="shop")).decode()
    with team.store(f"queues_{name}") as store:
        made = stores.add_request(store, RequestKind.LOGS, log_filter)
        (found,) = team.owner.requests.open(FOR_AGENTS, stores.NOON)
        assert json.decode(found.body, type=Filter) == Filter(
            network="shop", only_workers=is_limited
        )
        store.requests.end(made, RequestKind.LOGS)


@pytest.mark.parametrize(
    ("kind", "body"),
    [
        (RequestKind.LOGS, '{"code_of": "shop"}'),
        (RequestKind.EDITED_CODE, '{"network": "shop", "code_of": "orders"}'),
        (RequestKind.UNUSED_IMAGES, '{"images_unused_for": 1}'),
        (RequestKind.UNUSED_CACHES, '{"folders_unused_for": 1}'),
    ],
)
def test_an_account_of_some_networks_requests_nothing_of_others(
    team: Team, kind: RequestKind, body: str
) -> None:
    with team.store("queues_guest") as store, pytest.raises(StateDenied, match="other networks"):
        stores.add_request(store, kind, body)


def test_a_request_cannot_pass_for_one_of_another_kind_by_its_id(team: Team) -> None:
    """Schedulers of the previous release would carry it out, unchecked."""
    with pytest.raises(psycopg2.errors.CheckViolation):
        team.sql(
            "queues_viewer", "INSERT INTO daemon_request VALUES ('queue/x', 'logs', '{}', '', 0)"
        )
