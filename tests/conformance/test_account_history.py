"""What people change with SQL is in the history, as what they change with flowctl."""

from collections.abc import Iterator
from pathlib import Path

import psycopg2
import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.limits import Scale
from flowctl.model.states import AgentStatus, Desired
from flowctl.services import change_log
from flowctl.services.cluster import fleet, processors, socket_pauses
from flowctl.services.control import Control, open_control
from flowctl.services.networks import undo
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

PARSE = "WHERE network = 'shop' AND name = 'parse'"
CHANGES = {
    f"UPDATE processor SET restarts = restarts + 1 {PARSE}": "processor/parse",
    f"UPDATE processor SET requested_status = 'stopped' {PARSE}": "processor/parse",
    f"UPDATE processor SET closed = TRUE {PARSE}": "processor/parse",
    f"UPDATE processor SET spec = jsonb_set(spec::jsonb, '{{cpus}}', '7')::text {PARSE}": "processor/parse",
    "UPDATE deployment SET requested_status = 'stopped'": "deployment/parse@h1",
    "INSERT INTO counter SELECT 'paused/' || id, 1 FROM socket WHERE name = 'parse.rows'": "socket/parse.rows",
    "UPDATE worker SET doomed = 7": "worker/w1",
    "UPDATE agent SET requested_status = 'paused'": "agent/h1",
    "DELETE FROM node": "agent/h1",
    "INSERT INTO object_lock VALUES ('shop', 'processor', 'store', '', 'ana', 0)": "processor/store",
}
"""Statements of an operator, with the object that the history names."""
DEVELOPMENT = {
    """UPDATE network SET comments = '[{"path": "end", "text": "x"}]'""": "network/shop",
    "UPDATE task SET code = 'x'": "task/rows",
    """UPDATE plug SET spec = jsonb_set(spec::jsonb, '{argument}', '"x"')::text""": "plug/parse.rows-store.save",
    "DELETE FROM socket WHERE name = 'parse.tick'": "socket/parse.tick",
    "UPDATE network SET description = 'x'": "network/shop",
}


@pytest.fixture(scope="module")
def accounts(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    for role in (Role.OPERATOR, Role.DEVELOPER, Role.SCHEDULER):
        made.add(f"history_{role}", role)
    yield made
    made.close()


@pytest.fixture
def team(accounts: Team) -> Team:
    """A network with a deployment and a worker, and an empty history."""
    owner = accounts.owner
    accounts.sql(OWNER, "DELETE FROM journal; DELETE FROM network; DELETE FROM node")
    stores.apply(owner, stores.shop())
    stores.beat(owner, "h1", status=AgentStatus.STOPPED)
    for statement in (
        "INSERT INTO task VALUES ('shop', 'parse', 'rows', 'm', '[]', '', '')",
        "INSERT INTO deployment VALUES ('shop', 'parse@h1', 'd', 'r', 0, 0, 'parse', 'h1', 1, 'running', 'running', '', FALSE)",
        """INSERT INTO worker (network, name, id, receipt, created_at, updated_at, deployment, agent, processor,
            pid, executors, busy, restarts, cpu_percent, memory, commit, reason, heartbeat_at, status)
            VALUES ('shop', 'w1', 'w', 'r', 0, 0, 'parse@h1', 'h1', 'parse', 7, 1, 0, 0, 0, 1, '', '', 0, 'running')""",
    ):
        accounts.sql(OWNER, statement)
    return accounts


@pytest.fixture
def operator(team: Team, tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url("history_operator")})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        yield control.for_user("cli", "flowctl test")


def journal_entries(team: Team) -> list[Entry]:
    return team.owner.journal.entries()


@pytest.mark.parametrize("statement", CHANGES)
def test_a_change_by_an_operator_is_recorded(team: Team, statement: str) -> None:
    team.sql("history_operator", statement)
    (entry,) = journal_entries(team)
    assert (entry.who, entry.interface, entry.objects) == (
        "history_operator",
        "sql",
        (CHANGES[statement],),
    )


@pytest.mark.parametrize("statement", DEVELOPMENT)
def test_a_change_by_a_developer_is_recorded(team: Team, statement: str) -> None:
    team.sql("history_developer", statement)
    entries = journal_entries(team)
    assert {entry.who for entry in entries} == {"history_developer"}
    assert (DEVELOPMENT[statement],) in {entry.objects for entry in entries}


def test_statements_that_change_nothing_are_not_recorded(team: Team) -> None:
    team.sql("history_developer", "UPDATE processor SET spec = spec, closed = closed")
    team.sql("history_developer", "UPDATE socket SET spec = spec")
    assert not journal_entries(team)


def test_changes_by_daemons_and_the_owner_are_not_recorded(team: Team) -> None:
    scale = "UPDATE processor SET spec = jsonb_set(spec::jsonb, '{cpus}', '7')::text"
    for name in ("history_scheduler", OWNER):
        team.sql(name, scale)
    assert not journal_entries(team)


def test_an_operator_pauses_and_undoes_with_one_entry_each(team: Team, operator: Control) -> None:
    socket = operator.store.flows.socket("parse.rows", "shop")
    assert socket_pauses.request(operator, socket, Desired.PAUSED).paused
    undo.undo(operator)
    assert [entry.action for entry in journal_entries(team)] == ["undo", "pause"]
    assert not operator.store.flows.socket("parse.rows", "shop").paused


def test_an_operator_adds_and_deletes_no_other_counters(team: Team) -> None:
    for name in ("other", "sends/a/b", "paused/unknown"):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="row-level security"):
            team.sql("history_operator", f"INSERT INTO counter VALUES ('{name}', 1)")
    revision = team.owner.revision()
    team.sql("history_operator", "DELETE FROM counter WHERE name = 'revision'")
    assert team.owner.revision() == revision


def test_sql_changes_can_be_undone(team: Team, operator: Control) -> None:
    before = processors.find(operator, "shop/parse")
    team.sql(
        "history_operator",
        """UPDATE processor SET requested_status = 'paused' WHERE name = 'parse';
        UPDATE processor SET spec = jsonb_set(spec::jsonb, '{cpus}', '6')::text WHERE name = 'parse';
        UPDATE processor SET spec = jsonb_set(spec::jsonb, '{cpus}', '7')::text WHERE name = 'parse'""",
    )
    (entry,) = journal_entries(team)
    assert entry.version == 1
    undo.undo(operator)
    after = processors.find(operator, "shop/parse")
    assert (after.spec, after.requested_status) == (before.spec, before.requested_status)


def test_flowctl_records_its_own_changes(team: Team, operator: Control) -> None:
    processors.scale(operator, "shop/parse", "5")
    undo.undo(operator)
    undo.redo(operator)
    processors.request(operator, "shop/parse", Desired.STOPPED)
    processors.request(operator, "shop/parse", Desired.RUNNING)
    processors.restart(operator, "shop/parse")
    fleet.request_agent(operator, "h1", Desired.PAUSED)
    fleet.remove_agent(operator, "h1", force=True)
    assert [entry.action for entry in reversed(journal_entries(team))] == [
        "scale", "undo", "redo", "stop", "start", "restart", "drain", "remove",
    ]  # fmt: skip


@pytest.mark.parametrize("policy", ["backlog", "cpu"])
def test_an_operator_scales_within_the_bounds_of_a_policy(
    team: Team, operator: Control, policy: str
) -> None:
    found, scale = processors.find(operator, "shop/parse"), Scale(max=9, policy=policy)
    spec = structs.replace(found.spec, scale=scale)
    team.owner.flows.rewrite("shop", "parse", spec, receipt=found.receipt)
    if policy == "backlog":  # as releases without policies stored it
        older = "spec::jsonb #- '{scale,policy}' #- '{scale,target}' #- '{scale,options}'"
        team.sql(OWNER, f"UPDATE processor SET spec = ({older})::text {PARSE}")
    scaled = processors.scale(operator, "shop/parse", "5").spec
    assert (scaled.concurrency, scaled.scale) == (5, scale)


def test_unrelated_history_entry_does_not_hide_a_change(team: Team, operator: Control) -> None:
    """A client that records another change than the one that it makes."""

    def restart_and_stop() -> None:
        operator.store.flows.request("shop", "store", Desired.STOPPED)
        change_log.note(operator, "restart", "", ("processor/parse",), "", network="shop")
        change_log.note(operator, "restart", "", ("processor/store",), "", network="shop")

    operator.store.journal.run_locked(restart_and_stop)
    newest = journal_entries(team)[0]
    assert (newest.interface, newest.objects) == ("sql", ("processor/store",))
    assert [(part.kind, part.after) for part in newest.differences] == [("requested", "stopped")]
