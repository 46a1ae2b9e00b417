"""The number that the calls of a processor record, and filters by it, on both databases."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.repeats import Repeat
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import with_edited
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import (
    networks,
    recipe_reading,
    recipes,
    renaming,
    restoring,
    undo,
    versions,
)
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs import replay_plans, replay_sending
from flowctl.state.store import Store, open_store
from tests.conformance.test_state_embedded_networks import billing, user
from tests.conformance.test_state_released import RELEASED
from tests.conformance.test_state_versions import log_in
from tests.servers.postgres import PostgresServer
from tests.support.accounts import Team
from tests.support.stores import NOON, call, shop


@pytest.fixture
def control(store: Store, state_url: str, tmp_path: Path) -> Iterator[Control]:
    with log_in(state_url, tmp_path) as made:
        yield made


def apply(control: Control, spec: NetworkSpec, edited: str = "") -> None:
    planned = recipes.plan(control, recipe_reading.Recipe(spec=spec, source="recipe.yaml"))
    files = {edited: ("work.py",)} if edited else {}
    recipes.apply(control, replace(planned, changes=with_edited(planned.changes, spec, files)))


def numbers(store: Store, network: str = "shop") -> dict[str, int]:
    return {item.name: item.network_version for item in store.flows.processors(network)}


def test_a_processor_has_the_version_that_last_changed_what_it_does(control: Control) -> None:
    parse, store = shop().processors
    apply(control, shop())
    apply(control, shop(processors=(replace(parse, timeout=5.0), store)))
    processors.scale(control, "parse", "3")
    assert numbers(control.store) == {"parse": 2, "store": 1}
    restoring.restore(control, "shop/parse@1")
    assert numbers(control.store) == {"parse": 4, "store": 1}
    undo.undo(control, versions.list_versions(control, "shop")[0].id)
    renaming.rename_processor(control, "store", "depot")
    assert numbers(control.store) == {"parse": 5, "depot": 6}
    assert versions.export(control, "shop/depot@6")


def test_edited_files_make_a_version_that_cannot_be_undone(control: Control) -> None:
    apply(control, shop())
    apply(control, shop(), edited="store")
    assert numbers(control.store) == {"parse": 1, "store": 2}
    newest = versions.list_versions(control, "shop", "store")[0]
    assert (newest.version, newest.can_be_undone) == (2, False)
    assert versions.export(control, "shop@1") == versions.export(control, "shop@2")


def test_numbers_follow_the_versions_of_a_renamed_network(control: Control) -> None:
    apply(control, shop(name="mall"))
    networks.delete(control, "mall")
    apply(control, shop())
    renaming.rename_network(control, "shop", "mall")
    assert numbers(control.store, "mall") == {"parse": 3, "store": 3}
    assert [entry.version for entry in versions.list_versions(control, "mall", "parse")][:1] == [3]


def test_a_version_selects_the_calls_of_its_copies(control: Control) -> None:
    for spec in (billing(), user(), billing(env={"RATE": "2"})):
        apply(control, spec)
    assert numbers(control.store) == {
        "parse": 1,
        "pay": 1,
        "pay-book": 1,
        "pay-till": 2,
        "store": 1,
    }
    made = (
        call("own", network="billing", socket="till.charge", version=2),
        call("copy", socket="pay-till.charge", version=2, run_id="tagged"),
        call("earlier", socket="pay-till.charge", version=1, run_id="tagged"),
        call("other", version=2),
    )
    control.store.traffic.recorder.commit([Finished(call=record) for record in made])
    control.store.tags.add([("tagged", "order", "4711", "", "shop", "parse.rows", "tagged")], NOON)

    def selected(ran_by: str, tag: str = "") -> set[str]:
        which = selecting(control, CallFilter(network="billing"), tag, ran_by)
        return {found.id for found in control.store.traffic.calls.page(which)[0]}

    assert selected("billing/till@2") == selected("billing@2") == {"own", "copy"}
    assert selected("billing/till@2", "4711") == selected("shop/pay@2") == {"copy"}
    assert selected("shop@2") == {"other"}
    for spec in (replace(billing(), name="empty"), NetworkSpec(name="empty")):
        apply(control, spec)
    assert selected("network/empty@2") == set()
    assert selecting(control, CallFilter(), 0).tags == ("0",)


@pytest.mark.slow
def test_a_dump_of_schema_35_gets_the_numbers_of_its_processors(
    state_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    is_file = state_url.startswith("sqlite")
    url = (
        f"sqlite:///{tmp_path}/old.db" if is_file else request.getfixturevalue("postgres_empty_url")
    )
    with closing(open_store(url)) as store, (RELEASED / "schema_35.dump").open() as lines:
        store.dumps.load(lines, "dump")
        assert numbers(store) == {"pay": 1, "pay-till": 3, "price": 2, "price_list": 4}
        found, _ = store.traffic.calls.page(CallFilter())
        assert sorted((record.socket, record.status, record.version) for record in found) == [
            ("pay-till.charge", "finished", 0),
            ("price.total", "failed", 0),
            ("price.total", "finished", 0),
        ]


def test_accounts_number_versions_and_replay_within_their_rights(
    postgres_server: PostgresServer, tmp_path: Path
) -> None:
    with closing(Team(postgres_server)) as team:
        team.add("replay_developer", Role.DEVELOPER, networks=("shop",))
        team.add("replay_operator", Role.OPERATOR, networks=("shop",))
        team.add("replay_hidden", Role.OPERATOR, hides_payloads=True)
        with log_in(team.url("replay_developer"), tmp_path) as developer:
            apply(developer, shop())
            apply(developer, shop(), edited="parse")
        assert numbers(team.owner) == {"parse": 2, "store": 1}
        team.owner.traffic.recorder.commit(
            [Finished(call=call("a", version=1), given=keep(Value(b"1")))]
        )

        def replay(name: str) -> list[Repeat]:
            with log_in(team.url(name), tmp_path) as control:
                which = selecting(control, CallFilter(), ran_by="shop/parse@1")
                return replay_sending.carry_out(control, replay_plans.plan(control, which))

        with pytest.raises(Denied, match="may not read the inputs"):
            replay("replay_hidden")
        assert [len(replay("replay_operator")) for _ in range(2)] == [1, 0]


def selected_versions(control: Control, ran_by: str) -> list[int]:
    return control.store.traffic.calls.versions(selecting(control, CallFilter(), ran_by=ran_by))


@pytest.mark.slow
def test_a_version_selects_the_calls_of_its_code(control: Control) -> None:
    parse, store = shop().processors
    rows, tick = parse.sockets
    limited = (rows, replace(tick, timeout=9.0))
    releases = [
        (parse, ""),
        (replace(parse, timeout=1.0), "parse"),  # the faulty code
        (replace(parse, timeout=1.0, sockets=limited), ""),
        (replace(parse, timeout=2.0), ""),
        (replace(parse, timeout=3.0), "parse"),  # its repair
        (replace(parse, timeout=3.0, env={"RATE": "2"}), ""),
    ]
    for number, (release, edited) in enumerate(releases, 1):
        apply(control, shop(processors=(release, store)), edited)
        assert numbers(control.store)["parse"] == number
        control.store.traffic.recorder.commit([Finished(call=call(str(number), version=number))])
    bystander = call("other", socket="store.save", version=3)
    control.store.traffic.recorder.commit([Finished(call=bystander)])

    assert selected_versions(control, "shop/parse@1") == [1]
    assert selected_versions(control, "shop/parse@3") == [2, 3, 4]
    assert selected_versions(control, "shop/parse@5") == [5]
    found, _ = control.store.traffic.calls.page(selecting(control, CallFilter(), ran_by="shop@2"))
    assert sorted(one.id for one in found) == ["2", "3", "4"]
