"""Alerts: counted wherever one is, the news once, the overview, and a way to what they are about."""

import pytest
from msgspec.structs import replace

from flowctl.model.cluster.alerts import Alert
from flowctl.tui.app import CockpitOptions
from tests.support.screen import Home, Screen


def alert(home: Home, name: str = "parse") -> Alert:
    return Alert(
        rule="no-worker", kind="processor", network="shop", object=name, severity="critical",
        at=home.clock.now(), value=0.0,
        sentence=f"shop/{name} has had no executor for 30s",
    )  # fmt: skip


@pytest.mark.slow
def test_existing_alerts_are_counted_and_new_ones_are_announced(home: Home) -> None:
    home.control.store.alerts.change([alert(home)], [])

    async def play(screen: Screen) -> None:
        rung: list[bool] = []
        screen.app.bell = lambda: rung.append(True)  # type: ignore[method-assign]
        notifier = screen.main_screen.alert_notifier
        await screen.until(lambda: notifier.count == 1, "the first alert")
        assert "alert: " not in screen.text
        home.control.store.alerts.change([alert(home, "mail")], [])
        screen.clock.pass_by(6)
        screen.main_screen.tick()
        await screen.until_shows("alert: shop/mail has had no executor for 30s")
        assert (notifier.count, rung) == (2, [True])
        home.control.store.alerts.change([], [alert(home), alert(home, "mail")])
        screen.clock.pass_by(6)
        screen.main_screen.tick()
        await screen.until(lambda: not notifier.count, "no alerts")

    home.play(play, wishes=CockpitOptions(bell=True))


@pytest.mark.slow
def test_alerts_link_to_their_object_and_appear_in_the_feed(home: Home) -> None:
    home.control.store.alerts.change([alert(home)], [])

    async def play(screen: Screen) -> None:
        await screen.type(":alerts")
        await screen.press("enter")
        await screen.until_shows("1 alert")
        assert "critical" in screen.text
        await screen.press("d")
        await screen.until_shows("processor shop/parse describe")
        await screen.press('"')
        await screen.until_shows("raised shop/parse has had no executor")

    home.play(play)


@pytest.mark.slow
def test_overview_shows_alerts_not_covered_by_other_findings(home: Home) -> None:
    full = alert(home)
    other = Alert(
        rule="host-disk", kind="agent", network="", object="h9", severity="critical",
        at=home.clock.now(), value=97.0, sentence="h9 uses 97% of its disk: above 95% for 1m",
    )  # fmt: skip
    home.control.store.alerts.change([full, other], [])

    async def play(screen: Screen) -> None:
        await screen.press("1")
        await screen.until_shows("h9 uses 97% of its disk")
        assert screen.text.count("shop/parse") == 1

    home.play(play)


@pytest.mark.slow
def test_alert_without_an_object_opens_its_own_description(home: Home) -> None:
    deaf = Alert(
        rule="adaptor-failing", kind="adaptor", network="", object="file:///events", severity="warning",
        at=home.clock.now(), value=31.0, sentence="file:///events has accepted no events for 31s: disk full",
    )  # fmt: skip
    home.control.store.alerts.change([deaf], [])

    async def play(screen: Screen) -> None:
        await screen.type(":alerts")
        await screen.press("enter")
        await screen.until_shows("1 alert")
        await screen.press("d")
        await screen.until_shows("alert adaptor-failing:file:///events describe")
        await screen.until_shows("what      file:///events has accepted no events")

    home.play(play)


@pytest.mark.slow
def test_header_counts_the_problems_of_the_overview_in_every_view(home: Home) -> None:
    async def play(screen: Screen) -> None:
        before = screen.main_screen.view.reading.value.failures
        assert f"✗ {before} problem" in screen.lines()[0]
        await screen.press("^")
        await screen.ready()
        home.control.store.alerts.change([replace(alert(home), rule="own")], [])
        screen.clock.pass_by(6)
        await screen.read_again()
        screen.main_screen.tick()
        await screen.until_shows(f"✗ {before + 1} problems")
        await screen.pilot.click(offset=(screen.lines()[0].index("      ") + 3, 0))
        assert (screen.main_screen.view.view_name, screen.main_screen.panel) == ("processors", None)
        await screen.pilot.click(offset=(screen.lines()[0].index("problems"), 0))
        await screen.until(lambda: screen.main_screen.view.view_name == "overview", "the overview")
        await screen.read_again()
        assert screen.main_screen.view.reading.value.failures == before + 1

    home.play(play)


@pytest.mark.slow
def test_a_stalled_processor_is_marked_in_the_graph_with_its_call(home: Home) -> None:
    text = "shop/parse is stalled: call 0123456789ab hangs"
    home.control.store.scheduling.acquire("test", 1e6)
    home.control.store.alerts.change([replace(alert(home), rule="no-progress", sentence=text)], [])

    async def play(screen: Screen) -> None:
        await screen.press("2")
        await screen.until_shows("✗ stalled")
        await screen.press("1")
        await screen.until_shows(text)

    home.play(play)
