"""The presets of keys, and the keys that go to what is wrong, wherever one is."""

import pytest

from flowctl.tui.app import CockpitOptions
from flowctl.tui.core import keymap
from flowctl.tui.registry import registry
from tests.support import sample_cluster
from tests.support.screen import Home, Screen


@pytest.mark.parametrize("name", keymap.PRESETS)
def test_preset_names_only_existing_actions(name: str) -> None:
    known = registry()
    assert [one for one in keymap.PRESETS[name] if known.get(one) is None] == []


def test_plain_preset_has_no_key_that_a_terminal_could_intercept() -> None:
    keys = keymap.load(registry(), None, "plain")
    bound = [key for action in registry() for key in keys.of(action)]
    assert [key for key in bound if "+" in key[:-1] or keymap.is_function_key(key)] == []


@pytest.mark.slow
def test_k9s_deletes_with_ctrl_d_after_confirmation_and_goes_back_with_minus(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.press("6")
        await screen.until_shows("queues")
        await screen.press("^")
        await screen.until_shows("6 processors")
        assert "+ _ scale" in screen.lines()[-1]
        await screen.press("ctrl+d")
        await screen.until_shows("delete 1 processor")
        await screen.press("enter")
        await screen.until_gone("delete 1 processor")
        assert len(list(home.control.store.flows.processors())) == 6
        await screen.press("minus")
        await screen.until(lambda: screen.main_screen.view.view_name == "queues", "the queues")

    home.play(play, wishes=CockpitOptions(keymap="k9s"))


@pytest.mark.slow
def test_vim_walks_by_h_and_l_and_has_logs_on_L(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.type(":tree")
        await screen.press("enter")
        await screen.until_shows("30 shown")
        await screen.press("h")
        await screen.until_shows("▸ orders")
        await screen.press("l", "l")
        await screen.until_shows("▾ orders")
        assert screen.main_screen.view.target().name == "enrich"  # type: ignore[union-attr]
        await screen.press("L")
        await screen.until(lambda: screen.main_screen.view.view_name == "logs", "the logs")

    home.play(play, wishes=CockpitOptions(keymap="vim"))


@pytest.mark.slow
def test_n_goes_from_one_problem_to_the_next(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("6 processors")
        seen = []
        for key in ("n", "n", "n", "n", "N"):
            await screen.press(key)
            target = screen.main_screen.view.target()
            assert target is not None
            seen.append(target.address)
        assert seen == ["orders/mail", "orders/store", "shop/store", "orders/mail", "shop/store"]

    home.play(play)


@pytest.mark.slow
def test_b_in_a_list_reports_that_there_is_no_bottleneck(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("b")
        await screen.until_shows("no bottleneck in shop: all processors keep up")

    home.play(play)


@pytest.mark.slow
def test_i_switches_the_metrics_shown_on_edges(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.type(":graph orders")
        await screen.press("enter")
        await screen.until_shows("1.2k")
        entries = (
            "and the time until empty or full",
            "rate and waiting messages",
            "short labels",
            "no numbers",
            "as many numbers as fit",
        )
        for item in entries:
            await screen.press("i")
            await screen.until_shows(item)
        assert "1.2k" in screen.text

    home.play(play, size=(160, 40))
