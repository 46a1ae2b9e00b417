"""Alerts: a badge wherever one is, the news once, the pulse, and a way to what they are about."""

from flowctl.model.cluster.alerts import Alert
from flowctl.tui.app import CockpitOptions
from tests.screen import Home, Screen


def alert(home: Home, name: str = "parse") -> Alert:
    return Alert(
        rule="no-worker", kind="processor", network="shop", object=name, severity="critical",
        at=home.clock.now(), value=0.0,
        sentence=f"shop/{name} has had no executor for 30s",
    )  # fmt: skip


def test_existing_alerts_are_a_badge_and_new_ones_are_announced(home: Home) -> None:
    home.control.store.alerts.change([alert(home)], [])

    async def play(screen: Screen) -> None:
        rung: list[bool] = []
        screen.app.bell = lambda: rung.append(True)  # type: ignore[method-assign]
        await screen.until_shows("! 1 alert ")
        assert "alert: " not in screen.text
        home.control.store.alerts.change([alert(home, "mail")], [])
        screen.clock.pass_by(6)
        screen.main_screen.tick()
        await screen.until_shows("! 2 alerts")
        assert "alert: shop/mail has had no executor for 30s" in screen.text
        assert rung == [True]
        home.control.store.alerts.change([], [alert(home), alert(home, "mail")])
        screen.clock.pass_by(6)
        screen.main_screen.tick()
        await screen.until_gone("2 alerts")

    home.play(play, wishes=CockpitOptions(bell=True))


def test_alerts_link_to_their_object_and_appear_in_the_feed(home: Home) -> None:
    home.control.store.alerts.change([alert(home)], [])

    async def play(screen: Screen) -> None:
        await screen.type(":alerts")
        await screen.press("enter")
        await screen.until_shows("1 alert")
        assert "critical" in screen.text
        await screen.press("d")
        await screen.until_shows("processor shop/parse describe")
        await screen.press("8")
        await screen.until_shows("raised shop/parse has had no executor")

    home.play(play)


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
        await screen.until_shows("sentence  file:///events has accepted no events")

    home.play(play)


def test_top_bar_opens_alerts_and_ignores_clicks_on_blanks(home: Home) -> None:
    home.control.store.alerts.change([alert(home)], [])

    async def play(screen: Screen) -> None:
        await screen.until_shows("! 1 alert ")
        await screen.pilot.click(offset=(screen.lines()[0].index("      ") + 3, 0))
        assert (screen.main_screen.view.word, screen.main_screen.panel) == ("pulse", None)
        await screen.pilot.click(offset=(screen.lines()[0].index("! 1 alert"), 0))
        await screen.until(lambda: screen.main_screen.view.word == "alerts", "the alerts")

    home.play(play)
