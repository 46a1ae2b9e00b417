"""The panels below the lists of tasks, errors, queues and hosts follow the cursor without a key."""

from datetime import timedelta

import pytest

from flowctl.model.cluster.journal import Difference, Entry
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.values import Value
from flowctl.model.cluster.reports import Sample
from flowctl.model.states import CallStatus
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.screen import Home, Screen

pytestmark = pytest.mark.slow
SIZES = pytest.mark.parametrize("size", [(80, 24), (150, 44)])
TRACE = """Traceback (most recent call last):
  File "shop.py", line 1, in do
    def do(x): return x
{}: bad row
"""


@pytest.fixture
def failed(home: Home) -> Home:
    """Two tasks, each with a failed call; the first version is within their charts."""
    store = home.control.store
    queues.declare(home.control, queues.specs_of(store.flows.sockets(), store.flows.plugs()))
    for number, (socket, kind) in enumerate((("parse.do", "KeyError"), ("mail.do", "OSError"))):
        failure = Failure(type=kind, message="bad row", traceback=TRACE.format(kind))
        made = stores.finished_commit(
            f"{number:032x}", socket=socket,
            status=CallStatus.FAILED, failure=failure, run_id=f"{number:032x}",
        )  # fmt: skip
        made.given = keep(Value(b'"for %s"' % socket.encode()))
        store.traffic.recorder.commit([made])

    change = (Difference(kind="processor", name="parse", before=None, after={}),)
    store.journal.add(
        Entry(at=home.clock.now(), who="ann", interface="cli", command="", action="apply", network="shop", differences=change)
    )  # fmt: skip
    store.scheduling.sample(
        [
            Sample(at=home.clock.now() - timedelta(seconds=ago), kind="queue", object=socket.queue, metric="ready", value=7.0)
            for socket in store.flows.sockets()
            for ago in (60, 0)
        ]
    )  # fmt: skip
    return home


async def select(screen: Screen, view: str, name: str) -> None:
    screen.main_screen.command_line.run(view)
    await screen.until_shows(name)
    await screen.press("/", *name, "enter")


@SIZES
def test_the_selected_error_shows_its_traceback_code_and_input(
    failed: Home, size: tuple[int, int]
) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run("errors")
        await screen.until_shows('"for mail.do"')
        for text in ("OSError: bad row", "raised at shop.py:1 in do", "▶ def do(x): return x"):
            assert text in screen.text

        await screen.press("j")
        assert "for mail.do" not in screen.text
        await screen.until_shows('"for parse.do"')
        assert "KeyError: bad row" in screen.text

    failed.play(play, size=size)


@SIZES
def test_the_selected_task_shows_its_charts_calls_and_failures(
    failed: Home, size: tuple[int, int]
) -> None:
    async def play(screen: Screen) -> None:
        await select(screen, "tasks", "parse")
        for text in ("shop@1↑", "✗", 'input "for parse.do"'):
            await screen.until_shows(text)
        assert "OSError" not in screen.text

    failed.play(play, size=size)


def test_a_panel_is_enlarged_and_the_keys_still_act_on_the_row(failed: Home) -> None:
    async def play(screen: Screen) -> None:
        await select(screen, "errors", "KeyError")
        await screen.until_shows('"for parse.do"')

        await screen.press("tab", "=")
        await screen.until(lambda: "for parse.do" not in screen.text, "only the traceback")
        await screen.press("escape")
        await screen.until_shows('"for parse.do"')
        assert "/KeyError" in screen.text

        await screen.press("Q")
        await screen.until_shows("--socket parse.do --type KeyError")

    failed.play(play)
