"""Trees of a real store: what is in what, and what leads to what."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, NotFound
from flowctl.features.monitoring.services import trees
from flowctl.model.summaries import TreeItem
from flowctl.services.control import Control
from tests.support import sample_cluster, screen


@pytest.fixture(scope="module")
def control(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Control]:
    with screen.home(tmp_path_factory.mktemp("trees") / "home") as made:
        sample_cluster.fill(made.control)
        yield made.control


def outline(twig: TreeItem) -> object:
    """Return a tree as names: (name, what is below it), or the name alone."""
    return (twig.name, [outline(twig) for twig in twig.children]) if twig.children else twig.name


def test_network_tree_contains_processors_sockets_plugs_workers_and_agents(
    control: Control,
) -> None:
    (orders,) = trees.network_tree(control, "orders")
    parse = next(twig for twig in orders.children if twig.name == "parse")
    assert outline(parse) == (
        "parse",
        [
            ("parse.rows", ["parse.rows-enrich.one", "parse.rows-mail.send"]),
            ("h1.orders.parse.worker.1", ["h1"]),
        ],
    )
    assert parse.concurrency == "2/2"
    assert orders.concurrency == "6/9"
    assert orders.document["status"] == "error"
    assert orders.document["depth"] == 1241


def test_agent_tree_contains_its_workers_and_their_processors(control: Control) -> None:
    (host,) = trees.of(control, "agent", "h2")
    assert outline(host) == (
        "h2",
        [("h2.orders.mail.worker.1", ["mail"]), ("h2.shop.store.worker.1", ["store"])],
    )
    assert trees.upstream_tree(control, "agent", "h2") == [host]
    assert trees.of(control, "node", "h2.node") == [host]


def test_upstream_tree_of_a_queue_reaches_the_source(control: Control) -> None:
    (save,) = trees.upstream_tree(control, "queue", "orders.store.save")
    assert outline(save) == (
        "store.save",
        [("enrich.one-store.save", [("enrich.one", [("parse.rows-enrich.one", ["parse.rows"])])])],
    )


def test_cycle_is_drawn_once(control: Control, tmp_path: Path) -> None:
    with screen.home(tmp_path / "home") as made:
        recipe = screen.shop(["a", "b"])
        recipe["plugs"].append({"from": "b.do", "to": "a.do", "allow_cycle": True})
        made.apply(recipe)
        (begin,) = trees.upstream_tree(made.control, "processor", "shop/a")
    (socket,) = begin.children
    assert outline(socket) == (
        "a.do",
        [("b.do-a.do", [("b.do", [("a.do-b.do", ["a.do"])])])],
    )


def test_a_plug_comes_from_a_socket_and_leads_to_one(control: Control) -> None:
    (target,) = trees.of(control, "plug", "orders/parse.rows-enrich.one")
    assert target.name == "enrich.one"
    (plug,) = trees.upstream_tree(control, "plug", "orders/parse.rows-enrich.one")
    assert [twig.name for twig in plug.children] == ["parse.rows"]


def test_object_without_a_tree_is_reported(control: Control) -> None:
    with pytest.raises(InvalidInput, match="no tree for a call"):
        trees.of(control, "call", "1")
    with pytest.raises(NotFound):
        trees.of(control, "network", "nowhere")
    with pytest.raises(InvalidInput, match="nothing uses a network"):
        trees.upstream_tree(control, "network", "orders")
