"""What the previous release has written opens whole, and both releases see what the other one writes."""

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import json, structs
from psycopg2.errors import InsufficientPrivilege

from flowctl import __version__
from flowctl.errors import SchemaMismatch
from flowctl.model.calls.commits import Claim
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.cluster.requests import FOR_AGENTS, CodeQuery, Request, RequestKind
from flowctl.model.cluster.retention import Age
from flowctl.model.ids import CallId
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.source import Source, SourceKind
from flowctl.model.networks.webhooks import Webhook
from flowctl.model.states import CallStatus
from flowctl.state.db.drivers import Mode
from flowctl.state.db.fields import PROJECT_PATH
from flowctl.state.schema import Schema
from flowctl.state.store import Store, open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.previous_release import PREVIOUS, PreviousStore, shared_release

A, B, C = CallId("a"), CallId("b"), CallId("c")
HOUR = 3600
WORKER = "h1.example.shop.parse.worker.1"
PROCESS = f"worker='{WORKER}', network='shop', deployment='parse@h1'"
PEEK = '{"act": "peek", "network": "shop", "queues": ["shop.parse.rows"]}'


@pytest.fixture(scope="module")
def interpreter() -> Iterator[subprocess.Popen[str]]:
    with shared_release(PREVIOUS).interpreter() as process:
        yield process


@pytest.fixture
def old(interpreter: subprocess.Popen[str], state_url: str) -> PreviousStore:
    """The previous release on the database of `store`."""
    return PreviousStore(interpreter, state_url)


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        made.add("mixed_operator", Role.OPERATOR)
        made.add("mixed_scheduler", Role.SCHEDULER)
        yield made


def after(seconds: float) -> datetime:
    return datetime.now(UTC) + timedelta(seconds=seconds)


def claim(call_id: CallId, worker: str, seconds: float) -> Claim:
    return Claim(
        call_id=call_id, queue="shop.parse.rows", message=stores.message(call_id), worker=worker,
        expires_at=after(seconds),
    )  # fmt: skip


def claims(store: Store) -> dict[str, str]:
    found = store.traffic.owners.expired_claims(after(2 * HOUR), 9)
    return {claim.call_id: claim.worker for claim in found}


def old_claims(old: PreviousStore) -> dict[str, str]:
    found = old(f"store.traffic.owners.expired_claims(after({2 * HOUR}), 9)")
    return {claim["call_id"]: claim["worker"] for claim in found}


def write_every_kind(old: PreviousStore) -> None:
    old(f"store.traffic.owners.lease('w1', ['a', 'b'], {HOUR})")
    old(f"store.traffic.owners.claim([claim('b', 'w1', {HOUR}), claim('c', '', 0)])")
    old(f"store.worker_reports.confirm(Confirmation({PROCESS}, pid=7, position=3), {HOUR})")
    old(f"store.worker_reports.report_plugs(Confirmation({PROCESS}, pid=7, position=3), [])")
    old("store.requests.add(request('r', 'channel_test', '{}'), after(0))")
    old("store.requests.accept(after(0), kind=RequestKind.CHANNEL_TEST)")
    old("store.requests.respond('r', ['1', '2'])")


def check_every_kind(store: Store) -> None:
    assert claims(store) == {B: "w1", C: ""}
    assert store.traffic.owners.lease("w2", [A, B], HOUR) == set()
    assert store.worker_reports.processes() == {f"{WORKER}:7"}
    (report,) = store.dump()["worker_report"]
    assert (report["network"], report["deployment"]) == ("shop", "parse@h1")
    assert (report["last_cancellation"], report["plugs_checksum"]) == (3, 0)
    assert store.requests.is_accepted("r")
    assert store.requests.take("r") == ["1", "2"]


@pytest.mark.slow("releases")
@pytest.mark.parametrize("system", ["sqlite", "postgres"])
def test_its_database_and_its_dump_open_whole(
    interpreter: subprocess.Popen[str], system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    url = url if system == "sqlite" else request.getfixturevalue("postgres_empty_url")
    old, dump = PreviousStore(interpreter, url), tmp_path / "dump"
    old("store.migrate()")
    write_every_kind(old)
    old(f"store.dumps.dump(open('{dump}', 'wb', buffering=0).write)")
    with closing(open_store(url)) as store:
        assert store.schema()[0] == PREVIOUS.schema
        store.migrate()
        lines: list[bytes] = []
        store.dumps.dump(lines.append)
        check_every_kind(store)
        for content in (dump.read_bytes(), b"".join(lines)):
            store.dumps.restore(iter(content.decode().splitlines()), "dump", replace=True)
            check_every_kind(store)
            assert old("store.traffic.owners.lease('w2', ['a', 'b'], 9)") == []
            assert old_claims(old) == {B: "w1", C: ""}


@pytest.mark.slow("releases")
@pytest.mark.parametrize("system", ["sqlite", "postgres"])
def test_its_database_is_dropped_whole(
    interpreter: subprocess.Popen[str], system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    url = url if system == "sqlite" else request.getfixturevalue("postgres_empty_url")
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    write_every_kind(old)
    with closing(open_store(url)) as store:
        store.drop()
        assert store.schema()[0] == 0
        Schema(store.scheduling.database).migrate_to(PREVIOUS.schema)
        assert store.schema()[0] == PREVIOUS.schema


@pytest.mark.slow("releases")
@pytest.mark.parametrize("system", ["sqlite", "postgres"])
def test_its_scheduler_cannot_expire_what_parked_messages_need(
    interpreter: subprocess.Popen[str], system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = f"sqlite:///{tmp_path / 'state.db'}"
    url = url if system == "sqlite" else request.getfixturevalue("postgres_empty_url")
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    old("store.retention.propose({'calls': 60, 'events': 70})")

    with closing(open_store(url)) as store:
        store.migrate()
        old("store.retention.propose({'calls': 5, 'values': 5})")
        assert [(age.kind, age.seconds) for age in store.retention.ages()] == [
            ("calls", 60),
            ("events", 70),
        ]

        store.retention.propose({"values": 8})
        store.retention.set_age(Age(kind="calls", seconds=9, who="ana"))
        store.retention.propose({"calls": 10})
        assert [age.seconds for age in store.retention.ages()] == [9, 70, 8]
        store.retention.take_back("calls")
        assert [age.kind for age in store.retention.ages()] == ["events", "values"]

        theirs = {age["kind"]: age["seconds"] for age in old("store.retention.ages()")}
        assert min(theirs["calls"], theirs["values"]) > 3650 * 24 * HOUR

        # Its dead letter may still be at the broker.
        store.traffic.recorder.commit([stores.finished_commit(A, status=CallStatus.FAILED)])
        assert store.retention.older("calls", after(10**9)) == 0
        store.retention.end_unparked_letters()
        assert store.retention.older("calls", after(10**9)) == 1


@pytest.mark.slow("releases")
def test_its_rows_are_found_after_the_migration_too(store: Store, old: PreviousStore) -> None:
    write_every_kind(old)
    check_every_kind(store)


@pytest.mark.slow("releases")
def test_a_call_has_one_owner(store: Store, old: PreviousStore) -> None:
    owners = store.traffic.owners
    assert owners.lease("new", [A], HOUR) == {A}
    assert old(f"store.traffic.owners.lease('old', ['a', 'b'], {HOUR})") == [B]
    assert owners.lease("new", [B], HOUR) == set()
    owners.release("new", [A])
    old("store.traffic.owners.release_all('old')")
    assert old("store.traffic.owners.lease('old', ['a'], -1)") == [A]
    assert owners.lease("new", [A, B], -1) == {A, B}
    assert old("store.traffic.owners.renew('old', 9)") == 0
    assert owners.renew("new", HOUR) == 2
    assert old("store.traffic.owners.lease('old', ['a', 'b'], 9)") == []


@pytest.mark.slow("releases")
def test_a_call_has_one_owner_if_both_lease_it_at_once(store: Store, old: PreviousStore) -> None:
    ids = [CallId(f"c{number}") for number in range(300)]
    with ThreadPoolExecutor(1) as thread:
        theirs = thread.submit(old, f"store.traffic.owners.lease('old', {ids}, {HOUR})")
        mine = [
            store.traffic.owners.lease("new", [call_id], HOUR) for call_id in reversed(ids[::10])
        ]
    won = [*theirs.result(), *(call_id for some in mine for call_id in some)]
    assert sorted(won) == sorted(ids)


@pytest.mark.slow("releases")
def test_either_scheduler_returns_the_claims_of_either_worker(
    store: Store, old: PreviousStore
) -> None:
    owners = store.traffic.owners
    owners.claim([claim(A, "new", HOUR), claim(C, "new", HOUR)])
    old(f"store.traffic.owners.lease('old', ['b'], {HOUR})")
    old(f"store.traffic.owners.claim([claim('b', 'old', {HOUR})])")
    assert claims(store) == old_claims(old) == {A: "new", B: "old", C: "new"}
    store.traffic.recorder.commit([stores.finished_commit(C)])
    owners.release_all("new")
    assert old_claims(old) == {A: "", B: "old"}
    expired = "store.traffic.owners.expired_claims(after(9), 9)"
    assert len(old(f"store.traffic.outbox.reissue({expired})")) == 1
    old("store.traffic.owners.release_all('old')")
    assert claims(store) == {B: ""}
    assert len(store.traffic.outbox.reissue(owners.expired_claims(after(9), 9))) == 1
    assert claims(store) == old_claims(old) == {}
    assert old(f"len(store.traffic.outbox.list_unsent(after({HOUR}), 9))") == 2


@pytest.mark.slow("releases")
def test_either_release_sees_the_reports_of_workers(store: Store, old: PreviousStore) -> None:
    mine = Confirmation(worker=WORKER, pid=8, network="shop", deployment="parse@h1", position=2)
    old(f"store.worker_reports.confirm(Confirmation({PROCESS}, pid=7, position=1), {HOUR})")
    assert store.worker_reports.unconfirmed_workers(2) == [WORKER]
    store.worker_reports.confirm(mine, HOUR)
    store.worker_reports.report_plugs(mine, [])
    assert old("store.worker_reports.unconfirmed_workers(2), store.worker_reports.processes()") == [
        [],
        [f"{WORKER}:8"],
    ]
    old(f"store.fleet.forget_worker('{WORKER}')")
    assert store.worker_reports.processes() == set()
    old(f"store.worker_reports.confirm(Confirmation({PROCESS}, pid=9, position=1), {HOUR})")
    store.fleet.forget_worker(WORKER)
    assert old("store.worker_reports.processes()") == []


@pytest.mark.slow("releases")
def test_its_agents_respond_to_new_requests(store: Store, old: PreviousStore) -> None:
    body = json.encode(CodeQuery("shop")).decode()
    request = Request(id="r", kind=RequestKind.EDITED_CODE, body=body, expires_at=after(60))
    store.requests.add(request, after(0))
    store.requests.renew("r", after(HOUR))
    (found,) = old("store.requests.open(FOR_AGENTS, after(90))")
    assert json.decode(found["body"]) == {"code_of": "shop", "with_copies": False}
    old("store.requests.respond('r', ['1', '2', '1'])")
    assert store.requests.take("r") == ["1", "2", "1"]


@pytest.mark.slow("releases")
def test_new_agents_respond_to_its_requests(store: Store, old: PreviousStore) -> None:
    old("store.requests.add(request('r', 'logs', '{}'), after(0))")
    old(f"store.requests.renew('r', after({HOUR}))")
    (request,) = store.requests.open(FOR_AGENTS, after(90))
    assert request.kind == RequestKind.LOGS
    store.requests.respond("r", ["1", "2"])
    assert old("store.requests.take('r')") == ["1", "2"]
    assert store.dump()["daemon_response"] == []
    old("store.requests.end('r', RequestKind.LOGS)")
    assert not store.requests.respond("r", ["3"])


@pytest.mark.slow("releases")
def test_either_scheduler_carries_out_a_request_once(
    team: Team, interpreter: subprocess.Popen[str]
) -> None:
    person = PreviousStore(interpreter, team.url("mixed_operator"))
    scheduler = PreviousStore(interpreter, team.url("mixed_scheduler"))
    with team.store("mixed_operator") as new_person, team.store("mixed_scheduler") as new_scheduler:
        person(f"store.requests.add(request('first', 'queue', '{PEEK}'), after(0))")
        (request,) = new_scheduler.requests.accept(after(0))
        assert request.requester == "mixed_operator"
        assert scheduler("store.requests.accept(after(0))") == []
        new_scheduler.requests.respond(request.id, ['{"count":1}'])
        assert person("store.requests.take('first')") == ['{"count":1}']
        person("store.requests.end('first', RequestKind.QUEUE)")

        request = Request(id="r", kind=RequestKind.QUEUE, body=PEEK, expires_at=after(60))
        new_person.requests.add(request, after(0))
        (old_row,) = scheduler("store.requests.accept(after(0))")
        assert new_scheduler.requests.accept(after(0)) == []
        assert [found.id for found in new_scheduler.requests.list_unanswered(after(0))] == ["r"]
        scheduler(f"store.requests.respond('{old_row['id']}', ['{{\"count\":2}}'])")
        assert new_person.requests.take("r") == ['{"count":2}']


@pytest.mark.slow("releases")
def test_accounts_of_its_agents_keep_their_hosts_and_rights(
    shared_postgres: PostgresServer, interpreter: subprocess.Popen[str]
) -> None:
    url = shared_postgres.database()
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    account = "Account(name='mixed_agent', role=Role.AGENT, created_by='', created_at=after(0))"
    old(f"store.accounts.add({account}, 'secret')")
    agent_url = f"postgresql://mixed_agent@{url.partition('@')[2]}"
    with closing(open_store(agent_url)) as agent, closing(open_store(url)) as owner:
        worker = PreviousStore(interpreter, agent_url)
        worker(f"store.fleet.beat(beat('h1', '{PREVIOUS.version}'))")
        owner.migrate()
        stores.beat(agent, "h2")
        expected = [["mixed_agent", "h1"], ["mixed_agent", "h2"]]
        assert sorted(map(list, owner.accounts.hosts())) == expected
        assert sorted(old("store.accounts.hosts()")) == expected
        assert worker("store.traffic.owners.lease('old', ['a'], 60)")
        assert agent.traffic.owners.lease("new", [A, B], HOUR) == {B}
        owner.drop()


@pytest.mark.slow("releases")
def test_its_callers_keep_their_rights_after_the_migration(
    shared_postgres: PostgresServer, interpreter: subprocess.Popen[str]
) -> None:
    url = shared_postgres.database()
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    rights = "role=Role.CALLER, networks=('shop',), sockets=('shop/parse.rows',)"
    account = f"Account(name='mixed_caller', {rights}, created_by='', created_at=after(0))"
    old(f"store.accounts.add({account}, 'secret')")
    caller_url = f"postgresql://mixed_caller@{url.partition('@')[2]}"
    with closing(open_store(caller_url)) as caller, closing(open_store(url)) as owner:
        with pytest.raises(SchemaMismatch, match="upgrade the cluster first"):
            caller.check_compatible()

        owner.migrate()
        caller.check_compatible()
        assert caller.flows.sockets("shop") == []
        assert caller.traffic.keys.present("shop", [A]) == {A: A}
        assert not caller.renaming.history().changes
        old_caller = PreviousStore(interpreter, caller_url)
        assert old_caller("store.check_compatible(), store.flows.sockets('shop')") == [None, []]
        owner.drop()


def apply_every_stored_form(store: Store) -> None:
    """Apply a network with a project, a policy and a webhook, which 0.9.0 stores in other forms."""
    snapshot, blobs = snapshots.pack({"src/tasks.py": ("file", b"")})
    stores.apply(store, NetworkSpec(name="shop"))
    store.project_files.add("shop", blobs)

    hook = SocketSpec(name="take", task="take", webhook=Webhook())
    source = Source(kind=SourceKind.PROJECT, project="/shop", snapshot=snapshot, path="src")
    scale = Scale(max=3, policy="cpu")
    processor = ProcessorSpec(name="tasks", source=source, scale=scale, sockets=(hook,))
    stores.apply(store, NetworkSpec(name="shop", processors=(processor,)))


@pytest.mark.slow("releases")
def test_operators_of_either_release_scale_what_the_other_has_stored(
    team: Team, interpreter: subprocess.Popen[str]
) -> None:
    old = PreviousStore(interpreter, team.url("mixed_operator"))
    apply_every_stored_form(team.owner)
    present = team.owner.flows.processor("tasks", "shop").spec

    def stored() -> str:
        return team.owner.dump()["processor"][0]["spec"]

    assert "policy_scale" not in stored()
    assert PROJECT_PATH not in stored()
    known = json.encode(present).decode().replace(',"is_default":false', "")
    known = known.replace('"container":', '"run_as":"","container":')  # only 0.9.0 has this key
    assert old("text(store.flows.processor('tasks', 'shop').spec)") == known

    scaled = "msgspec.structs.replace(p.spec, concurrency=2)"
    old(
        f"[store.flows.replace_spec(p, {scaled}) for p in [store.flows.processor('tasks', 'shop')]]"
    )
    assert "policy_scale" in stored()
    assert PROJECT_PATH in stored()

    as_root = """UPDATE processor SET spec = replace(spec, '"run_as":""', '"run_as":"root"')"""
    with pytest.raises(InsufficientPrivilege, match="only its concurrency"):
        team.sql("mixed_operator", as_root)

    with team.store("mixed_operator") as operator:
        processor = operator.flows.processor("tasks", "shop")
        assert processor.spec == structs.replace(present, concurrency=2)
        operator.flows.replace_spec(processor, present)
    assert team.owner.flows.processor("tasks", "shop").spec == present


@pytest.mark.slow("releases")
def test_either_release_replaces_the_address_of_a_webhook(store: Store, old: PreviousStore) -> None:
    apply_every_stored_form(store)
    socket = store.flows.socket("tasks.take", "shop")

    address = store.flows.replace_address("shop", "tasks.take")
    assert "replaced_webhook" not in store.dump()["socket"][0]["spec"]
    served = old(f"text(store.flows.socket_with_address('{address}').spec)")
    assert json.decode(served, type=SocketSpec) == socket.spec

    address = old("store.flows.replace_address('shop', 'tasks.take')")
    assert "replaced_webhook" in store.dump()["socket"][0]["spec"]
    assert store.flows.socket_with_address(address).spec == socket.spec


@pytest.mark.slow("releases")
def test_its_workers_are_known_by_their_release(store: Store, old: PreviousStore) -> None:
    process = f"Confirmation({PROCESS}, pid=7, position=3, release='{PREVIOUS.version}')"
    old(f"store.worker_reports.confirm({process}, {HOUR})")
    assert set(store.worker_reports.releases().values()) == {PREVIOUS.version}
    present = Confirmation(
        worker=WORKER, pid=8, network="shop", deployment="parse@h1", position=3, release=__version__
    )
    store.worker_reports.confirm(present, HOUR)
    assert set(store.worker_reports.releases().values()) == {__version__}


def test_senders_accept_a_later_schema_unless_it_excludes_them(store: Store) -> None:
    database, later = store.scheduling.database, store.schema()[1] + 1

    def run(statement: str) -> None:
        database.run(lambda: database.execute(statement), Mode.WRITE)

    run(f"INSERT INTO schema_version VALUES ({later}, 'later.sql', 0)")
    try:
        store.check_compatible()
        run(f"UPDATE schema_version SET name = 'x_needs_{later:04}.sql' WHERE version = {later}")
        with pytest.raises(SchemaMismatch):
            store.check_compatible()
    finally:
        run(f"DELETE FROM schema_version WHERE version = {later}")
