"""Views of framed panels: focus, tabs, enlarging and the mouse."""

from collections.abc import Mapping

import pytest
from msgspec.structs import replace
from textual.geometry import Region

from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.lines import line
from flowctl.services.queues import queues
from flowctl.tui.core.dashboard import Dashboard, Sheet, Tile, columns
from flowctl.tui.core.view_history import ViewLocation
from tests.support import stores
from tests.support.screen import Home, Screen


class Three(Dashboard):
    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.set_tiles(*map(self.numbers, ("one", "two", "six")))

    def numbers(self, name: str) -> Tile:
        return Tile(name, Sheet(lambda w, _h: [line(f"{name} {n} in {w}") for n in range(99)]))

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        left, right = columns(area, 40, 1.0)
        return dict(zip(self.tiles, (left, right, right), strict=True))


@pytest.mark.slow
def test_focus_tabs_and_enlarging(home: Home) -> None:
    async def play(screen: Screen) -> None:
        view = Three(ViewLocation("library"))
        screen.main_screen.mount_view(view)
        await screen.until_shows("two 0 in 56")
        assert "one 0 in 36" in screen.text
        assert "[two] · six" in screen.text
        await screen.press("tab", "tab", "j")
        await screen.until_shows("six 1 in 56")
        assert "six 0" not in screen.text
        assert "two 0" not in screen.text
        await screen.press("=")
        await screen.until_shows("six 1 in 96")
        assert "one 0" not in screen.text
        await screen.press("escape", "tab")
        await screen.until_shows("six 1 in 56")
        assert view.focused_tile.name == "one"
        await screen.pilot.click(offset=(44, view.region.y))
        await screen.until_shows("two 0 in 56")
        await screen.pilot.click(offset=(5, view.region.y + 4))
        assert view.focused_tile.name == "one"

    home.play(play)


@pytest.mark.slow
def test_no_scroll_bar_remains_when_a_panel_shrinks_with_its_content(home: Home) -> None:
    async def play(screen: Screen) -> None:
        view = Three(ViewLocation("library"))
        view.set_tiles(
            *(Tile(name, Sheet(lambda _w, h: [line(f"{h} high")] * h)) for name in "abc")
        )
        screen.main_screen.mount_view(view)
        await screen.until_shows("25 high")
        await screen.pilot.resize_terminal(100, 24)
        await screen.until(lambda: screen.text.count("19 high") == 38, "both panels")
        await screen.press()
        assert "┃" not in screen.text

    home.play(play)


TRACE = 'Traceback (most recent call last):\n  File "shop.py", line 5, in do\n    PRICES[item]\nKeyError: 1'
DEAD = "shop.store.do.dead"


@pytest.fixture
def failing(home: Home) -> Home:
    """`store` has two dead letters."""
    queues.ensure(home.control, [DEAD, "shop.store.do"])
    for name in ("a" * 32, "b" * 32):
        failure = Failure(type="KeyError", message="1", traceback=TRACE)
        commit = stores.finished_commit(
            name, network="shop", socket="store.do", status=CallStatus.FAILED, failure=failure
        )
        home.control.store.traffic.recorder.commit([replace(commit, given=keep(Value(b'"mug"')))])
        letter = Message(id=name, run_id=name, body=b'"mug"', origin="shop.store.do")
        stores.enqueue(home.control, [Outgoing(queue=DEAD, message=letter)])
    return home


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "keys"), [((120, 40), ()), ((80, 24), ("m",)), ((80, 24), ("enter",))]
)
def test_failing_card_shows_its_cause_and_retries_after_a_question(
    failing: Home, size: tuple[int, int], keys: tuple[str, ...]
) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("2")
        await screen.until_shows("2 dead letters ─╮")
        await screen.press("right", "right", *keys)
        for text in ("PRICES[item]", 'input "mug"', "Q retry all 2"):
            await screen.until_shows(text)
        await screen.press("Q")
        await screen.until_shows("retry 1 socket")
        await screen.press("y")
        await screen.until_shows("2 messages sent back")

    failing.play(play, size=size)
    assert not queues.count_waiting(failing.control, [DEAD])


@pytest.mark.slow
def test_the_graph_returns_after_the_terminal_was_tiny(failing: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("2")
        await screen.until_shows("store has dead letters")
        await screen.press("n")
        await screen.until_shows("PRICES[item]")
        for size in ((10, 3), (4, 20), (1, 1), (120, 40)):
            await screen.pilot.resize_terminal(*size)
        await screen.until_shows("2 dead letters ─╮")

    failing.play(play, size=(120, 40))


@pytest.mark.slow
def test_page_of_a_dead_letter_shows_its_traceback(failing: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(f":peek q/{DEAD}")
        await screen.press("enter")
        await screen.until_shows("2 messages")
        await screen.press("enter")
        await screen.until_shows("PRICES[item]")

    failing.play(play)
