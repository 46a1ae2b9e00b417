"""`e` opens failing code at its line, and applies it after showing the changed lines."""

from pathlib import Path
from typing import Any

import pytest

from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.services.cluster import processors
from flowctl.services.repairs.failing_lines import failing_line
from tests.support import stores
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph

CODE = "def _unused(): pass\n\ndef do(x):\n    return 100 / x\n"
TRACE = 'Traceback:\n  File "{}", line 4, in do\n    return 100 / x\n  File "/lib/other.py", line 1\n    y\n'


def fail(home: Home, source: dict[str, Any], file: str) -> None:
    price = {"source": source, "sockets": {"do": "do"}}
    home.apply({"version": 1, "network": "shop", "processors": {"price": price}})
    failure = Failure(type="ZeroDivisionError", message="by zero", traceback=TRACE.format(file))
    made = stores.finished_commit(
        "1" * 32, socket="price.do", status=CallStatus.FAILED, failure=failure
    )
    home.control.store.traffic.recorder.commit([made])


async def repair(shown: Screen) -> None:
    await shown.until_shows("line 4: ZeroDivisionError: by zero")
    await shown.press("end", *"+1", "ctrl+s")
    await shown.until_shows("+ 4      return 100 / x+1")


@pytest.mark.slow
@pytest.mark.parametrize("view", ["graph", "errors"])
def test_failing_code_is_repaired(home: Home, view: str) -> None:
    fail(home, {"code": CODE}, "<code of price>")

    async def play(shown: Screen) -> None:
        shown.main_screen.run_command(view)
        await shown.until(lambda: shown.main_screen.view.view_name == view, "the view")
        await shown.ready()
        await shown.press("e")
        await repair(shown)
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")
        await shown.until(lambda: not shown.main_screen.drafts.all(), "no draft")
        assert shown.main_screen.view.view_name == view

    home.play(play, size=(80, 24))
    assert processors.find(home.control, "shop/price").spec.source.code == CODE.replace(
        "/ x", "/ x+1"
    )


@pytest.mark.slow
def test_a_file_is_repaired_and_keeps_its_encoding(home: Home, tmp_path: Path) -> None:
    file, text = tmp_path / "price.py", CODE.replace("\n", "\r\n")
    file.write_bytes(text.encode("utf-8-sig"))
    fail(home, {"path": str(tmp_path), "module": "price"}, str(file))

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("e")
        await shown.until_shows("edit the file")
        await shown.press("enter")
        await repair(shown)
        await shown.press("y")
        await shown.until_shows("saved price.py")

    home.play(play)
    assert file.read_bytes() == text.replace("/ x", "/ x+1").encode("utf-8-sig")


def test_a_line_that_was_changed_since_is_not_the_failing_one() -> None:
    assert failing_line(TRACE.format("<processor code>"), CODE.replace("100", "200")) == 0
    assert failing_line(TRACE.format("/lib/price.py"), CODE) == 0
