"""Accounts with hidden payloads can neither read nor probe the tags that come from inputs."""

from collections.abc import Iterator

import pytest

from flowctl.model.calls.tags import Tag
from flowctl.model.cluster.access import Role
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import OWNER, Team

INSERT = (
    "INSERT INTO run_tag VALUES ('{}', 'order', '{}', '{}', 'shop', '{}', 0) ON CONFLICT DO NOTHING"
)


@pytest.fixture(scope="module")
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    stores.apply(made.owner, stores.shop())
    made.add("support", Role.OPERATOR, hides_payloads=True)
    made.add("ana", Role.VIEWER)
    made.add("mail", Role.VIEWER, networks=("mail",))
    made.add("till", Role.CALLER, networks=("shop",), sockets=("shop/parse.rows",))
    rows = [("r", "order", "", "4711"), ("r", "shop", "ch", "")]
    made.owner.tags.add([(*row, "shop", "parse.rows", row[0]) for row in rows], stores.NOON)
    yield made
    made.close()


@pytest.mark.parametrize(
    ("name", "tags"),
    [
        ("ana", [Tag("order", "4711", from_input=True), Tag("shop", "ch")]),
        ("support", [Tag("shop", "ch")]),
        ("mail", []),
    ],
)
def test_an_account_finds_only_what_it_may_read(team: Team, name: str, tags: list[Tag]) -> None:
    with team.store(name) as store:
        assert store.tags.of_run("r", 10) == tags
        assert store.tags.of_runs(["r", "untagged"], 10) == ({"r": tags} if tags else {})
        plain = [Tag(tag.name, tag.value) for tag in tags]
        assert sorted(store.tags.with_one_value_in(["r"])["r"]) == plain
        assert sorted(store.tags.received_in(["r"], ["r"])) == [(tag, "r") for tag in plain]
        assert store.traffic.run_search.sample_held("shop.parse.rows", 9).size == 0
        assert not any(size for _, size in store.traffic.run_search.sample_queued("shop.a.b", 9))
        found = {value for value in ("4711", "ch") if store.tags.matches((value,), "", 10)}
        assert found == {tag.value for tag in tags}
        assert bool(store.tags.matches(("ch", "order=4711"), "", 10)) == (name == "ana")


@pytest.mark.parametrize("name", ["support", "till"])
def test_values_from_inputs_cannot_be_probed_by_sql(team: Team, name: str) -> None:
    probes = [
        "SELECT run_id FROM run_tag WHERE input_value = '4711'",
        "EXPLAIN ANALYZE SELECT 1 FROM run_tag WHERE input_value = '4711'",
        "DELETE FROM run_tag WHERE input_value = '4711'",
        INSERT.format("r", "", "4711", "parse.rows"),
        INSERT.format("r", "", "4712", "parse.rows"),
    ]
    own = INSERT.format("s", "1", "", "parse.rows")
    assert list(team.refusals(name, [*probes, own])) == probes


def test_deleting_calls_deletes_their_hidden_tags(team: Team) -> None:
    team.owner.traffic.recorder.commit([stores.finished_commit("gone")])
    run = team.owner.traffic.calls.get("gone").run_id
    team.owner.tags.add([(run, "order", "", "9", "shop", "parse.rows", run)], stores.NOON)
    count = "SELECT count(*) FROM run_tag WHERE input_value = '9'"
    team.sql("support", f"DELETE FROM run_tag WHERE run_id = '{run}'")
    assert team.sql(OWNER, count) == [(1,)]
    with team.store("support") as store:
        assert store.traffic.calls.expire(stores.NOON.replace(year=2100), 10) == 1
    assert team.sql(OWNER, count) == [(0,)]
