"""What is shown as a file; what was typed, remembered; what is copied, in every way there is."""

import csv
import json
import stat
from pathlib import Path

import pytest

from flowctl.tui.commands.clipboard import hand_over, native
from flowctl.tui.core.input_history import MOST, InputHistory
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_view_is_exported_in_every_format(home: Home, tmp_path: Path) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        screen.main_screen.view.search("!mail")
        await screen.type(f":write {tmp_path}/typed.txt")
        await screen.press("enter")
        await screen.until_shows("written: ")
        assert ":write" not in (tmp_path / "typed.txt").read_text()
        for ending in ("csv", "json", "txt", "ansi", "svg"):
            screen.main_screen.call_later(
                screen.main_screen.command_line.run, f"write {tmp_path}/shown.{ending}"
            )
            await screen.until_shows(f"shown.{ending}")
        with (tmp_path / "shown.csv").open(newline="", encoding="utf-8-sig") as stream:
            rows = list(csv.DictReader(stream))
        assert [row["name"] for row in rows] == ["parse", "store"]
        assert rows[0]["concurrency"] == "2"
        found = json.loads((tmp_path / "shown.json").read_text())
        assert [item["name"] for item in found["items"]] == ["parse", "store"]
        text = (tmp_path / "shown.txt").read_text()
        assert "NAME" in text
        assert "\x1b" not in text
        ansi = (tmp_path / "shown.ansi").read_text()
        assert "\x1b[" in ansi
        assert ansi.count("\n") == len(screen.lines())
        assert "<svg" in (tmp_path / "shown.svg").read_text()

    home.play(play)


@pytest.mark.slow
def test_export_failure_is_reported_and_nothing_is_overwritten(home: Home, tmp_path: Path) -> None:
    taken = tmp_path / "taken.txt"
    taken.write_text("mine")

    async def play(screen: Screen) -> None:
        for line, expected in (
            (f"write {taken}", "already exists"),
            ("write shown.pdf", "has no known extension; end it with .csv"),
            (f"write {tmp_path}/no/where.txt", "No such file"),
        ):
            screen.main_screen.call_later(screen.main_screen.command_line.run, line)
            await screen.until_shows(expected)
        await screen.press("1")
        await screen.until_shows("no active scheduler")
        screen.main_screen.call_later(
            screen.main_screen.command_line.run, f"write {tmp_path}/pulse.csv"
        )
        await screen.until_shows("overview is not a list")
        assert taken.read_text() == "mine"
        await screen.press(";")
        await screen.type("export the view")
        await screen.press("enter")
        await screen.until_shows("write to: ")
        await screen.type(f"{tmp_path}/asked.txt")
        await screen.press("enter")
        await screen.until_shows("written: ")

    home.play(play, size=(140, 30))


@pytest.mark.slow
def test_command_history_persists_across_sessions(home: Home) -> None:
    async def first(screen: Screen) -> None:
        await screen.type(":queues /dead")
        await screen.press("enter")
        await screen.until_shows("queues")

    async def second(screen: Screen) -> None:
        await screen.press("colon", "up")
        await screen.until_shows(":queues /dead")

    home.play(first)
    home.play(second)
    file = home.settings.paths.data / "ui-history"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_history_is_bounded_and_omits_prompt_answers(tmp_path: Path) -> None:
    file = tmp_path / "history"
    past = InputHistory(file)
    for number in range(2 * MOST + 10):
        past.add(":", f"line {number}")
    past.add(":", f"line {2 * MOST + 9}")
    past.add("type the name: ", "secret")
    past.add("/", "dead")
    again = InputHistory(file)
    assert again.of(":")[-1] == f"line {2 * MOST + 9}"
    assert again.of("/") == ["dead"]
    assert len(again.of(":")) < MOST
    assert len(file.read_text().splitlines()) == MOST
    assert "secret" not in file.read_text()


def test_copy_uses_the_desktop_clipboard_unless_remote(tmp_path: Path) -> None:
    program = tmp_path / "wl-copy"
    program.write_text(f"#!/bin/sh\ncat > {tmp_path}/got\n")
    program.chmod(0o755)
    here = {"WAYLAND_DISPLAY": "w", "PATH": str(tmp_path)}
    assert native(here) == [["wl-copy"]]
    assert native({**here, "SSH_CONNECTION": "1.2.3.4"}) == []
    assert native({"PATH": str(tmp_path)}) == []
    (tmp_path / "tmux").symlink_to(program)
    tmux = ["tmux", "load-buffer", "-w", "-"]
    assert native({**here, "TMUX": "socket"}) == [tmux, ["wl-copy"]]
    assert native({**here, "TMUX": "socket", "SSH_CONNECTION": "1.2.3.4"}) == [tmux]
    hand_over([str(program)], "a text")
    assert (tmp_path / "got").read_text() == "a text"
    hand_over([str(tmp_path / "gone")], "a text")
