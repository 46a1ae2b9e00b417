"""Accounts limited to networks, without payloads, and databases before, with and after accounts."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Conflict, Denied, InvalidInput, NotFound, Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.access import Account, Right, Role
from flowctl.model.cluster.journal import Entry
from flowctl.services import change_log
from flowctl.services.calls import queued
from flowctl.services.cluster import processors
from flowctl.services.control import current_user, open_control
from flowctl.services.records import call_pages
from flowctl.state.accounts import account_rules
from flowctl.state.db import catalogue
from flowctl.state.db.all_tables import ALL
from flowctl.state.db.tables import table_name
from flowctl.state.store import open_store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.cluster import until

TABLES = sorted({*map(table_name, ALL), "schema_version"})
SHARED = {"schema_version", "counter", "secret_key", "node", "agent", "scheduler", "library", "retention", "rulebook", "value_store"}  # fmt: skip
"""Tables that belong to no network; every account with the right to read sees all of them."""
VALUES = {
    "canvas.canvas": '{{"network": "{0}"}}',
    "daemon_request.body": '{{"network": "{0}"}}',
    "deleted_network.name": "{0}",
    "dropped.id": "{0}:call/x",
    "sample.kind": "queue",
    "schedule.catchup": "once",
    "schedule.overlap": "allow",
    "processor.spec": '{{"description": "{0}"}}',
    "socket.spec": '{{"task": "{0}"}}',
    "plug.spec": '{{"source": "{0}"}}',
    "object_lock.locked_by": "shop_ana",
}


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    yield made
    made.close()


@pytest.fixture(scope="module")
def two(shared_postgres: PostgresServer) -> Iterator[Team]:
    """A row of each table for the networks `shop` and `bank`, each with an account."""
    team = Team(shared_postgres)
    team.add("shop_ana", Role.DEVELOPER, networks=("shop",))
    team.add("bank_bo", Role.DEVELOPER, networks=("bank",))
    tables: dict[str, dict[str, str]] = {}
    for table, column, kind in team.sql(OWNER, _COLUMNS):
        tables.setdefault(table, {})[column] = kind
    assert set(tables) == set(TABLES)
    filled = set(TABLES) - {"schema_version", "counter", "account"}
    inserts = [_row(table, tables[table], name) for table in filled for name in ("shop", "bank")]
    # Without the checks of foreign keys, only a superuser can do this.
    team.superuser("; ".join(["SET session_replication_role = replica", *inserts]))
    yield team
    team.close()


_COLUMNS = """
SELECT relname, attname, format_type(atttypid, NULL) FROM pg_attribute JOIN pg_class ON attrelid = pg_class.oid
WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attnum > 0 AND NOT attisdropped
    AND attidentity = '' AND attname <> 'written_by'
"""


def _row(table: str, columns: dict[str, str], network: str) -> str:
    """Return the statement that inserts a row whose texts all contain the name of the network."""
    values = {}
    for column, kind in columns.items():
        is_name = column == "network" or (table, column) == ("network", "name")
        text = network if is_name else f"{network}.x"
        other = {"boolean": "false", "bytea": network}.get(kind, "0")
        values[column] = text if kind == "text" else other
        if f"{table}.{column}" in VALUES:
            values[column] = VALUES[f"{table}.{column}"].format(network)
    names = ", ".join(f'"{column}"' for column in values)
    marks = ", ".join(f"'{value}'" for value in values.values())
    return f"INSERT INTO {table} ({names}) VALUES ({marks})"


def test_every_table_has_a_rule() -> None:
    assert sorted(account_rules.RULES) == sorted(TABLES)


def test_two_teams_do_not_see_each_other(two: Team) -> None:
    for table in TABLES:
        query = f"SELECT t::text FROM {table} AS t"
        assert len(two.sql(OWNER, query)) >= 2 or table == "counter", table
        if table in ("token", "saved_folder"):
            with pytest.raises(psycopg2.errors.InsufficientPrivilege):
                two.sql("shop_ana", query)
            continue
        rows = [row for (row,) in two.sql("shop_ana", query)]
        is_hidden = table in ("account_host", "alert_channel", "backup", "host", "lease")
        assert bool(rows) is not is_hidden, table
        assert table in SHARED or not any("bank" in row for row in rows), (table, rows)


def test_a_team_cannot_change_the_network_of_another(two: Team) -> None:
    with closing(psycopg2.connect(two.url("shop_ana"))) as connection:
        for table, rule in account_rules.RULES.items():
            verbs = " ".join(rule.writes.get(right, "") for right in ("send", "operate", "develop"))
            if table not in SHARED and "DELETE" in verbs:
                cursor = connection.cursor()
                cursor.execute(f"DELETE FROM {table} AS t RETURNING t::text")
                assert not any("bank" in row for (row,) in cursor.fetchall()), table
                connection.rollback()
    stamp = "'n', 'i', 'r', 0, 0"
    with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="row-level security"):
        two.sql("shop_ana", f"INSERT INTO plug VALUES ('bank', {stamp}, 's', 't', '{{}}', 'q')")
    with two.store("shop_ana") as store, pytest.raises(Denied, match="limited to other networks"):
        store.traffic.recorder.begin([stores.call("c", network="bank")])


_PLACES = {
    'INSERT INTO canvas VALUES (\'n{0}\', FALSE, \'{{"network": "shop", "exit": "{0}.a.b"}}\')',
    """INSERT INTO canvas VALUES ('m{0}', FALSE, '{{"network": "shop", "exit": "", "program":
        {{"steps": [{{"socket": "a.b"}}, {{"socket": "{0}/a.b"}}]}}}}')""",
    'UPDATE processor SET spec = \'{{"canvas": "a.b | {0}/a.b"}}\'',
    'UPDATE socket SET spec = \'{{"schedule": {{"after": ["a.b", "{0}/daily"]}}}}\'',
    "UPDATE socket SET queue = '{0}.a.b'",
    "UPDATE plug SET queue = '{0}.a.b'",
}


@pytest.mark.parametrize("statement", sorted(_PLACES))
def test_a_team_cannot_make_workers_call_another_network(two: Team, statement: str) -> None:
    assert two.sql("shop_ana", statement.format("shop")) == [(1,)]
    with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="row-level security"):
        two.sql("shop_ana", statement.format("bank"))


def test_a_limited_account_does_not_stop_hosts(two: Team) -> None:
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        two.sql("shop_ana", "UPDATE agent SET requested_status = 'paused'")


def test_a_limited_administrator_cannot_lift_its_limit(team: Team) -> None:
    team.add("small_admin", Role.ADMIN, networks=("shop",))
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        team.sql("small_admin", "UPDATE account SET networks = '[]'")


def test_revoked_rights_win_over_granted_ones(team: Team) -> None:
    both = {"granted": (Right.OPERATE, Right.DEVELOP), "revoked": (Right.DEVELOP,)}
    team.add("eve", Role.VIEWER, **both)
    team.sql("eve", "UPDATE processor SET restarts = restarts")
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        team.sql("eve", "UPDATE plug SET queue = queue")


def test_an_update_applies_at_once(team: Team) -> None:
    ana = team.add("ana", Role.OPERATOR)
    with team.store("ana") as store:
        store.traffic.retries.reopen(["x"])
        team.owner.accounts.update(structs.replace(ana, role=Role.VIEWER))
        assert store.accounts.current() == structs.replace(ana, role=Role.VIEWER)
        with pytest.raises(Denied, match='ana lacks the right "send"') as caught:
            store.traffic.cancels.cancel_run("x")
    assert caught.value.remedy.endswith("flowctl user update ana --grant send")


def test_payloads_can_be_hidden(team: Team, tmp_path: Path) -> None:
    owner = team.owner
    stores.apply(owner, stores.shop())
    owner.traffic.recorder.commit([stores.finished_commit("c1", output="printed")])
    team.add("blind", Role.OPERATOR, hides_payloads=True)
    with team.store("blind") as store:
        assert store.traffic.calls.get("c1").output == ""
        assert store.traffic.calls.page(CallFilter())[1] == 1
        assert len(store.traffic.calls.representatives(CallFilter(), [stores.NOON])) == 1
        for read in (store.traffic.calls.result, store.traffic.calls.input):
            with pytest.raises(Denied, match="may not read the inputs and results"):
                read("c1")
        store.flows.restart("shop", "parse")
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url("blind")})
    with open_control(settings) as control:
        call = queued.find(control, "c1").call
        found = queued.records(control, call)
        assert (found.call.socket, found.given, found.result) == ("parse.rows", None, None)
        assert call_pages.small_results(control, [call]) == {}
    for table, declared in catalogue.TABLES.items():
        for column in declared.payloads.columns:
            with pytest.raises(psycopg2.errors.InsufficientPrivilege):
                team.sql("blind", f"SELECT {column} FROM {table}")


def test_history_names_the_account(team: Team) -> None:
    team.add("ana", Role.OPERATOR)
    now = team.owner._database.clock.now()
    entry = Entry(at=now, who="somebody", interface="cli", command="", batch="b", action="x")
    for name, who in (("ana", "ana"), (OWNER, "somebody")):
        with team.store(name) as store:
            store.journal.add(entry)
            assert store.journal.entries()[0].who == who


def test_changes_are_recorded_for_the_account(team: Team, tmp_path: Path) -> None:
    team.add("ana", Role.OPERATOR)
    stores.apply(team.owner, stores.shop())
    for name, who in (("ana", "ana"), (OWNER, current_user())):
        settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url(name)})
        with open_control(settings) as control:
            acting = control.for_user("cli", "flowctl restart parse")
            processors.restart(acting, "shop/parse")
            assert (control.who, acting.who) == ("", who)
            assert change_log.history(control, limit=1)[0].who == who


# The server and its roles


def direct_url(server: PostgresServer, team: Team, login: str) -> str:
    """Return a URL that bypasses a pooler, which has its own logins and connections."""
    return server.url_of(team.database).replace("flow@", f"{login}@")


def test_a_password_is_required_and_stored_as_a_verifier(
    team: Team, shared_postgres: PostgresServer
) -> None:
    team.add("carl")
    team.add("ana")
    rules = shared_postgres.folder / "data" / "pg_hba.conf"
    rules.write_text(f"host all carl 127.0.0.1/32 scram-sha-256\n{rules.read_text()}")
    team.superuser("SELECT pg_reload_conf()")
    url = direct_url(shared_postgres, team, "carl:{}")
    assert psycopg2.connect(url.format("secret")).closed == 0
    with (
        closing(open_store(direct_url(shared_postgres, team, "carl"))) as store,
        pytest.raises(Denied),
    ):
        store.accounts.current()
    with closing(open_store(url.format("secret"))) as store:
        store.accounts.set_password("carl", "new one")
        with pytest.raises(NotFound):
            store.accounts.set_password("ana", "x")
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        psycopg2.connect(url.format("secret"))
    assert psycopg2.connect(url.format("new%20one")).closed == 0


def test_a_deleted_account_is_gone(team: Team, shared_postgres: PostgresServer) -> None:
    team.add("dora", Role.OPERATOR)
    connection = psycopg2.connect(direct_url(shared_postgres, team, "dora"))
    team.owner.accounts.delete("dora")
    with pytest.raises(psycopg2.OperationalError):
        connection.cursor().execute("SELECT 1")
    assert not team.superuser("SELECT 1 FROM pg_roles WHERE rolname = 'dora'")
    for act in (
        team.owner.accounts.delete,
        lambda name: team.owner.accounts.set_password(name, "x"),
    ):
        with pytest.raises(NotFound):
            act("dora")


@pytest.mark.parametrize(
    ("name", "error"),
    [("ana", Conflict), ("flow", Conflict), ("pg_x", InvalidInput), ("public", InvalidInput), ("a" * 64, InvalidInput)],
)  # fmt: skip
def test_names_that_are_taken_or_reserved(team: Team, name: str, error: type[Exception]) -> None:
    account = team.owner.accounts.find("ana") or team.add("ana")
    with pytest.raises(error):
        team.owner.accounts.add(structs.replace(account, name=name), "x")


def test_any_other_name_is_quoted(team: Team) -> None:
    name = """x"; DROP TABLE call; --' %s É"""
    team.add(name, Role.OPERATOR)
    team.owner.accounts.set_password(name, "'; DROP")
    assert team.owner.accounts.find(name) is not None
    team.owner.accounts.delete(name)


def test_other_roles_are_as_before(team: Team, shared_postgres: PostgresServer) -> None:
    """A role with plain grants, which several people share, is not restricted by accounts."""
    other = Team(shared_postgres)
    try:
        other.superuser("DROP ROLE IF EXISTS shared; CREATE ROLE shared LOGIN")
        other.superuser("GRANT ALL ON ALL TABLES IN SCHEMA public TO shared")
        other.superuser("REVOKE ALL ON account FROM shared")  # as if it was set up before
        for has_accounts in (False, True):
            if has_accounts:
                other.add("zoe", networks=("x",))
            with other.store("shared") as store:
                spec = stores.shop(name=f"n{has_accounts:d}")
                stores.apply(store, spec)
                store.traffic.recorder.commit([stores.finished_commit(f"c{has_accounts}")])
                assert len(store.flows.networks()) == 1 + has_accounts
                assert store.accounts.current() is None
        plan = other.sql(OWNER, "EXPLAIN SELECT * FROM call WHERE network = 'x'")
        assert "flowctl" not in str(plan)
    finally:
        other.close()
        other.superuser("DROP OWNED BY shared; DROP ROLE shared")


def test_a_migration_applies_new_rules_to_accounts(team: Team) -> None:
    team.add("ana", Role.OPERATOR)
    team.sql(OWNER, "REVOKE ALL ON processor FROM ana")  # as if the table was new
    team.sql(OWNER, "COMMENT ON FUNCTION flowctl_may IS 'older rules'")
    assert team.owner.migrate() == []
    team.sql("ana", "UPDATE processor SET restarts = restarts")


@pytest.mark.slow
def test_new_rules_wait_for_a_transaction_without_a_deadlock(team: Team) -> None:
    def waits_without_holding_a_table() -> bool:
        return team.sql(OWNER, exclusive_locks) == [(False,)]

    exclusive_locks = (
        "SELECT granted FROM pg_locks JOIN pg_database ON pg_database.oid = database"
        " WHERE datname = current_database() AND mode = 'AccessExclusiveLock'"
    )
    team.add("ana", Role.OPERATOR)
    team.sql(OWNER, "COMMENT ON FUNCTION flowctl_may IS 'older rules'")
    with ThreadPoolExecutor(1) as pool, closing(psycopg2.connect(team.url(OWNER))) as worker:
        worker.cursor().execute("SELECT FROM deployment")
        migration = pool.submit(team.owner.migrate)
        until(waits_without_holding_a_table, "the migration only waits", timeout=30)
        worker.cursor().execute("SELECT FROM account, call")
        worker.commit()
        assert migration.result() == []
    team.add("ben")


def test_a_loaded_dump_creates_the_accounts(team: Team, shared_postgres: PostgresServer) -> None:
    team.add("ana", Role.OPERATOR)
    lines: list[bytes] = []
    team.owner.dumps.dump(lines.append)
    other = Team(shared_postgres)
    try:
        other.owner.dumps.load(iter(b"".join(lines).decode().splitlines()), "dump")
        assert other.sql(
            "ana", "SELECT has_column_privilege('processor', 'restarts', 'UPDATE')"
        ) == [(True,)]
    finally:
        other.close()
    team.sql("ana", "SELECT 1")  # its role is in use here


def test_the_owner_must_be_able_to_create_roles(shared_postgres: PostgresServer) -> None:
    other = Team(shared_postgres)
    try:
        other.superuser(f"ALTER ROLE {OWNER} NOCREATEROLE")
        with pytest.raises(Refused) as caught:
            other.add("zoe")
        assert caught.value.remedy.endswith(f'ALTER ROLE "{OWNER}" CREATEROLE')
        other.superuser(f"ALTER ROLE {OWNER} CREATEROLE; GRANT CREATE ON SCHEMA public TO PUBLIC")
        with pytest.raises(Refused, match="every role may create objects"):
            other.add("zoe")
    finally:
        other.superuser(f"ALTER ROLE {OWNER} CREATEROLE")
        other.close()


def test_file_database_has_no_accounts(tmp_path: Path) -> None:
    with closing(open_store(f"sqlite:///{tmp_path}/state.db")) as store:
        store.migrate()
        assert (store.accounts.current(), store.accounts.list_accounts()) == (None, [])
        now = store._database.clock.now()
        account = Account(name="ana", role=Role.ADMIN, created_by="", created_at=now)
        with pytest.raises(Refused, match="has no accounts"):
            store.accounts.add(account, "x")


def test_listings_use_indexes(team: Team) -> None:
    """Row-level security must not turn the search for 50 calls into a scan of all."""
    team.add("ana", networks=("net1", "net2"))
    rows = "SELECT n, 'i' || n, 'r' || n, '', 'net' || n % 10, 'p', 'p.s', '', '', 'finished', 1, '', '', n"
    nulls = ", NULL::bigint" * 4
    team.sql(
        OWNER,
        f"INSERT INTO call {rows}{nulls}, NULL, 0, NULL, '', '', 0 FROM generate_series(1000, 20000) AS n",
    )
    team.sql(OWNER, "ANALYZE call")
    for where in ("network = 'net1'", "run_id = 'r2000'", "id = 'i2000'", "TRUE"):
        query = f"EXPLAIN SELECT id FROM call WHERE {where} ORDER BY at DESC, seq DESC LIMIT 50"
        plan = "\n".join(line for (line,) in team.sql("ana", query))
        assert "Index" in plan, plan
        assert "Seq Scan" not in plan, plan
