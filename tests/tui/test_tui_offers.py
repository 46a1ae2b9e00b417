"""What the cockpit offers does what it promises: keys, networks and the split view."""

import asyncio
import time
from itertools import count
from types import SimpleNamespace

import pytest

from flowctl.model.cluster.access import Role, Token
from flowctl.tui.app import CockpitOptions
from flowctl.tui.commands.helping import option_lines
from flowctl.tui.commands.rights import denied_actions
from flowctl.tui.registry import registry
from tests.support import screen
from tests.support.screen import Home, Screen
from tests.support.stores import NOON


def token(role: Role) -> Token:
    return Token(name="a", role=role, networks=(), created_by="b", created_at=NOON, expires_at=None)


@pytest.mark.slow
@pytest.mark.parametrize("role", [Role.OPERATOR, Role.DEVELOPER])
def test_only_developers_are_offered_to_pin(home: Home, role: Role) -> None:
    async def play(shown: Screen) -> None:
        await shown.until(lambda: shown.main_screen.alert_notifier._known is not None, "rights")
        await shown.press("%")
        await shown.until_shows("next metric")
        entries = [entry.text for entry, _ in option_lines(shown.main_screen, "")]
        offered = "A pin" in shown.text, any("charts.pin" in entry for entry in entries)
        assert offered == (role is Role.DEVELOPER,) * 2

    home.play(play, size=(120, 40), wishes=CockpitOptions(token=token(role)))


def test_denied_actions_exist(home: Home) -> None:
    denied = denied_actions(home.control.limit_to(token(Role.VIEWER)))
    assert set() < denied <= {action.id for action in registry()}
    assert {"call.replay", "call.again", "call.edit"} <= denied
    assert not denied_actions(home.control)


@pytest.mark.slow
def test_the_chosen_network_replaces_the_one_that_is_shown(home: Home) -> None:
    home.apply(screen.shop(["other"]) | {"network": "work"})

    async def play(shown: Screen) -> None:
        shown.main_screen.command_line.run(":graph network/shop")
        await shown.until_shows("─ mail ─")
        await shown.press("@", *"work", "enter")  # also a part of "all networks"
        assert shown.main_screen.network == "work"
        await shown.until_shows("━ other ━")

    home.play(play, size=(120, 40))


@pytest.mark.slow
def test_the_split_view_opens_in_a_process_that_stalls(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(shown: Screen) -> None:
        await shown.press("^")
        await shown.until_shows("3 processors")
        with monkeypatch.context() as patch:
            patch.setattr("textual.timer._time", SimpleNamespace(get_time=stalling))
            shown.main_screen.split_view.do_beside()
            await shown.until_shows("deployed concurrency")

    def stalling() -> float:
        """Let time pass only between the first two looks of the timer of the split view."""
        is_split = "set_timer" in repr(asyncio.current_task())
        return time.perf_counter() + (min(next(looks), 1) if is_split else 0)

    looks = count()
    home.play(play, size=(80, 24))
