"""A condition in the graph: its functions become the routes of a router, which can be connected."""

import pytest

from flowctl.model.local_run import Ending, Trial
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.networks.plans import Plan
from tests.support.cluster import until
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import editor, open_graph, spec, view

CONDITIONS = "def is_big(order): return order > 9\n\ndef is_small(order): return order < 2\n"


@pytest.mark.slow
def test_a_condition_is_added_and_connected(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        editor(shown, CONDITIONS)
        await shown.press("A")
        await shown.type("size")
        await shown.until_shows("router: send values by conditions")
        await shown.press("down", "enter", "enter")
        await shown.until_shows("Routes of size")
        await shown.press("enter", "C")
        await shown.type("big mail")
        await shown.until_shows("size.in -> mail.do   result of route is_big")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor, 1 plug added")
        shown.main_screen.trials["shop"] = Trial(calls=(), ending=Ending())
        view(shown).trial_changed()
        await shown.until_shows("trial, live queues unchanged")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 3 added")
        await shown.until_gone("trial")  # its notes would hide the numbers of the network

    home.play(play)
    (router,) = (item for item in spec(home.control).processors if item.name == "size")
    assert [socket.routes for socket in router.sockets] == [
        {"is_big": "is_big", "is_small": "is_small"}
    ]


@pytest.mark.slow
def test_a_trial_ends_with_its_draft_if_the_graph_shows_the_new_network_first(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = drafts.apply

    async def play(shown: Screen) -> None:
        screen = shown.main_screen

        def apply_slowly(control: Control, planned: Plan) -> str:
            done = apply(control, planned)
            until(lambda: screen.drafts.of("shop") is None, "the graph shows the new network")
            return done

        monkeypatch.setattr(drafts, "apply", apply_slowly)
        await open_graph(shown)
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        screen.trials["shop"] = Trial(calls=(), ending=Ending())
        view(shown).trial_changed()
        await shown.until_shows("trial, live queues unchanged")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")
        await shown.until_gone("trial, live queues unchanged")

    home.play(play)


@pytest.mark.slow
def test_a_gather_is_offered_behind_a_generator(home: Home) -> None:
    steps = {
        name: {"source": {"code": code}, "sockets": {name: name}}
        for name, code in (
            ("read", "def read(n): yield n"),
            ("work", "def work(x): return x"),
            ("add", "def add(values): return values"),
        )
    }
    home.apply(
        {"version": 1, "network": "shop", "processors": steps, "plugs": ["read.read -> work.work"]}
    )

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.type("/work")
        await shown.press("enter", "C")
        await shown.until_shows(
            "work.work -> add.add   gathered: a list for each call of read.read"
        )
        await shown.type("gathered")
        await shown.press("enter", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 1 added")

    home.play(play)
    (plug,) = (plug for plug in spec(home.control).plugs if plug.target == "add.add")
    assert plug.gather == "read.read"


@pytest.mark.slow
def test_a_socket_is_tried_with_the_input_of_its_schedule(home: Home) -> None:
    tick = {"task": "do", "every": "1h", "payload": {"day": 7}}
    code = {"source": {"code": "def do(x): return x"}, "sockets": {"do": tick}}
    home.apply({"version": 1, "network": "shop", "processors": {"tick": code}})

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("t")
        await shown.until_shows('{"day": 7}  the input of its schedule')

    home.play(play)
