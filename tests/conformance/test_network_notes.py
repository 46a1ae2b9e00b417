"""The columns for notes of networks, in a store that was written without them."""

import pytest

from flowctl.model.networks.comments import Comment
from flowctl.state.db.drivers import Mode
from flowctl.state.store import open_store
from tests.support.stores import apply, shop


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
@pytest.mark.slow
def test_a_network_without_notes_gets_them(
    kind: str, tmp_path: object, request: pytest.FixtureRequest
) -> None:
    is_file = kind == "sqlite"
    url = f"sqlite:///{tmp_path}/s.db" if is_file else request.getfixturevalue("postgres_empty_url")
    store = open_store(str(url))
    schema = store._schema
    schema.database.driver.create()
    schema.migrate_to(18)
    row = "'i', 'shop', 'r', 0, 0, 1, 'BALANCED', 'shop.yaml'"
    insert = "INSERT INTO network (id, name, receipt, created_at, updated_at, revision, strategy, recipe)"
    schema.database.run(lambda: schema.database.execute(f"{insert} VALUES ({row})"), Mode.WRITE)
    assert store.migrate()[0] == "0019_network_notes"
    (network,) = store.flows.networks()
    assert (network.recipe, network.description) == ("shop.yaml", "")
    assert store.flows.spec("shop").comments == ()
    apply(store, shop(description="Sells tea."))
    store.flows.comment("shop", [Comment(path="network", text="old town")])
    spec = store.flows.spec("shop")
    assert (spec.description, spec.comments[0].text) == ("Sells tea.", "old town")
    # A program of an earlier release inserts networks without the new columns.
    schema.database.run(
        lambda: schema.database.execute(
            f"{insert} VALUES ({row.replace('shop', 'x')})".replace("'i'", "'j'")
        ),
        Mode.WRITE,
    )
    assert store.flows.spec("x").description == ""
    store.close()
