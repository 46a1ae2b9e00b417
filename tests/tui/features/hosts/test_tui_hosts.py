"""The hosts: gauges, who runs where, charts over time, and what can be done to an agent."""

import pytest

from flowctl.model.states import AgentStatus
from flowctl.services.cluster import fleet
from flowctl.tui.app import CockpitOptions
from tests.support import sample_cluster
from tests.support.screen import Home, Screen
from tests.support.stores import beat


@pytest.fixture
def busy(home: Home) -> Home:
    """Two networks in the middle of their day."""
    sample_cluster.fill(home.control)
    return home


async def at_hosts(screen: Screen) -> None:
    await screen.press("7")
    await screen.until_shows("3 hosts")


@pytest.mark.slow
def test_gauges_and_the_last_sentence_fit_into_80_columns(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_hosts(screen)
        row = next(line for line in screen.content() if line.startswith(" h1"))
        for expected in ("running", "71%", "75%", "40%", "5.2", "6 workers ready", "█"):
            assert expected in row, expected
        assert "10 of 20 slots in use" in screen.heading
        await screen.press("greater_than_sign")
        await screen.type("/cpu_percent>50")
        assert "h2" not in "\n".join(screen.content()[1:])

    busy.play(play, size=(80, 24))


@pytest.mark.slow
def test_slots_of_a_gone_host_are_not_counted(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_hosts(screen)
        beat(busy.control.store, "h4", slots=8, status=AgentStatus.STOPPED)
        await screen.read_again()
        await screen.until_shows("4 hosts")
        assert "10 of 20 slots in use" in screen.heading

    busy.play(play, size=(80, 24))


@pytest.mark.slow
def test_enter_shows_the_workers_of_a_host(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_hosts(screen)
        await screen.press("enter")
        await screen.until_shows("3 workers")
        rows = "\n".join(screen.content()[1:])
        assert "h1.orders.enrich.worker.1" in rows
        assert "50%" in rows
        assert "MiB" in rows
        assert "h2." not in rows
        await screen.press("escape")
        await screen.until_shows("3 hosts")

    busy.play(play, size=(140, 24))


@pytest.mark.slow
def test_a_host_is_drained_and_resumed(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_hosts(screen)
        await screen.press("P")
        await screen.until_shows("agent h1 accepts no new work")
        assert fleet.agent(busy.control, "h1").requested_status == "paused"
        await screen.until(
            lambda: (
                (target := screen.main_screen.view.target())
                and target.document["desired"] == "paused"
            ),
            "it is seen",
        )
        await screen.press("P")
        await screen.until_shows("agent h1 accepts new work")
        await screen.press("z")
        await screen.until_shows("undone: resume agent/h1")
        assert fleet.agent(busy.control, "h1").requested_status == "paused"

    busy.play(play, size=(80, 24))


@pytest.mark.slow
@pytest.mark.parametrize("word", ["hosts", "agents", "nodes", "top", "host", "ag"])
def test_every_alias_opens_the_hosts_view(busy: Home, word: str) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(f":{word}")
        await screen.until_shows("3 hosts")

    busy.play(play)


@pytest.mark.slow
def test_charts_have_axes_and_go_back_in_time(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        await at_hosts(screen)
        await screen.press("s")
        await screen.until_shows("CPU 43%")
        assert "last 1h" in screen.text
        assert "100%┤" in screen.text
        assert "11:00 " in screen.text
        assert any("⠀" < char <= "⣿" for char in screen.text)
        for span in ("6h", "24h", "15m"):
            await screen.press("apostrophe")
            await screen.until_shows(f" {span} ─")
        await screen.until_shows("11:45:00")
        await screen.press("s")
        assert screen.main_screen.view.view_name == "stats"

    busy.play(play, size=(80, 40))


@pytest.mark.slow
def test_charts_without_unicode_and_without_data(busy: Home) -> None:
    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":stats agent/h1")
        await screen.until_shows("CPU 43%")
        assert screen.text.isascii()
        screen.main_screen.command_line.run(":stats agent/h3")
        await screen.until_shows("No metrics yet")

    busy.play(play, size=(80, 24), wishes=CockpitOptions(ascii=True))
