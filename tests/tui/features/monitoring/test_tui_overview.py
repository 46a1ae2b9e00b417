"""The overview: what is wrong comes first, and every line leads to what it is about."""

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


async def at_overview(screen: Screen) -> None:
    await screen.press("1")
    await screen.until(lambda: screen.main_screen.view.view_name == "overview", "the overview")
    await screen.ready()
    await screen.until_shows(" problems")
    await screen.until_shows("throughput")


def here(screen: Screen) -> str:
    target = screen.main_screen.view.target()
    return f"{target.kind} {target.address}" if target else ""


async def down_to(screen: Screen, key: str) -> None:
    await screen.until(lambda: here(screen), "a line under the cursor")
    await screen.press("g")
    for _ in range(40):
        if here(screen) == key:
            return
        await screen.press("j")
    raise AssertionError(f"{key} is not in the overview\n{screen.text}")


@pytest.mark.slow
def test_problems_come_first_with_their_reason(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        lines = screen.lines()
        assert lines[3].startswith("│ ✗ ")
        text = "\n".join(lines[3:14])
        assert "agent h3 is suspect" in text
        assert (
            "orders/mail is in error, concurrency 0 of 1: mail.deploy1 on h2: ImportError: no module smtp"
            in text
        )
        assert "3 dead letters in orders.mail.send.dead" in text
        assert (
            "of orders/enrich.one failed in the last minute, the last with ValueError: no price"
            in text
        )
        assert screen.text.index("✗ orders/mail") < screen.text.index("▲ ")

    busy.play(play, size=(120, 50))


@pytest.mark.slow
@pytest.mark.parametrize("readonly", [False, True])
def test_repair_key_is_shown_where_it_is_available(busy: Home, *, readonly: bool) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        assert ("Q retries them" in screen.text) is not readonly
        await screen.press("0")
        await screen.until_shows("dead letters")
        assert ("Q retries them" in screen.text) is not readonly
        await screen.press("escape", "^")
        await screen.until_shows("6 processors")
        await screen.press("?")
        await screen.until_shows("Keys in processors")
        assert ("read-only mode: changes are disabled" in screen.text) is readonly

    busy.play(play, size=(120, 50), wishes=CockpitOptions(readonly=readonly))


@pytest.mark.slow
def test_overflow_is_indicated(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        assert "┃" in screen.lines()[3]
        await screen.press("=")
        await screen.until_shows("1,204 messages waiting")

    busy.play(play, size=(80, 24))


@pytest.mark.slow
def test_n_jumps_to_the_next_problem_and_b_to_the_bottleneck(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        await screen.until(lambda: here(screen), "a line under the cursor")
        await screen.press("g")
        first = here(screen)
        await screen.press("n")
        second = here(screen)
        assert second != first
        await screen.press("N")
        assert here(screen) == first
        await screen.press("N")
        last = screen.main_screen.view.outline.item  # type: ignore[attr-defined]
        assert last.is_fault
        assert last.key != second
        await down_to(screen, "network orders")
        await screen.press("b")
        await screen.until(lambda: screen.main_screen.view.view_name == "graph", "the graph")

    busy.play(play, size=(120, 50))


@pytest.mark.slow
def test_all_sections_are_shown_with_sparklines(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        for title in ("throughput", "2 networks", "queues", "hosts"):
            assert f"╭─ {title} ─" in screen.text, title
        assert "lease" not in screen.text
        host = next(line for line in screen.lines() if "CPU  71%" in line)
        assert set("▁▂▃▄▅▆▇█").intersection(host.partition("CPU")[2].partition("mem")[0])
        await screen.until_shows("━ calls")

    busy.play(play, size=(120, 50))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "word"),
    [
        ("processor orders/mail", "graph"), ("queue orders.mail.send.dead", "graph"),
        ("agent h1", "workers"), ("network orders", "processors"),
    ],
)  # fmt: skip
def test_every_line_opens_a_view_and_returns(busy: Home, key: str, word: str) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        await down_to(screen, key)
        await screen.press("enter")
        await screen.until(
            lambda: screen.main_screen.view.view_name == word, f"{key} leads to {word}"
        )
        await screen.ready()
        await screen.press("escape")
        await screen.until(lambda: screen.main_screen.view.view_name == "overview", "back")
        await screen.until(lambda: here(screen) == key, "the cursor is where it was")

    busy.play(play, size=(120, 40))


@pytest.mark.slow
def test_moving_filtering_and_staging(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        first = await screen.until(lambda: here(screen), "a line under the cursor")
        await screen.press("G")
        last = here(screen)
        assert last == "agent h3"
        await screen.press("k", "up", "pageup", "left_parenthesis", "g")
        assert here(screen) == first
        await screen.press("pagedown", "right_parenthesis", "down", "end", "home")
        assert here(screen) == first
        await screen.type("/mail")
        await screen.press("enter")
        assert "/mail" in screen.heading
        assert "h3" not in screen.text
        await screen.press("plus", "plus")
        await screen.until_shows("1→3")
        await screen.press("escape", "escape", "g")
        await screen.until_shows("agent h3")
        await screen.press("Y")
        await screen.until_shows("copied: flowctl status")

    busy.play(play, size=(100, 24))


@pytest.mark.slow
def test_staged_changes_are_applied_in_the_overview(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        await down_to(screen, "processor orders/mail")
        await screen.press("plus", "enter")
        await screen.until_shows("orders/mail scaled to concurrency 2")
        assert processors.find(busy.control, "orders/mail").spec.concurrency == 2

    busy.play(play, size=(100, 24))


@pytest.mark.slow
def test_empty_cluster_shows_how_to_get_started(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_overview(screen)
        assert "no active scheduler: no workers are placed, no schedules run" in screen.text
        assert "no running agent" in screen.text
        assert "no hosts; start one with flowctl up -d" in screen.text
        await screen.until_shows("no data")

    home.play(play, size=(100, 40))
