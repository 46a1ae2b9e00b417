"""Postgres limits callers to their sockets, and accounts for metrics to measurements."""

from collections.abc import Iterator

import pytest
from msgspec import structs

from flowctl.model.calls.messages import UNKNOWN_SENDER, Failure
from flowctl.model.calls.runs import RunStatus
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.stored_values import StoredValue
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.state.accounts.account_rules import RULES
from tests.acceptance.payload_markers import readable_columns
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team
from tests.support.canvases import (
    failure_commit,
    launch_commit,
    parallel,
    pipeline,
    step,
    success_commit,
)


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("till", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
    made.add("grafana", Role.METRICS)
    made.add("renamer", Role.DEVELOPER)
    yield made
    made.close()


def privileges(team: Team, name: str, verb: str) -> set[str]:
    function = "has_table_privilege" if verb == "DELETE" else "has_any_column_privilege"
    query = f"SELECT name FROM unnest(%s) AS name WHERE {function}(%s, name, %s)"
    return {table for (table,) in team.sql(OWNER, query, list(RULES), name, verb)}


def test_limited_accounts_have_few_privileges(team: Team) -> None:
    assert privileges(team, "grafana", "SELECT") == {
        "schema_version",
        "account",
        "sample",
        "worker",
    }
    assert team.sql("grafana", "SELECT count(*) FROM sample") == [(0,)]
    assert not privileges(team, "till", "SELECT") & {"secret", "event", "journal", "plug", "slot"}
    assert privileges(team, "till", "INSERT") >= {"timer"}
    assert not privileges(team, "till", "INSERT") & {"call", "outbox", "canvas", "dropped"}
    for verb in ("UPDATE", "DELETE"):
        assert privileges(team, "till", verb) <= {"stored_value", "value_chunk", "schedule", "fire"}
        assert privileges(team, "grafana", verb) == set()


def test_a_caller_reads_no_stored_values_of_others(team: Team) -> None:
    for name in (OWNER, "till"):
        with team.store(name) as store:
            value = StoredValue(id=name, store="database", size=1)
            store.values.begin(value, "shop")
            store.values.add_chunk(name, 0, b"x")
            assert store.values.complete(value)
    assert team.sql("till", "SELECT value_id FROM value_chunk") == [("till",)]


def test_a_caller_delays_only_its_own_messages(team: Team) -> None:
    insert = (
        "INSERT INTO timer (message_id, attempt, queue, due_at, place, in_trash, run_id, canvas, message)"
        " VALUES ('m', 1, '%s', 0, 0, 0, 'r', '', '')"
    )
    own, other = (insert % queue for queue in ("shop.parse.rows", "shop.store.rows"))
    assert team.refusals("till", [own, other]).keys() == {other}


def test_a_caller_sees_the_end_of_a_failed_chain_but_not_that_of_a_hidden_output(
    team: Team,
) -> None:
    recorder = team.owner.traffic.recorder
    chain = pipeline(step(), step(), step())
    launch = launch_commit(chain, 5, "chain", run_id="chain", is_composition=True)
    launch.call = structs.replace(launch.call, socket="parse.rows", sender="till")
    (first,) = recorder.commit([launch]).next_steps["chain"]
    recorder.commit([failure_commit(first)])
    output = stores.outgoing("hidden", run_id="plugged", parent="plugged")
    recorder.commit([stores.finished_commit("plugged", output, run_id="plugged", sender="till")])
    with team.store("till") as store:
        states = store.traffic.runs.states(["chain", "plugged"])
    assert states["chain"].status is RunStatus.FAILED
    assert states["plugged"].status is RunStatus.UNKNOWN


def test_a_caller_sees_the_parts_of_its_own_runs(team: Team) -> None:
    recorder = team.owner.traffic.recorder
    runs = (
        ("own", "parse.rows", "till"),
        ("foreign", "store.save", "till"),
        ("bob", "parse.rows", ""),
    )
    for run_id, name, sender in runs:
        launch = launch_commit(parallel(step(), step()), 5, run_id, run_id=run_id)
        launch.call = structs.replace(launch.call, socket=name, sender=sender)
        first, _ = recorder.commit([launch]).next_steps[run_id]
        recorder.commit([success_commit(first)])
    with team.store("till") as store:
        assert store.traffic.runs.state("own").status is RunStatus.RUNNING
        assert store.traffic.parts.of_run("own") == {"a.mark": Parts(1, 2)}
        assert store.traffic.parts.of_run("foreign") == store.traffic.parts.of_run("bob") == {}


def test_a_caller_reads_only_its_own_calls_and_those_of_earlier_releases(team: Team) -> None:
    senders = {"by-till": "till", "by-owner": "", "by-kiosk": "kiosk", "by-old": UNKNOWN_SENDER}
    commits = [stores.finished_commit(id_, sender=sender) for id_, sender in senders.items()]
    team.owner.traffic.recorder.commit(commits)

    for table, column in (("call", "id"), ("result", "call_id")):
        query = f"SELECT {column} FROM {table} WHERE starts_with({column}, 'by-') ORDER BY 1"
        assert team.sql("till", query) == [("by-old",), ("by-till",)]


@pytest.mark.parametrize("message", ["iban: expected int, got str 'DE4711'", '"DE4711" is \\ odd'])
def test_no_error_of_flowctl_quotes_a_hidden_payload(team: Team, message: str) -> None:
    failure = Failure(type="schema", message=message)
    id_ = f"misfit-{len(message)}"
    commit = stores.finished_commit(id_, status=CallStatus.FAILED, failure=failure)
    team.owner.traffic.recorder.commit([commit])
    team.add("blind", hides_payloads=True)

    with team.store("blind") as store:
        assert store.traffic.calls.get(id_).failure.message.endswith("...")
    assert "DE4711" not in str(readable_columns(team.url("blind")))
    assert team.owner.traffic.calls.get(id_).failure.message == message


def test_a_caller_sees_only_its_sockets_also_after_a_renaming(team: Team) -> None:
    for old, new in (("parse", "read"), ("read", "parse")):
        assert team.sql("till", "SELECT name FROM socket") == [(f"{old}.rows",)]
        assert team.sql("till", "SELECT name FROM processor") == [(old,)]
        with team.store("renamer") as store:
            store.renaming.processor("shop", old, new)
    with team.store("renamer") as store:
        store.renaming.network("shop", "store", [])
    assert team.sql("till", "SELECT network, name FROM socket") == [("store", "parse.rows")]
