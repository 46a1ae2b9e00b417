"""Every key of a listing, of a text and of the boxes."""

from pathlib import Path

import pytest

from flowctl.services.cluster import processors
from flowctl.tui.app import CockpitOptions
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.fixture
def busy(home: Home) -> Home:
    """Two networks in the middle of their day."""
    sample_cluster.fill(home.control)
    return home


def here(screen: Screen) -> str:
    target = screen.main_screen.view.target()
    return target.address if target else ""


async def at_processors(screen: Screen) -> None:
    await screen.press("^")
    await screen.until_shows("processors")
    await screen.until(lambda: here(screen), "rows")


@pytest.mark.slow
def test_the_cursor_moves(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        first = here(screen)
        grid = screen.main_screen.view.grid  # type: ignore[attr-defined]
        last = len(grid.rows) - 1
        for keys, at in (
            (("j",), 1), (("down",), 2), (("k",), 1), (("up",), 0), (("G",), last), (("g",), 0),
            (("end",), last), (("home",), 0), (("pagedown",), last), (("pageup",), 0),
            (("right_parenthesis",), last), (("left_parenthesis",), 0), (("ctrl+d",), last),
            (("ctrl+u",), 0), (("k",), 0),
        ):  # fmt: skip
            await screen.press(*keys)
            assert grid.at == at, keys
        assert here(screen) == first

    busy.play(play, size=(100, 16))


@pytest.mark.slow
def test_rows_are_sorted_filtered_and_widened(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("greater_than_sign")
        assert "NAME▲" in screen.content()[0]
        await screen.press("o")
        assert "NAME▼" in screen.content()[0]
        assert here(screen) == "orders/store", "who sorts sees the first"
        await screen.press("less_than_sign")
        assert "NAME▼" not in screen.content()[0]
        await screen.press("w")
        assert "RETRIES" in screen.content()[0]
        await screen.press("w", "F")
        assert "problems only" in screen.heading
        assert "enrich" not in "".join(screen.content()[1:6])
        await screen.press("F")
        await screen.type("/mail|store")
        assert "3 of 6 processors" in screen.heading
        await screen.press("enter", "escape")
        assert screen.heading.startswith("╭─ tasks · [6 processors]")

    busy.play(play, size=(160, 30))


@pytest.mark.slow
def test_marks_apply_to_visible_rows_and_hidden_marks_are_reported(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("space", "j", "V")
        assert "3 marked" in screen.heading
        await screen.press("U")
        assert "marked" not in screen.heading
        await screen.type("/orders")
        await screen.press("enter", "asterisk")
        assert "4 marked" in screen.heading
        await screen.press("escape")
        await screen.type("/parse")
        await screen.press("enter")
        assert "4 marked, 3 hidden" in screen.heading
        await screen.press("K")
        await screen.until_shows("stop 1 processor in orders")
        assert "not included: 3 marked, hidden by the filter" in screen.text
        await screen.press("n")
        assert "stop 1" not in screen.text
        await screen.press("escape")
        await screen.type("/!orders")
        await screen.press("enter", "P")
        await screen.until_shows("the filter hides all 4 marked rows")

    busy.play(play, size=(120, 30))


@pytest.mark.slow
def test_bulk_is_one_change_that_is_undone_at_once(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.type("/network=orders")
        await screen.press("enter", "asterisk", "P")
        await screen.until_shows("pause 4 processors")
        await screen.press("y")

        def requested_statuses() -> set[str]:
            found = processors.list_processors(busy.control, "orders")
            return {str(processor.requested_status) for processor in found}

        await screen.until(lambda: requested_statuses() == {"paused"}, "all are paused")
        await screen.until_shows("orders/store is paused")
        await screen.press("z")
        await screen.until(lambda: requested_statuses() == {"running"}, "all run again")
        await screen.until_shows("undone")
        await screen.press("Z")
        await screen.until(lambda: requested_statuses() == {"paused"}, "all are paused again")

    busy.play(play, size=(120, 30))


@pytest.mark.slow
def test_scaling_to_zero_prompts_and_escape_discards(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("minus", "escape")
        assert "2→1" not in screen.text
        await screen.press("minus", "minus", "minus")
        assert "2→0" in screen.text
        await screen.press("enter")
        await screen.until_shows("scale 1 processor")
        await screen.press("y")
        await screen.until_shows("scaled to concurrency 0")
        await screen.press("S")
        await screen.type("+3")
        await screen.press("enter")
        await screen.until_shows("scaled to concurrency 3")

    home.play(play)


@pytest.mark.slow
def test_destructive_action_requires_typing_the_name(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("D", "y", "enter")
        await screen.until_shows("the name does not match: nothing was done")
        assert len(processors.list_processors(home.control, "shop")) == 3
        await screen.press("enter")
        await screen.until_gone("the name does not match")
        assert len(processors.list_processors(home.control, "shop")) == 3
        await screen.press("D")
        await screen.type("mail")
        await screen.press("enter")
        await screen.until_shows("processor shop/mail deleted")

    home.play(play)


@pytest.mark.slow
def test_history_goes_back_forward_and_to_the_last(home: Home) -> None:
    async def play(screen: Screen) -> None:
        def word() -> str:
            return screen.main_screen.view.view_name

        await screen.press("^", "6")
        assert word() == "queues"
        for key, expected in (
            ("[", "processors"), ("[", "overview"), ("]", "processors"), ("`", "overview"),
            ("`", "processors"), ("~", "networks"),
        ):  # fmt: skip
            name = {"[": "left_square_bracket", "]": "right_square_bracket", "`": "grave_accent"}
            await screen.press(name.get(key, key))
            await screen.until(lambda expected=expected: word() == expected, expected)  # type: ignore[misc]

    home.play(play)


@pytest.mark.slow
def test_an_object_is_described_and_its_text_searched(home: Home, tmp_path: Path) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("j", "d")
        await screen.until_shows("deployed concurrency")
        assert "processor shop/parse describe" in screen.lines()[0]
        await screen.type("/queue")
        await screen.press("enter", "n", "N", "ampersand")
        assert "matching lines only" in screen.heading
        await screen.press("escape", "w", "right", "left", "G", "g")
        await screen.press("W")
        for _ in range(60):
            await screen.press("backspace")
        assert screen.main_screen.prompt.question is None
        await screen.press("+", "enter")
        await screen.until_shows("shop/parse scaled to concurrency 3")
        await screen.press("y")
        await screen.until_shows("kind: processor")
        await screen.press("Y")
        await screen.until_shows("copied: flowctl show processor shop/parse -o yaml")
        copied = home.settings.paths.cache / "copied"
        assert copied.read_text() == "flowctl show processor shop/parse -o yaml"
        await screen.press("c")
        await screen.until_shows("lines")
        await screen.press("escape")
        await screen.until_shows("3 processors")
        assert here(screen) == "shop/parse", "one comes back to where one was"

    home.play(play, size=(120, 20))


@pytest.mark.slow
def test_dialogs_open_scroll_and_close(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("question_mark")
        await screen.until_shows("Keys in overview")
        await screen.press("j", "pagedown", "k", "escape")
        await screen.press("semicolon")
        await screen.type("processors")
        await screen.press("down", "up", "enter")
        await screen.until(lambda: screen.main_screen.view.view_name == "processors", "the view")
        await screen.press("0")
        await screen.type("sockets")
        await screen.press("enter")
        await screen.until_shows("3 sockets")
        await screen.press("at")
        await screen.until_shows("> ")
        await screen.until_shows("shop")
        await screen.type("shop")
        await screen.press("enter")
        await screen.until(lambda: screen.main_screen.network == "shop", "the network")
        await screen.press("H")
        await screen.until_shows("Messages")
        await screen.press("escape", "f")
        assert "flowctl" not in screen.lines()[0]
        await screen.press("f", "r")
        assert "flowctl" in screen.lines()[0]
        await screen.press("q")
        await screen.until_shows("Quit the cockpit?")
        await screen.press("y")

    home.play(play)


@pytest.mark.slow
def test_help_is_searched(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("?")
        await screen.until_shows("Keys in processors")
        await screen.type("/ROLLB")
        assert "no match" in screen.text
        await screen.press(*["backspace"] * 5)
        await screen.type("estart")
        assert "restart the workers" in screen.text
        assert "Esc close" in screen.text
        assert "mark all rows that match the filter" not in screen.text
        await screen.press("escape")
        assert "mark" not in screen.content()[1]
        await screen.until_shows("Inspect")
        await screen.press("escape")
        await screen.until_gone("Keys in processors")

    home.play(play)


@pytest.mark.slow
def test_ctrl_c_twice_quits(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("ctrl+c")
        await screen.until_shows("press Ctrl-C again to quit")
        await screen.press("ctrl+c")
        await screen.until(lambda: screen.app._exit, "the end")

    home.play(play)


@pytest.mark.slow
@pytest.mark.parametrize(("ends", "leaves"), [(":quit", False), (":q!", True)])
def test_staged_changes_are_not_discarded_without_confirmation(
    home: Home, ends: str, leaves: bool
) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("plus")
        await screen.type(ends)
        await screen.press("enter")
        if not leaves:
            await screen.until_shows(f"will be lost: {here(screen)} 2→3")
            assert not screen.app._exit
            await screen.press("y")
        await screen.until(lambda: screen.app._exit, "the end")

    home.play(play)


@pytest.mark.slow
def test_read_only_user_cannot_stage_changes(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.press("plus")
        await screen.until_shows("read-only mode: changes are disabled")
        assert not screen.main_screen.stage

    home.play(play, wishes=CockpitOptions(readonly=True))


@pytest.mark.slow
def test_inactive_key_shows_the_reason(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        for key, why in (
            (
                "t",
                "t does nothing on a processor; on an approval, call, failure, message, run: timeline",
            ),
            ("i", "i does nothing here; in graphs: choose the numbers shown on the lines"),
            ("tab", "Tab does nothing here; in dashboards, runs, events: next panel"),
            ("_", "_ does nothing; ? shows the keys"),
        ):
            await screen.press(key)
            assert why in screen.message
        await screen.type("/nobody")
        await screen.press("enter", "+")
        assert "+ does nothing without a selection" in screen.message

    home.play(play)


@pytest.mark.slow
def test_a_filter_fills_the_page_from_above(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("6")
        await screen.until(lambda: here(screen), "rows")
        await screen.press("G")
        last = here(screen)
        await screen.press("/", *"name=orders*", "enter")
        await screen.until_shows(" of ")
        grid = screen.main_screen.view.grid  # type: ignore[attr-defined]
        assert len(grid.rows) > 3
        assert here(screen) != last
        assert screen.content()[1].split()[0] == grid.rows[0].cells[0]

    busy.play(play, size=(120, 40))


@pytest.mark.slow
def test_empty_list_shows_the_reason(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.type("/nobody")
        await screen.press("enter")
        await screen.until_shows("the filter hides 3 processors")
        assert "Esc clears the filter" in screen.text
        await screen.press("escape", "enter")
        await screen.until_shows("no workers: ")
        await screen.type(":alerts")
        await screen.press("enter")
        await screen.until_shows("no active alerts")

    home.play(play)


@pytest.mark.slow
def test_the_mouse_may_be_used(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_processors(screen)
        await screen.pilot.click(offset=(5, 5))
        assert here(screen) == "shop/parse"
        await screen.pilot.double_click(offset=(5, 6))
        await screen.until(lambda: screen.main_screen.view.view_name == "workers", "it opened")

    home.play(play)


@pytest.mark.slow
def test_theme_is_applied(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.type(":theme light")
        await screen.press("enter")
        await screen.until(lambda: screen.app.color_theme.name == "light", "the theme")
        await screen.type(":theme pink")
        await screen.press("enter")
        await screen.until_shows('unknown theme "pink"')

    home.play(play, wishes=CockpitOptions(theme="dark"))


@pytest.mark.slow
def test_filter_persists_after_returning_to_a_view(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^", "/", *"name=mail", "enter")
        await screen.until_shows("1 of 3 processors")
        await screen.press("d")
        await screen.until_shows("processor shop/mail describe")
        await screen.ready()
        await screen.press("escape")
        await screen.until_shows("1 of 3 processors")
        assert "/name=mail" in screen.heading
        await screen.press("escape")
        await screen.until_shows("3 processors")

    home.play(play)
