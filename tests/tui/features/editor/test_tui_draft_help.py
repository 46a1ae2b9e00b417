"""What the graph does for people who build their first flow: joins, warnings, names, undo and messages."""

from collections.abc import Sequence
from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.model.networks.flow import Join
from flowctl.services.cluster import processors
from flowctl.services.networks import recipe_reading, recipes
from flowctl.services.queues import queues
from tests.support import screen as screens
from tests.support import stores
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen

ORDER = """\
def take(order): return order
def price(order): return order
def weight(order): return order
def label(price, weight): return [price, weight]
"""


def order(*plugs: str) -> dict[str, Any]:
    sockets = {name: name for name in ("take", "price", "weight", "label")}
    return {
        "version": 1, "network": "shop", "plugs": ["order.take -> order.price", *plugs],
        "processors": {"order": {"source": {"code": ORDER}, "sockets": sockets}},
    }  # fmt: skip


def view(shown: Screen) -> Graph:
    found = shown.main_screen.view
    assert isinstance(found, Graph)
    return found


async def open_graph(shown: Screen) -> None:
    await shown.press("2")
    await shown.until(lambda: isinstance(shown.main_screen.view, Graph), "the graph")
    await shown.ready()


async def choose(shown: Screen, socket: str, keys: Sequence[str], text: str) -> None:
    view(shown).go_to(Item(socket))
    await shown.press(*keys)
    await shown.type(text)
    await shown.press("enter")


@pytest.mark.slow
def test_a_join_is_by_run_and_names_what_it_still_needs(home: Home) -> None:
    home.apply(order())

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("}")
        await choose(shown, "order.price", ["C"], "label price")
        await shown.until_shows("! needs weight")
        await shown.press("E")
        await shown.until_shows(
            "order.label needs the argument weight, which no plug of the network fills"
        )
        await shown.press("escape", "enter")
        await shown.until_shows("Apply this draft?")
        assert "needs the argument weight" in shown.text
        await shown.press("escape")
        await choose(shown, "order.weight", ["C"], "label weight")
        await shown.until_gone("! needs")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(play, size=(120, 40))
    spec, _ = recipes.present(home.control, "shop")
    joins = {socket.name: socket.join for socket in spec.processors[0].sockets}
    assert joins["label"] == Join(by_run=True)
    assert joins["take"] == Join()


@pytest.mark.slow
def test_undo_after_a_discarded_draft_restores_it(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("P")
        await shown.until(lambda: requested_status(home) == "paused", "the live change")
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        await shown.press("escape")
        await shown.until_shows("draft discarded: nothing was changed; z restores it")
        await shown.press("z")
        await shown.until_shows("draft: 1 changed")
        assert requested_status(home) == "paused"
        await shown.press("z")
        await shown.until_shows("undone in the draft: scale parse by +1")
        await shown.press("escape", "z")
        await shown.until_shows("undone: pause")
        assert requested_status(home) == "running"

    home.play(play)


@pytest.mark.slow
def test_undo_after_a_live_change_does_not_restore_a_draft(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+", "escape")
        await shown.until_shows("draft discarded")
        await shown.press("P")
        await shown.until(lambda: requested_status(home) == "paused", "the live change")
        await shown.press("z")
        await shown.until_shows("undone: pause")
        assert "draft:" not in shown.text

    home.play(play)


def requested_status(home: Home) -> str:
    return str(processors.find(home.control, "shop/parse").requested_status)


@pytest.mark.slow
def test_names_stay_readable_in_a_draft_of_many_levels(home: Home) -> None:
    names = ["receive", "validate", "calculate", "deliver", "archive"]
    home.apply(screens.shop(names[:1]))

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        editor = shown.main_screen.network_editor
        spec = home.control.store.flows.spec("shop")
        desired = recipe_reading.from_values(screens.shop(names), "test").spec
        assert spec != desired
        editor.edit("shop", "add the others", lambda _spec: desired)
        await shown.until_shows("draft: 4 processors, 4 plugs added")
        for name in names:
            assert name in shown.text

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_message_is_sent_from_the_graph(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        assert "J send" in shown.text
        await shown.press("J")
        await shown.until_shows("send to parse.do:")
        await shown.type('{"id": 7')
        await shown.press("enter")
        await shown.until_shows('send to parse.do: {"id": 7')
        await shown.type("} --tag a=b")
        await shown.press("enter")
        await shown.until_shows("sent to parse.do: call ")
        await shown.press("E", "J")
        await shown.until_shows("a draft has no queues")

    home.play(play, size=(120, 30))
    (message,) = queues.peek(home.control, "shop.parse.do")
    assert message.body == b'{"id": 7}'
    assert [run.run_id for run in home.control.store.tags.matches(("a=b",), "", 9)] == [
        message.run_id
    ]


@pytest.mark.slow
def test_a_typed_null_is_a_value(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("J")
        await shown.until_shows("send to parse.do:")
        await shown.type("null")
        await shown.press("enter")
        await shown.until_shows("sent to parse.do: call ")

    home.play(play, size=(120, 30))
    (message,) = queues.peek(home.control, "shop.parse.do")
    assert message.passes_none


@pytest.mark.slow
def test_a_message_for_a_join_names_its_arguments(home: Home) -> None:
    home.apply(order())

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await choose(shown, "order", ["J"], "label")
        await shown.until_shows("JSON object with price, weight")
        await shown.type('{"price": 1, "weight": 2}')
        await shown.press("enter")
        await shown.until_shows("sent to order.label")
        assert "--arg=price=1" in shown.main_screen.notices[-1].command

    home.play(play)
    (message,) = queues.peek(home.control, "shop.order.label")
    assert message.content_type == "application/x-flowctl-arguments"


@pytest.mark.slow
@pytest.mark.parametrize("key", ["~", "2"])
def test_failures_are_one_key_away(home: Home, key: str) -> None:
    socket = "shop.parse.do.dead"
    queues.ensure(home.control, [socket])
    stores.enqueue(home.control, [stores.outgoing("a", socket, origin="")])

    async def play(shown: Screen) -> None:
        await shown.press(key)
        await shown.until_shows("parse" if key == "2" else "shop")
        await shown.ready()
        await shown.press("m")
        if key == "2":
            await shown.until_shows("The calls of these dead letters are no longer on record.")
            await shown.press("enter")
        await shown.until_shows("calls no longer on record")
        assert "parse.do" in shown.text

    home.play(play)
