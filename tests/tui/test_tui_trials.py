"""A socket in the graph runs on this machine with a test message, and the graph shows what happened."""

from pathlib import Path

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.services.calls import calls
from flowctl.services.networks import sockets
from flowctl.services.queues import queues
from flowctl.tui.app import CockpitOptions
from tests.support.cluster import until
from tests.support.editors import save_in_editor
from tests.support.screen import Home, Screen, shop


async def open_graph(shown: Screen) -> None:
    await shown.press("2")
    await shown.until(lambda: shown.main_screen.view.view_name == "graph", "the graph")
    await shown.ready()


def edit(shown: Screen, code: str) -> None:
    save_in_editor(shown, lambda _text: code)


@pytest.mark.slow
def test_a_failure_is_repaired_in_the_draft_and_tried_with_the_same_input(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        shown.main_screen.view.go_to(Item("store"))  # type: ignore[attr-defined]
        edit(shown, "def do(x):\n    print('got', x)\n    return x / 0\n")
        await shown.press("e")
        await shown.until_shows("draft: 1 changed")
        shown.main_screen.view.go_to(Item("parse"))  # type: ignore[attr-defined]
        await shown.press("t")
        await shown.until_shows("Try parse.do on this machine")
        await shown.type("12")
        await shown.press("enter")
        await shown.until_shows("ZeroDivisionError: division by zero")
        await shown.until_shows("output  got 12")
        await shown.press("escape")
        await shown.until_shows("✗ ZeroDivision")
        assert "✓ 12" in shown.text  # on the card of `parse`
        assert "printed got 12" in shown.text  # on that of `store`
        assert "trial, live queues unchanged" in shown.text
        assert "store  ZeroDivisionError: division by zero" in shown.text
        edit(shown, "def do(x): return x * 2\n")
        await shown.press("e")
        await shown.until_gone("✗ ZeroDivision")
        shown.main_screen.view.go_to(Item("parse"))  # type: ignore[attr-defined]
        await shown.press("t")
        await shown.until_shows("the same input again")
        await shown.press("enter")
        await shown.until_shows("trial: 3 calls")
        assert shown.text.count("✓ 24") == 2
        await shown.press("escape")
        await shown.until_gone("✓ 24")
        assert "draft: 1 changed" in shown.text

    home.play(play, size=(120, 30))
    assert not queues.count_waiting(
        home.control, ["shop.parse.do", "shop.store.do", "shop.mail.do"]
    )


@pytest.mark.slow
def test_the_last_run_is_repeated_from_any_card(home: Home) -> None:
    recipe = shop()
    recipe["processors"]["parse"]["sockets"]["also"] = "do"
    home.apply(recipe)

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        shown.main_screen.view.go_to(Item("parse"))  # type: ignore[attr-defined]
        await shown.press("t")
        await shown.type("parse.do")
        await shown.press("enter")
        await shown.type("12")
        await shown.press("enter")
        await shown.until_shows("trial: 3 calls")
        for name in ("store", "parse"):  # a card with one socket, and one with several
            await shown.press("escape")
            await shown.until_gone("trial: 3 calls")
            shown.main_screen.view.go_to(Item(name))  # type: ignore[attr-defined]
            await shown.press("t")
            await shown.until_shows("run parse.do again with 12")
            await shown.press("enter")
            await shown.until_shows("trial: 3 calls")
            assert shown.text.count("✓ 12") == 3

    home.play(play, size=(120, 30))


@pytest.mark.slow
def test_the_picture_follows_the_run(home: Home, tmp_path: Path) -> None:
    go = tmp_path / "go"
    slow = f"import pathlib, time\ndef do(x):\n    while not pathlib.Path({str(go)!r}).exists(): time.sleep(0.01)\n"
    recipe = shop()
    recipe["processors"]["store"]["source"] = {"code": slow}
    home.apply(recipe)

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("t")
        await shown.type("12")
        await shown.press("enter")
        await shown.until_shows("trial running: 2 calls")
        assert "✓ 12" in shown.text
        assert "● running" in shown.text
        go.touch()
        await shown.until_shows("trial: 3 calls")
        assert "● running" not in shown.text

    home.play(play, size=(120, 30))


@pytest.mark.slow
def test_an_input_is_typed_again_or_taken_from_a_waiting_message(home: Home) -> None:
    socket = sockets.find(home.control, "shop/mail.do")
    calls.send(home.control, socket, [calls.json_payload('"from the queue"')])

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        shown.main_screen.view.go_to(Item("mail"))  # type: ignore[attr-defined]
        await shown.press("t")
        await shown.until_shows('"from the queue"  queued')
        await shown.type("[1")
        await shown.press("enter")
        await shown.until_shows("run with [1")
        await shown.press("ctrl+u")
        await shown.type("from the")
        await shown.press("down", "enter")
        await shown.until_shows("trial: 1 call")
        assert '✓ "from the' in shown.text

    home.play(play, size=(120, 30))
    assert queues.count_waiting(home.control, [socket.queue]) == {socket.queue: 1}


@pytest.mark.slow
def test_a_run_can_be_cancelled(home: Home) -> None:
    source = {"code": "import time\ndef do(x): time.sleep(600)"}
    home.apply({"version": 1, "network": "shop", "processors": {
        "slow": {"source": source, "sockets": {"do": "do"}},
    }})  # fmt: skip

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("t", "enter")
        await shown.until_shows("● running")
        assert "trial running: 1 call" in shown.text
        assert "t cancel" in shown.text
        await shown.press("t")
        await shown.until_shows("cancelled")
        await shown.press("t", "enter")
        await shown.until_shows("● running")
        await shown.press("escape")
        await shown.until_gone("trial")

    home.play(play)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (CockpitOptions(is_remote=True), "running functions: not available in a browser"),
        (CockpitOptions(readonly=True), "read-only mode"),
    ],
)
def test_functions_do_not_run_for_everyone(
    home: Home, options: CockpitOptions, expected: str
) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("t")
        await shown.until_shows(expected)

    home.play(play, wishes=options)


@pytest.mark.slow
def test_a_run_ends_with_the_cockpit(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, file = tmp_path / "tmp", tmp_path / "pid"
    folder.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    code = f"import os, pathlib, time\ndef do(x):\n    pathlib.Path({str(file)!r}).write_text(str(os.getpid()) + '.')\n    time.sleep(600)\n"
    home.apply({"version": 1, "network": "shop", "processors": {
        "slow": {"source": {"code": code}, "sockets": {"do": "do"}},
    }})  # fmt: skip

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("t", "enter")
        await shown.until(lambda: file.exists() and file.read_text().endswith("."), "it runs")

    home.play(play)
    pid = int(file.read_text()[:-1])
    until(lambda: not Path(f"/proc/{pid}").exists(), "its process has ended")
    until(lambda: not list(folder.iterdir()), "its home is deleted")


@pytest.mark.slow
def test_enter_does_not_apply_a_draft_that_failed(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        edit(shown, "def do(x):\n    return x / 0  # " + "long " * 20 + "end\n")
        await shown.press("E", "e", "/", *"parse", "enter", "t", "1", "enter")
        await shown.until_shows("ZeroDivisionError: division by zero")
        await shown.until_shows("Calls of the run on this machine")
        wrapped = next(row for row in shown.content() if " end " in row)
        assert "│ " + " " * 8 in wrapped  # it stays below its title
        await shown.press("enter", "enter")
        await shown.until_shows("the last trial of this draft failed")
        await shown.press("enter", "enter")
        await shown.until_shows("Apply this draft?")
        await shown.press("y")
        await shown.until_shows("network shop applied: 0 added, 1 changed")
        await shown.until_gone("draft: ")
        assert "no match" not in shown.text

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_draft_is_compared_with_recorded_calls(home: Home) -> None:
    recipe = shop()
    recipe["processors"]["parse"]["sockets"]["do"] = {"pure": True}
    home.apply(recipe)

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        shown.main_screen.view.go_to(Item("parse"))  # type: ignore[attr-defined]
        edit(shown, "def do(x): return x * 2\n")
        await shown.press("e")
        await shown.until_shows("draft: 1 changed")
        await shown.press("t")
        await shown.type("compare")
        await shown.press("down", "enter")
        await shown.until_shows("not tried: parse.do: no call is recorded in this period")

    home.play(play, size=(120, 30))
