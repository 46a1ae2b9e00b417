"""What the previous release has written opens whole, and both releases see what the other one writes."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec import json

from flowctl.model.calls.commits import Claim
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.reports import Confirmation
from flowctl.model.cluster.requests import FOR_AGENTS, CodeQuery, Request, RequestKind
from flowctl.model.ids import CallId
from flowctl.state.store import Store, open_store
from tests import stores
from tests.accounts import Team
from tests.previous_release import SCHEMA, PreviousRelease, PreviousStore
from tests.servers.postgres import PostgresServer

pytestmark = pytest.mark.process

A, B, C = CallId("a"), CallId("b"), CallId("c")
HOUR = 3600
WORKER = "h1.example.shop.parse.worker.1"
PROCESS = f"worker='{WORKER}', network='shop', deployment='parse@h1'"
PEEK = '{"act": "peek", "network": "shop", "queues": ["shop.parse.rows"]}'


@pytest.fixture(scope="module")
def interpreter(tmp_path_factory: pytest.TempPathFactory) -> Iterator[subprocess.Popen[str]]:
    with PreviousRelease(tmp_path_factory.mktemp("previous")).interpreter() as process:
        yield process


@pytest.fixture
def old(interpreter: subprocess.Popen[str], state_url: str) -> PreviousStore:
    """The previous release on the database of `store`."""
    return PreviousStore(interpreter, state_url)


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    with closing(Team(shared_postgres)) as made:
        made.add("mixed_viewer", Role.VIEWER, networks=("shop",))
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
    found = old(f"store.traffic.expired_claims(after({2 * HOUR}), 9)")
    return {claim["call_id"]: claim["worker"] for claim in found}


def old_request(old: PreviousStore, name: str, body: str) -> None:
    request = f"Ask(id='{name}', body=text({body}), asker='here', expires_at=after(60))"
    old(f"store.log_requests.put({request}, after(0))")


def write_every_kind(old: PreviousStore) -> None:
    old(f"store.traffic.lease_calls('w1', ['a', 'b'], {HOUR})")
    old(f"store.traffic.claim([claim('b', 'w1', {HOUR}), claim('c', '', 0)])")
    old(f"store.traffic.confirm(Confirmation({PROCESS}, pid=7, position=3), {HOUR})")
    old(f"store.traffic.report_plugs(Confirmation({PROCESS}, pid=7, position=3), [])")
    old_request(old, "r1", "Filter(grep='\"code_of\":')")
    old_request(old, "r2", "Question(code_of='shop')")
    old_request(old, "r3", "Question(images_unused_for=9)")
    old("store.log_requests.tell('r1', ['1', '2'])")
    old("store.held_requests.ask_workers()")
    queue = old(f"store.queue_requests.put('{PEEK}', after(60))")
    old(f"store.log_requests.tell('{queue}', ['{{}}', '{{\"count\":1}}'])")  # accepted, answered


def check_every_kind(store: Store) -> None:
    assert claims(store) == {B: "w1", C: ""}
    assert store.traffic.owners.lease("w2", [A, B], HOUR) == set()
    assert store.worker_reports.processes() == {f"{WORKER}:7"}
    (report,) = store.dump()["worker_report"]
    assert (report["network"], report["deployment"]) == ("shop", "parse@h1")
    assert (report["last_cancellation"], report["plugs_checksum"]) == (3, 0)
    found = {request.kind: request.id for request in store.requests.open(RequestKind, after(0))}
    assert [found.pop(kind) for kind in FOR_AGENTS] == ["r1", "r2", "r3"]
    assert found.keys() == {RequestKind.HELD_MESSAGES, RequestKind.QUEUE}
    assert store.requests.take("r1") == ["1", "2"]
    assert store.requests.is_accepted(found[RequestKind.QUEUE])
    assert store.requests.take(found[RequestKind.QUEUE]) == ['{"count":1}']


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
        assert store.schema()[0] == SCHEMA
        store.migrate()
        lines: list[bytes] = []
        store.dumps.dump(lines.append)
        check_every_kind(store)
        for content in (dump.read_bytes(), b"".join(lines)):
            store.dumps.restore(iter(content.decode().splitlines()), "dump", replace=True)
            check_every_kind(store)
            assert old("store.traffic.lease_calls('w2', ['a', 'b'], 9)") == []
            assert old_claims(old) == {B: "w1", C: ""}


def test_its_rows_are_found_after_the_migration_too(store: Store, old: PreviousStore) -> None:
    write_every_kind(old)
    check_every_kind(store)


def test_a_call_has_one_owner(store: Store, old: PreviousStore) -> None:
    owners = store.traffic.owners
    assert owners.lease("new", [A], HOUR) == {A}
    assert old(f"store.traffic.lease_calls('old', ['a', 'b'], {HOUR})") == [B]
    assert owners.lease("new", [B], HOUR) == set()
    owners.release("new", [A])
    old("store.traffic.release_calls('old')")
    assert old("store.traffic.lease_calls('old', ['a'], -1)") == [A]
    assert owners.lease("new", [A, B], -1) == {A, B}
    assert old("store.traffic.renew_calls('old', 9)") == 0
    assert owners.renew("new", HOUR) == 2
    assert old("store.traffic.lease_calls('old', ['a', 'b'], 9)") == []


def test_a_call_has_one_owner_if_both_lease_it_at_once(store: Store, old: PreviousStore) -> None:
    ids = [CallId(f"c{number}") for number in range(300)]
    with ThreadPoolExecutor(1) as thread:
        theirs = thread.submit(old, f"store.traffic.lease_calls('old', {ids}, {HOUR})")
        mine = [
            store.traffic.owners.lease("new", [call_id], HOUR) for call_id in reversed(ids[::10])
        ]
    won = [*theirs.result(), *(call_id for some in mine for call_id in some)]
    assert sorted(won) == sorted(ids)


def test_either_scheduler_returns_the_claims_of_either_worker(
    store: Store, old: PreviousStore
) -> None:
    owners = store.traffic.owners
    owners.claim([claim(A, "new", HOUR), claim(C, "new", HOUR)])
    old(f"store.traffic.lease_calls('old', ['b'], {HOUR})")
    old(f"store.traffic.claim([claim('b', 'old', {HOUR})])")
    assert claims(store) == old_claims(old) == {A: "new", B: "old", C: "new"}
    store.traffic.recorder.commit([stores.finished_commit(C)])
    owners.release_all("new")
    assert old_claims(old) == {A: "", B: "old"}
    assert len(old("store.traffic.reissue(store.traffic.expired_claims(after(9), 9))")) == 1
    old("store.traffic.orphan_claims('old', after(0)), store.traffic.release_calls('old')")
    assert claims(store) == {B: ""}
    assert len(store.traffic.outbox.reissue(owners.expired_claims(after(9), 9))) == 1
    assert claims(store) == old_claims(old) == {}
    assert old(f"len(store.traffic.unsent(after({HOUR}), 9))") == 2


def test_either_release_sees_the_reports_of_workers(store: Store, old: PreviousStore) -> None:
    mine = Confirmation(worker=WORKER, pid=8, network="shop", deployment="parse@h1", position=2)
    old(f"store.traffic.confirm(Confirmation({PROCESS}, pid=7, position=1), {HOUR})")
    assert store.worker_reports.unconfirmed_workers(2) == ([WORKER], [])
    store.worker_reports.confirm(mine, HOUR)
    store.worker_reports.report_plugs(mine, [])
    assert old("store.traffic.unconfirmed(2), store.traffic.processes()") == [
        [[], []],
        [f"{WORKER}:8"],
    ]
    assert {row["name"] for row in old("store.dump()['lease']")} == {
        "cancelled/shop/parse@h1", "plugs/shop/parse@h1",
    }  # fmt: skip
    old(f"store.fleet.forget_worker('{WORKER}')")
    assert store.worker_reports.processes() == set()
    old(f"store.traffic.confirm(Confirmation({PROCESS}, pid=9, position=1), {HOUR})")
    store.fleet.forget_worker(WORKER)
    assert old("store.traffic.processes()") == []


def test_its_agents_respond_to_new_requests(store: Store, old: PreviousStore) -> None:
    body = json.encode(CodeQuery("shop")).decode()
    request = Request(id="r", kind=RequestKind.EDITED_CODE, body=body, expires_at=after(60))
    store.requests.add(request, after(0))
    store.requests.renew("r", after(HOUR))
    (old_row,) = old("store.log_requests.live(after(90))")
    # With this time, agents of the first release find no logs.
    assert json.decode(old_row["body"]) == {"code_of": "shop", "since": "9999-12-31T00:00:00Z"}
    old("store.log_requests.tell('r', ['1', '2', '1'])")
    assert store.requests.take("r", 2) == ["1", "2"]
    assert [row["body"] for row in old("store.dump()['told']")] == ["1"]
    store.requests.end("r", request.kind)
    assert old("store.dump()['ask'], store.dump()['told']") == [[], []]


def test_new_agents_respond_to_its_requests(store: Store, old: PreviousStore) -> None:
    old_request(old, "r", "Filter()")
    old(f"store.log_requests.renew('r', after({HOUR}))")
    (request,) = store.requests.open(FOR_AGENTS, after(90))
    assert (request.kind, request.requester) == (RequestKind.LOGS, "here")
    store.requests.respond("r", ["1", "2"])
    assert old("store.log_requests.take('r')") == ["1", "2"]
    assert store.dump()["daemon_response"] == []
    old("store.log_requests.end('r')")
    assert not store.requests.respond("r", ["3"])


def test_its_workers_respond_to_a_backup(store: Store, old: PreviousStore) -> None:
    kind = RequestKind.HELD_MESSAGES
    store.requests.replace(Request(id="r", kind=kind, body="{}", expires_at=after(60)), after(0))
    assert old("store.log_requests.live(after(0))") == []
    report = "HeldReport(agent='h1', process='w:1')"
    assert old(f"store.held_requests.report_held(store.held_requests.open_request(), {report})")
    old("store.log_requests.tell('held/r', [text({'agent': 'first', 'place': 'logs'})])")
    again = Request(id="s", kind=kind, body="{}", expires_at=after(60))
    (late,) = store.requests.replace(again, after(0))
    assert json.decode(late)["process"] == "w:1"
    assert old("store.held_requests.open_request()") == "held/s"


def test_either_scheduler_carries_out_a_request_once(
    team: Team, interpreter: subprocess.Popen[str]
) -> None:
    person = PreviousStore(interpreter, team.url("mixed_operator"))
    scheduler = PreviousStore(interpreter, team.url("mixed_scheduler"))
    with team.store("mixed_operator") as new_person, team.store("mixed_scheduler") as new_scheduler:
        name = person(f"store.queue_requests.put('{PEEK}', after(60))")
        (request,) = new_scheduler.requests.accept(after(0))
        assert request.requester == "mixed_operator"
        assert scheduler("store.queue_requests.accept(after(0))") == []
        new_scheduler.requests.respond(request.id, ['{"count":1}'])
        assert person(f"store.queue_requests.answers('{name}')") == [True, '{"count":1}']

        request = Request(id="r", kind=RequestKind.QUEUE, body=PEEK, expires_at=after(60))
        new_person.requests.add(request, after(0))
        (old_row,) = scheduler("store.queue_requests.accept(after(0))")
        assert new_scheduler.requests.accept(after(0)) == []
        assert [found.id for found in new_scheduler.requests.list_unanswered(after(0))] == ["r"]
        scheduler(f"store.queue_requests.answer('{old_row['id']}', '{{\"count\":2}}')")
        assert new_person.requests.take("r") == ['{"count":2}']


def test_its_tables_give_accounts_no_further_rights(
    team: Team, interpreter: subprocess.Popen[str]
) -> None:
    viewer = PreviousStore(interpreter, team.url("mixed_viewer"))
    with pytest.raises(RuntimeError, match="may not peek"):
        viewer(f"store.queue_requests.put('{PEEK}', after(60))")
    with pytest.raises(RuntimeError, match="limited to other networks"):
        old_request(viewer, "other", "Filter(network='bank')")
    old_request(viewer, "own", "Filter(network='shop')")
    (request,) = team.owner.requests.open(FOR_AGENTS, after(0))
    assert json.decode(request.body)["only_workers"]
    nested = f"""
        CREATE TEMPORARY TABLE mine (x int);
        CREATE FUNCTION pg_temp.write() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO ask VALUES ('queue/nested', '{PEEK}', '', 0); RETURN NULL; END $$;
        CREATE TRIGGER write AFTER INSERT ON mine FOR EACH ROW EXECUTE FUNCTION pg_temp.write();
        INSERT INTO mine VALUES (1)"""
    assert "may not peek" in team.refusals("mixed_viewer", [nested])[nested]


def test_accounts_of_agents_keep_their_hosts(
    shared_postgres: PostgresServer, interpreter: subprocess.Popen[str]
) -> None:
    url = shared_postgres.database()
    old = PreviousStore(interpreter, url)
    old("store.migrate()")
    account = "Account(name='mixed_agent', role=Role.AGENT, created_by='', created_at=after(0))"
    old(f"store.accounts.add({account}, 'secret')")
    agent_url = f"postgresql://mixed_agent@{url.partition('@')[2]}"
    with closing(open_store(agent_url)) as agent, closing(open_store(url)) as owner:
        stores.beat(agent, "h1")
        owner.migrate()
        stores.beat(agent, "h2")
        expected = [["mixed_agent", "h1"], ["mixed_agent", "h2"]]
        assert sorted(map(list, owner.accounts.hosts())) == expected
        assert sorted(old("store.accounts.hosts()")) == expected
        assert PreviousStore(interpreter, agent_url)("store.traffic.lease_calls('old', ['a'], 60)")
        assert agent.traffic.owners.lease("new", [A, B], HOUR) == {B}
        owner.drop()
