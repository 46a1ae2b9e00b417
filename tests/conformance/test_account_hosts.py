"""The account of an agent writes only for the hosts that report with it."""

from collections.abc import Iterator
from datetime import timedelta

import pytest
from msgspec import structs

from flowctl.errors import StateDenied
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Task
from flowctl.model.states import CallStatus
from flowctl.state.backup.saved_folders import FolderKey
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import canvases, stores
from tests.support.accounts import OWNER, Team

HOSTS = ("h1", "h2")
_CALL = """INSERT INTO call SELECT (jsonb_populate_record(call, '{{"seq": 99, "id": "new", "agent": "{host}"}}')).*
    FROM call WHERE id = 'by_{host}'"""
WRITES = (
    _CALL,
    "UPDATE call SET output = 'x' WHERE id = 'by_{host}'",
    "UPDATE call SET status = 'finished' WHERE id = 'running_{host}'",
    "UPDATE call SET agent = '{host}' WHERE id = 'running_h1'",
    """INSERT INTO event (at, kind, object, action, note, network, run_id)
        VALUES (0, 'batch', 'p{host}', '', '["w","{host}",[]]', 'shop', '')""",
    "UPDATE agent SET cpus = 99 WHERE name = '{host}'",
    "UPDATE node SET hostname = 'x' WHERE name = '{host}.node'",
    "UPDATE deployment SET status = 'running' WHERE agent = '{host}'",
    "UPDATE worker SET busy = 1 WHERE agent = '{host}'",
    "DELETE FROM worker WHERE agent = '{host}'",
    "INSERT INTO task VALUES ('shop', 'p{host}', 'new', 'm', '[]', '', '')",
    "DELETE FROM task WHERE processor = 'p{host}'",
    """INSERT INTO daemon_response (request_id, body) VALUES ('asked', '{{"agent": "{host}"}}')""",
)
"""What an agent writes, by host."""
ALWAYS_REFUSED = (
    "UPDATE account_host SET host = '*'",
    "DELETE FROM account_host",
    "INSERT INTO account_host VALUES ('hosts_h1', 'h2')",
    "UPDATE node SET name = 'h1.node' WHERE name = 'h2.node'",
)


@pytest.fixture(scope="module")
def accounts(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    yield made
    made.close()


@pytest.fixture
def team(accounts: Team) -> Team:
    """Two hosts with an account each, which have run calls."""
    owner = accounts.owner
    accounts.sql(
        OWNER, "DELETE FROM call; DELETE FROM network; DELETE FROM node; DELETE FROM daemon_request"
    )
    stores.apply(
        owner,
        stores.shop(processors=tuple(stores.processor(f"p{h}", "rows") for h in HOSTS), plugs=()),
    )
    now = stores.NOON + timedelta(days=1)
    owner.requests.add(Request(id="asked", kind=RequestKind.LOGS, body="{}", expires_at=now), now)
    for host in HOSTS:
        accounts.add(f"hosts_{host}", Role.AGENT)
        for statement in (
            f"""INSERT INTO deployment VALUES
                ('shop', 'd{host}', 'd{host}', 'r', 0, 0, 'p{host}', '{host}', 1, 'running', 'starting', '', FALSE)""",
            f"""INSERT INTO worker (network, name, id, receipt, created_at, updated_at, deployment, agent, processor,
                pid, executors, busy, restarts, cpu_percent, memory, commit, reason, heartbeat_at, status)
                VALUES ('shop', 'w{host}', 'w{host}', 'r', 0, 0, 'd{host}', '{host}', 'p{host}', 7, 1, 0, 0, 0, 1, '', '', 0, 'running')""",
        ):
            accounts.sql(OWNER, statement)
        with accounts.store(f"hosts_{host}") as store:
            stores.beat(store, host)
            work(store, host)
    return accounts


def work(store: Store, host: str) -> None:
    """Record functions and calls as workers of a host do."""
    store.flows.save_tasks(
        "shop", f"p{host}", [Task(processor=f"p{host}", name="rows", module="m", source="")]
    )
    running = {"status": CallStatus.RUNNING, "finished_at": None}
    store.traffic.recorder.begin([stores.call(f"running_{host}", agent=host, **running)])
    failed = stores.finished_commit(
        f"failed_{host}", agent=host, status=CallStatus.FAILED, result=None
    )
    store.traffic.recorder.commit([stores.finished_commit(f"by_{host}", agent=host), failed])


def test_an_account_writes_only_for_its_host(team: Team) -> None:
    own, other = ([statement.format(host=host) for statement in WRITES] for host in HOSTS)
    refused = team.refusals("hosts_h1", [*own, *other, *ALWAYS_REFUSED])
    assert set(refused) == {*other, *ALWAYS_REFUSED}, refused


def test_hosts_continue_the_calls_of_others(team: Team) -> None:
    waiting = {"status": CallStatus.WAITING, "finished_at": None}
    completed = {}
    for host, argument in zip(HOSTS, "ab", strict=True):
        slot = Slot(socket="shop.ph2.rows", key="", argument=argument, message=stores.message(host))
        call = stores.call(host, agent=host, socket="ph2.rows", **waiting)
        arrival = Arrival(slot=slot, call=call, mode="zip", needs=("a", "b"))
        with team.store(f"hosts_{host}") as store:
            completed |= store.traffic.joins.arrive([arrival])
    assert [slot.argument for slot in completed[CallId("h2")] or ()] == ["a", "b"]
    with team.store("hosts_h1") as store:
        assert store.traffic.retries.reopen(["failed_h2"]) == 1
        again = [stores.finished_commit(id_, agent="h1") for id_ in ("failed_h2", "running_h2")]
        assert store.traffic.recorder.commit(again).won == {"failed_h2", "running_h2"}


@pytest.mark.parametrize("role", [Role.OPERATOR, Role.AGENT])
def test_retry_of_a_step_closes_the_report_of_another_host(team: Team, role: Role) -> None:
    recorder, root = team.owner.traffic.recorder, f"root_{role}"
    launch = canvases.launch_commit(
        canvases.pipeline(canvases.step("a.mark")), 5, root, exit="shop.c.complete"
    )
    (step,) = recorder.commit([launch]).next_steps[root]
    recorder.commit([canvases.failure_commit(step)])
    failed = {"status": CallStatus.FAILED, "result": None, "agent": "h2"}
    recorder.commit([stores.finished_commit("report", socket="c.complete", parent=root, **failed)])
    name = "hosts_h1" if role is Role.AGENT else "hosts_person"
    if role is not Role.AGENT:
        team.add(name, role)
    with team.store(name) as store:
        store.traffic.retries.reopen([step.message.id])
    assert team.owner.traffic.calls.get("report").status is CallStatus.SUPERSEDED
    hiding = (
        "UPDATE call SET status = 'superseded', failure = NULL, error = '' WHERE id = 'failed_h2'"
    )
    assert team.refusals(name, [hiding])


def test_an_operator_continues_a_composition_that_a_task_returned(team: Team) -> None:
    traffic = team.owner.traffic
    program = canvases.pipeline(canvases.pipeline(canvases.step("a.mark")))
    commit = canvases.launch_commit(program, 5, "task", exit="shop.a.task")
    assert commit.launch is not None
    canvas = structs.replace(commit.launch.canvas, is_returned=True, is_composition=True)
    commit.launch = structs.replace(commit.launch, canvas=canvas)
    (step,) = traffic.recorder.commit([commit]).next_steps["task"]
    traffic.recorder.commit([canvases.failure_commit(step)])
    assert traffic.calls.get("task").failed_step == step.message.id
    failed = {"status": CallStatus.FAILED, "result": None, "plug": RESULT_PLUG}
    traffic.recorder.commit([stores.finished_commit("relay", parent="task", **failed)])
    team.add("hosts_operator", Role.OPERATOR)
    with team.store("hosts_operator") as store:
        store.traffic.retries.reopen([step.message.id])
    assert traffic.calls.find(["relay"])[0].status is CallStatus.SUPERSEDED
    assert traffic.calls.get(step.message.parent).status is CallStatus.WAITING
    assert traffic.calls.get("task").status is CallStatus.WAITING


def test_developers_read_no_saved_folder_and_each_host_writes_only_its_own(team: Team) -> None:
    of_h1, of_h2 = FolderKey("shop", "h1"), FolderKey("shop", "h2")
    team.add("hosts_developer", Role.DEVELOPER)
    with team.store("hosts_h1") as h1, team.store("hosts_h2") as h2:
        h1.saved_folders.add(of_h1, "stamp", 0, b"ledger", is_last=True)
        assert team.refusals("hosts_developer", ["SELECT content FROM saved_folder"])
        assert team.refusals("hosts_h2", ["DELETE FROM saved_folder"])

        h2.saved_folders.take_over(of_h2, of_h1)

        assert h2.saved_folders.piece(of_h2, "stamp", 0) == b"ledger"
        assert team.refusals("hosts_h2", ["UPDATE saved_folder SET agent = 'h1'"])


def test_a_host_can_get_a_new_account(team: Team) -> None:
    """Its workers outlive the agent, and use the old account until they are replaced."""
    team.add("hosts_new", Role.AGENT)
    with team.store("hosts_new") as new, team.store("hosts_h1") as old:
        stores.beat(new, "h1")
        for store, id_ in ((new, "new"), (old, "old")):
            assert store.traffic.recorder.commit([stores.finished_commit(id_, agent="h1")]).won == {
                id_
            }
        with pytest.raises(StateDenied, match="hosts_new belongs to another host than h2") as error:
            stores.beat(new, "h2")
    assert "flowctl user passwd hosts_new" in str(error.value.remedy)
    team.owner.accounts.set_password("hosts_new", "secret")
    with team.store("hosts_new") as new:
        stores.beat(new, "h2")


def test_hosts_without_accounts_can_share_one(team: Team) -> None:
    with team.store("hosts_h1") as store:
        assert store.traffic.recorder.commit([stores.finished_commit("early", agent="h3")]).won == {
            "early"
        }
        for host in ("h3", "h4"):
            stores.beat(store, host)
    with team.store("hosts_h2") as store, pytest.raises(StateDenied):
        stores.beat(store, "h3")


def test_removed_hosts_are_forgotten(team: Team) -> None:
    """Hosts in a cloud get new names, and share an account."""
    with team.store("hosts_h1") as store:
        for host in ("cloud1", "cloud2"):
            stores.beat(store, host)
        team.sql(OWNER, "DELETE FROM agent WHERE name = 'cloud1'")
        stores.beat(store, "cloud3")
    hosts = team.sql(OWNER, "SELECT host FROM account_host WHERE account = 'hosts_h1' ORDER BY 1")
    assert hosts == [("cloud2",), ("cloud3",), ("h1",)]


def test_older_accounts_write_for_all_hosts_until_they_get_a_new_password(team: Team) -> None:
    team.sql(OWNER, "DELETE FROM account_host")
    team.sql(OWNER, "DROP FUNCTION flowctl_hosts CASCADE; COMMENT ON FUNCTION flowctl_may IS 'old'")
    team.owner.migrate()
    with team.store("hosts_h1") as store:
        stores.beat(store, "h1")
        assert store.traffic.recorder.commit([stores.finished_commit("older", agent="h2")]).won == {
            "older"
        }
    team.owner.accounts.set_password("hosts_h1", "secret")
    with team.store("hosts_h2") as store:
        stores.beat(store, "h2")
    with team.store("hosts_h1") as store:
        stores.beat(store, "h1")
        with pytest.raises(StateDenied):
            store.traffic.recorder.commit([stores.finished_commit("later", agent="h2")])


def test_a_late_outcome_leaves_the_outcome_of_another_host(team: Team) -> None:
    """After a failover, a batch can contain a call that another host has finished meanwhile."""
    ids = ("a_new", "by_h2", "z_new")
    batch = [stores.finished_commit(id_, agent="h1", worker="late") for id_ in ids]
    with team.store("hosts_h1") as store:
        assert store.traffic.recorder.commit(batch).won == {"a_new", "z_new"}
    assert team.sql(OWNER, "SELECT agent FROM call WHERE id = 'by_h2'") == [("h2",)]


def test_a_host_cannot_reopen_the_finished_call_of_another(team: Team) -> None:
    own, other = (f"UPDATE call SET status = 'queued' WHERE id = 'by_{host}'" for host in HOSTS)
    assert team.refusals("hosts_h1", [own, other]) == {other: "no row"}
