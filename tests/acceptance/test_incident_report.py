"""`flowctl report`, and `flowctl ui --report` in a real terminal of another user."""

import sys
from pathlib import Path

import pytest

from tests.acceptance.terminal import Tmux
from tests.support.cluster import until
from tests.support.command import Command
from tests.support.needs import need_program

RECIPE = """\
version: 1
network: shop
processors:
  parse: {source: {code: "def rows(x): return x"}, sockets: {rows: rows}}
"""


def test_a_report_is_written_once_and_shown_elsewhere(
    shop: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    need_program("tmux")
    file = tmp_path / "incident.zip"
    assert shop.ok("report", "--out", str(file)).out == f"{file}\n"
    again = shop("report", "--out", str(file), "-o", "json")
    assert again.code == 5
    assert f"{file} exists" in again.err

    home = tmp_path / "colleague"
    copies = tmp_path / "copies"
    copies.mkdir()
    monkeypatch.setenv("TMPDIR", str(copies))
    program = f"{sys.executable} -m flowctl ui --report {file}"
    terminal = Tmux(tmp_path, program, {"FLOWCTL_HOME": str(home)}, editor="true")
    try:
        terminal.until("report ", "shop")
        terminal.type("^")
        terminal.until("parse", "1 processor")
        terminal.type_line(":stop parse")
        terminal.until("read-only")
        assert list(copies.glob("flowctl-report-*"))
    finally:
        terminal.close()
    until(lambda: not list(copies.glob("flowctl-report-*")), "the copy is removed")
    assert not list(home.rglob("state.db"))


def test_a_file_that_is_not_a_report_is_refused(shop: Command, tmp_path: Path) -> None:
    file = tmp_path / "notes.txt"
    file.write_text("hello")
    refused = shop("ui", "--report", str(file), TEXTUAL_DRIVER="none")
    assert refused.code == 2
    assert f"{file} is not a report of flowctl" in refused.err
