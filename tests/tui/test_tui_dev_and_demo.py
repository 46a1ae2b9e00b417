"""The cockpit under `flowctl dev` and `flowctl demo`."""

from pathlib import Path
from queue import SimpleQueue

import pytest

from flowctl.model.calls.messages import Failure
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.model.states import CallStatus
from flowctl.tui.app import CockpitOptions
from flowctl.tui.widgets.code_panel import CodePanel
from tests.support import stores
from tests.support.screen import Home, Screen

DEV = CockpitOptions(statuses=SimpleQueue())
TASKS = "from rates import Rates\n\ndef mail(n): ...\n\ndef price(n):\n    return Rates().of(n)\n"
RATES = "class Rates:\n    def of(self, n):\n        return library.get(n)\n"
TRACEBACK = """Traceback (most recent call last):
  File "/cache/1f3a/tasks.py", line 6, in price
    return Rates().of(n)
  File "/cache/1f3a/rates.py", line 3, in of
    return library.get(n)
  File "/env/site-packages/library/tasks.py", line 9, in get
    raise KeyError(n)
KeyError: 7
"""


async def edit(shown: Screen) -> CodePanel:
    await shown.press("e")
    await shown.until_shows("Code of tasks")
    panel = shown.main_screen.panel
    assert isinstance(panel, CodePanel)
    return panel


@pytest.mark.slow
def test_e_opens_the_failing_line_of_the_project_or_the_task(home: Home, tmp_path: Path) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    (tmp_path / "rates.py").write_text(RATES)
    source = Source(kind=SourceKind.PROJECT, project=str(tmp_path), module="tasks")
    tasks = stores.processor("tasks", "mail", "price", source=source, typed=True)
    stores.apply(home.control.store, NetworkSpec(name="app", processors=(tasks,)))
    failed = stores.finished_commit(
        "c1", network="app", socket="tasks.price", status=CallStatus.FAILED, result=None,
        failure=Failure(type="KeyError", message="7", traceback=TRACEBACK),
    )  # fmt: skip
    home.control.store.traffic.recorder.commit([failed])

    async def play(shown: Screen) -> None:
        shown.main_screen.command_line.run("graph app")
        await shown.until_shows("KeyError")
        panel = await edit(shown)
        assert (panel.text, panel.area.cursor_location) == (RATES, (2, 8))
        await shown.press("end", "space", "#", "ctrl+s")
        await shown.until_shows("Save this file")
        await shown.press("y")
        await shown.until_shows("saved rates.py")
        assert (tmp_path / "rates.py").read_text().endswith("library.get(n) #\n")
        await shown.press("g")
        panel = await edit(shown)
        assert (panel.text, panel.area.cursor_location) == (TASKS, (2, 0))

    home.play(play, wishes=DEV)


@pytest.mark.slow
def test_quitting_under_dev_announces_that_the_instance_stops(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await shown.press("q")
        await shown.until_shows("The instance of flowctl dev stops")
        await shown.press("n", "0")
        await shown.type("quit")
        await shown.until_shows("quit; the instance of flowctl dev stops")

    home.play(play, wishes=DEV)


@pytest.mark.slow
def test_enter_accepts_the_tour(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await shown.until_shows("Take a tour")
        await shown.press("enter")
        await shown.until_shows("Tour 1/5")

    home.play(play, wishes=CockpitOptions(tour=True))


@pytest.mark.slow
def test_declined_tour_starts_by_its_command(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await shown.until_shows("Take a tour")
        await shown.press("n")
        assert "Tour 1/5" not in shown.text
        await shown.type(":tour")
        await shown.press("enter")
        await shown.until_shows("Tour 1/5")

    home.play(play, wishes=CockpitOptions(tour=True))
