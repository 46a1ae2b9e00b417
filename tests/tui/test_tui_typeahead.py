"""Keys typed before a view has its first data are applied in order as soon as it has."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from threading import Event
from typing import Any

import pytest

from flowctl.errors import StateUnavailable
from flowctl.services.cluster import processors
from flowctl.services.control import Control, open_control
from flowctl.tui.core.listview import ListView
from tests.support import sample_cluster
from tests.support.screen import TIMEOUT, Home, Screen

Play = Callable[[Screen], Awaitable[None]]


class Slow:
    """A store whose answers can be held back."""

    def __init__(self, store: Any) -> None:
        self._store = store
        self.answers = Event()
        self.answers.set()
        self.lost = False

    def __getattr__(self, name: str) -> Any:
        assert self.answers.wait(TIMEOUT)
        if self.lost:
            raise StateUnavailable("the database does not answer")
        return getattr(self._store, name)


@pytest.fixture
def store(home: Home) -> Slow:
    """The store of the cockpit."""
    return Slow(home.control.store)


@pytest.fixture
def play(home: Home, store: Slow) -> Callable[[Play], None]:
    """Open the cockpit over the store."""

    @contextmanager
    def open_() -> Iterator[Control]:
        with open_control(home.settings, clock=home.clock) as control:
            yield replace(control, store=store)  # type: ignore[arg-type]

    return lambda act: home.play(act, opener=open_, size=(140, 30))


@pytest.mark.slow
def test_keys_are_applied_in_order_through_several_views(
    play: Callable[[Play], None], store: Slow
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        # Networks, into the network, the last processor, its description, scrolled to the end.
        await screen.press("~", "enter", "G", "d")
        assert screen.main_screen.view.view_name == "networks"
        store.answers.set()
        await screen.until_shows("▸ processor shop/store describe")

    play(act)


@pytest.mark.slow
def test_the_cursor_moves_and_a_change_is_for_the_row_it_reaches(
    play: Callable[[Play], None], store: Slow, home: Home
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "j", "+", "enter")
        store.answers.set()
        await screen.until_shows("shop/parse scaled to concurrency 3")
        assert processors.find(home.control, "shop/parse").spec.concurrency == 3

    play(act)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "shown"),
    [("describe", "processor shop/mail describe"), ("stop", "$ flowctl stop shop/mail")],
)
def test_a_command_about_the_object_under_the_cursor_waits_for_it(
    play: Callable[[Play], None], store: Slow, typed: str, shown: str
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "colon")
        await screen.type(typed)
        await screen.press("enter")
        store.answers.set()
        await screen.until_shows(shown)

    play(act)


@pytest.mark.slow
def test_buffered_keys_are_shown_and_escape_discards_them(
    play: Callable[[Play], None], store: Slow
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "j", "K")
        screen.clock.pass_by(2)
        screen.main_screen.tick()
        await screen.until_shows("waiting for data, then: j K   Esc discards")
        await screen.press("escape")
        await screen.until_gone("waiting for data")
        store.answers.set()
        await screen.until_shows("3 processors")
        await screen.press("j")
        assert screen.main_screen.panel is None
        row = screen.main_screen.view.target()
        assert row is not None
        assert row.name == "parse"

    play(act)


@pytest.mark.slow
def test_opening_another_view_does_not_wait_for_buffered_keys(
    play: Callable[[Play], None], store: Slow
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "j", "enter", "6")
        assert screen.main_screen.view.view_name == "queues"
        store.answers.set()
        await screen.until_shows("5 queues")
        await screen.press("g")
        assert screen.main_screen.view.view_name == "queues"

    play(act)


@pytest.mark.slow
def test_typeahead_does_not_answer_an_unseen_prompt(
    play: Callable[[Play], None], store: Slow, home: Home
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "K", "y")
        store.answers.set()
        await screen.until_shows("$ flowctl stop shop/mail")
        await screen.until_shows("ignored y: the confirmation was not on the screen yet")
        assert processors.find(home.control, "shop/mail").requested_status == "running"

    play(act)


@pytest.mark.slow
def test_keys_are_ignored_with_a_message_where_the_data_cannot_be_read(
    play: Callable[[Play], None], store: Slow
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("^", "j", "K")
        store.lost = True
        store.answers.set()
        await screen.until_shows("ignored j K: the data cannot be read")
        store.lost = False
        await screen.until_shows("3 processors")
        assert screen.main_screen.panel is None

    play(act)


@pytest.mark.slow
def test_search_typed_before_the_graph_loads_is_applied(
    play: Callable[[Play], None], store: Slow
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.press("2", "slash")
        await screen.type("store")
        await screen.press("enter")
        store.answers.set()
        await screen.until(lambda: screen.main_screen.view.target(), "a graph")
        target = screen.main_screen.view.target()
        assert target is not None
        assert target.name.startswith("store")

    play(act)


@pytest.mark.slow
def test_page_size_is_known_at_the_first_key_press(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def act(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("6 processors")
        await screen.press("6")
        screen.main_screen.take("^", "^")  # its last data is shown at once, before the layout
        view = screen.main_screen.view
        assert isinstance(view, ListView)
        while not view.answered:
            await asyncio.sleep(0)
        screen.main_screen.take("pagedown", None)
        await screen.press("k")
        assert view.grid.at == view.grid.page - 1

    home.play(act, size=(100, 8))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("view", "row"), [("errors", "no failures"), ("processors", "parse"), ("graph", "parse")]
)
def test_a_view_says_that_it_is_loading_until_it_has_data(
    play: Callable[[Play], None], store: Slow, view: str, row: str
) -> None:
    async def act(screen: Screen) -> None:
        store.answers.clear()
        await screen.type(f":{view}")
        await screen.press("enter")
        assert "loading…" not in screen.text

        screen.clock.pass_by(1)
        screen.main_screen.tick()
        await screen.until_shows("loading…")

        store.answers.set()
        await screen.until_gone("loading…")
        await screen.until(lambda: row in "".join(screen.content()), "the data")

    play(act)
