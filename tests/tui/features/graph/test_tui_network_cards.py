"""Cards that stand for networks: their entries can be tried and sent to, and trials mark them."""

from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.services.queues import queues
from tests.support.screen import Home, Screen, shop


def function(code: str, *sockets: str) -> dict[str, Any]:
    return {"source": {"code": code}, "sockets": {name: name for name in sockets}}


def apply_tax(home: Home) -> None:
    """Apply a network with two entries, `rate` and `refund`."""
    home.apply(
        {
            "version": 1,
            "network": "tax",
            "processors": {
                "law": function(
                    "def rate(x): return x * 2\ndef refund(x, reason): return x\n", "rate", "refund"
                ),
                "cents": function(
                    "def round(x):\n    print('cents', x)\n    return x + 1\n", "round"
                ),
            },
            "plugs": ["law.rate -> cents.round"],
        }
    )


def apply_shop(home: Home) -> None:
    """Apply a network that uses `tax` as its processor `vat`."""
    recipe = shop(["parse", "store"])
    recipe["processors"]["vat"] = {"network": "tax"}
    home.apply({**recipe, "plugs": ["parse.do -> vat.rate", "vat.rate -> store.do"]})


async def open_graph(shown: Screen, card: str) -> Graph:
    await shown.type(":graph shop")
    await shown.press("enter")
    await shown.until_shows("parse")
    await shown.ready()
    view = shown.main_screen.view
    assert isinstance(view, Graph)
    view.go_to(Item(card))
    return view


@pytest.mark.slow
def test_a_trial_marks_the_card_of_a_network(home: Home) -> None:
    apply_tax(home)
    apply_shop(home)

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "vat")
        await shown.press("t")
        await shown.until_shows("vat.refund")
        await shown.type("rate")
        await shown.press("enter")
        await shown.until_shows("Try vat-law.rate on this machine")
        await shown.type("12")
        await shown.press("enter")
        await shown.until_shows("trial: 3 calls")
        assert view.graph_widget.cursor == Item("vat")
        assert "vat  12 → 25" in shown.text
        assert shown.text.count("✓ 25") == 2  # also on `store`
        assert "printed cents 24" in shown.text
        view.go_to(Item("parse"))
        await shown.until_shows("parse  not reached")

    home.play(play, size=(140, 30))


@pytest.mark.slow
def test_a_network_is_tried_before_it_is_applied(home: Home) -> None:
    home.apply(
        {
            "version": 1,
            "network": "tax",
            "processors": {"law": function("def rate(x): return x / 0", "rate")},
        }
    )

    async def play(shown: Screen) -> None:
        view = await open_graph(shown, "parse")
        await shown.press("A")
        await shown.until_shows("network: use it as a processor")
        await shown.type("use tax")
        await shown.press("enter")
        await shown.until_shows("Settings of processor tax")
        await shown.press("escape")
        view.go_to(Item("tax"))
        await shown.press("t")
        await shown.until_shows("Try tax-law.rate on this machine")
        await shown.type("12")
        await shown.press("enter")
        await shown.until_shows("Calls of the run on this machine")
        await shown.press("escape")
        await shown.until_shows("✗ ZeroDivision")
        assert view.graph_widget.cursor == Item("tax")

    home.play(play, size=(120, 30))


@pytest.mark.slow
def test_a_message_is_sent_to_an_entry_of_a_network(home: Home) -> None:
    apply_tax(home)
    apply_shop(home)

    async def play(shown: Screen) -> None:
        await open_graph(shown, "vat")
        await shown.press("J")
        await shown.until_shows("vat.rate")
        await shown.type("refund")
        await shown.press("enter")
        await shown.until_shows("JSON object with x, reason")
        await shown.type('{"x": 7, "reason": "broken"}')
        await shown.press("enter")
        await shown.until_shows("sent to vat-law.refund: call")

    home.play(play, size=(120, 30))
    queue = "shop.vat-law.refund"
    assert queues.count_waiting(home.control, [queue]) == {queue: 1}


@pytest.mark.slow
def test_a_network_without_an_entry_is_refused(home: Home) -> None:
    wheel = function("def turn(x): return x", "turn")
    plugs = [
        "left.turn -> right.turn",
        {"from": "right.turn", "to": "left.turn", "allow_cycle": True},
    ]
    processors = {"left": wheel, "right": wheel}
    home.apply({"version": 1, "network": "tax", "processors": processors, "plugs": plugs})
    recipe = shop(["parse"])
    recipe["processors"]["vat"] = {"network": "tax"}
    home.apply(recipe)

    async def play(shown: Screen) -> None:
        await open_graph(shown, "vat")
        await shown.press("J")
        await shown.until_shows("vat has no socket that values can enter by")
        assert shown.main_screen.panel is None

    home.play(play, size=(120, 30))
