"""`e`: the text of an object in an editor, its plan, a yes, and z."""

from collections.abc import Callable

from flowctl.tui.app import CockpitOptions
from tests.screen import Home, Screen


def editor(screen: Screen, *changes: tuple[str, str]) -> list[str]:
    """Have an editor make these changes, one a time it is opened; return what it was shown."""
    pages: list[str] = []

    def edit(text: str) -> str:
        before, after = changes[len(pages)]
        pages.append(text)
        assert before in text
        return text.replace(before, after)

    opener: Callable[[str], str] = edit
    screen.main_screen.object_editor.open = opener
    return pages


def test_an_edit_shows_its_plan_and_is_applied_by_y(home: Home) -> None:
    async def play(screen: Screen) -> None:
        pages = editor(
            screen, ("concurrency: 2", "concurrency: 6"), ("concurrency: 2", "concurrency: 6")
        )
        await screen.press("5")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("Apply this plan?")
        assert "concurrency: 2 -> 6" in screen.text
        assert "$ flowctl edit processor/shop/" in screen.text
        assert "def do(x)" in pages[0]
        await screen.press("enter")  # Enter alone is a no
        await screen.until_gone("Apply this plan?")
        await screen.press("e")
        await screen.until_shows("Apply this plan?")
        await screen.press("y")
        await screen.until_shows("network shop edited: 0 added, 1 changed")
        slots = {p.name: p.spec.concurrency for p in home.control.store.flows.processors()}
        assert sorted(slots.values()) == [2, 2, 6]
        await screen.press("z")
        await screen.until_shows("undone: edit")

    home.play(play)


def test_invalid_edit_is_reported_and_reopened(home: Home) -> None:
    async def play(screen: Screen) -> None:
        pages = editor(
            screen, ("concurrency: 2", "concurency: 2"), ("concurency: 2", "concurrency: 3")
        )
        await screen.press("5")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("has errors")
        assert 'unknown key "concurency" (did you mean "concurrency"?)' in screen.text
        await screen.press("y")
        await screen.until_shows("Apply this plan?")
        assert 'unknown key "concurency"' in pages[1]
        await screen.press("escape")
        await screen.until_gone("Apply this plan?")

    home.play(play)


def test_editing_without_a_terminal_is_reported(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("5")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("no terminal is available for an editor")

    home.play(play)


def test_read_only_user_cannot_edit(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("5")
        await screen.until_shows("3 processors")
        await screen.press("e")
        await screen.until_shows("read-only")

    home.play(play, wishes=CockpitOptions(readonly=True))
