"""The tree: folding, filters, faults, changes in it, and what leads to what."""

from datetime import timedelta

import pytest

from flowctl.model.cluster.reports import Sample
from tests.support import sample_cluster
from tests.support.screen import Home, Screen

QUEUE = "orders.parse.rows-enrich.one"


@pytest.mark.slow
def test_a_tree_folds_and_unfolds(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.type(":tree")
        await screen.press("enter")
        await screen.until_shows("30 objects, 30 shown")
        assert "▾ enrich" in screen.text
        assert "→ store.save" in screen.text
        await screen.press("left_curly_bracket", "left_curly_bracket")
        await screen.until_shows("8 shown")
        await screen.press("j", "right")
        await screen.until_shows("11 shown")
        assert "enrich.two" in screen.text
        await screen.press("right", "left")  # in, and out again
        await screen.press("left")
        await screen.until_shows("8 shown")
        await screen.press("right_curly_bracket", "right_curly_bracket")
        await screen.until_shows("30 shown")
        await screen.type("/kind=worker worker.1 on h2")
        await screen.press("enter")
        await screen.until_shows("/kind=worker")
        names = [line.split()[0] for line in screen.content()[1:7] if line]
        assert "mail" in screen.text
        assert "enrich.one" not in screen.text, names
        await screen.press("escape", "F")
        await screen.until_shows("problems only")
        assert "no agent has 2 free slots" in screen.text
        assert "parse.rows" not in screen.text

    home.play(play, size=(110, 30))


@pytest.mark.slow
def test_folded_nodes_stay_folded_after_returning(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.type(":tree")
        await screen.press("enter")
        await screen.until_shows("30 shown")
        await screen.press("left_curly_bracket", "left_curly_bracket", "j", "enter")
        await screen.until_shows("1 worker")
        await screen.press("escape")
        await screen.until_shows("8 shown")
        assert screen.main_screen.view.target().name == "enrich"  # type: ignore[union-attr]

    home.play(play)


@pytest.mark.slow
def test_processors_are_scaled_and_queues_purged_in_the_tree(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("6 processors")
        await screen.type("/^parse orders")
        await screen.press("enter", "x")
        await screen.until_shows("tree of processor orders/parse")
        await screen.press("+")
        await screen.until_shows("2→3")
        await screen.press("enter")
        await screen.until_shows("orders/parse scaled to concurrency 3")
        await screen.press("j", "j", *":purge", "enter")
        await screen.until_shows("purge 1 plug")
        await screen.press("y")
        await screen.until_shows("1,204 messages removed")

    home.play(play)


@pytest.mark.slow
def test_used_by_traces_back_to_the_source(home: Home) -> None:
    sample_cluster.fill(home.control)

    async def play(screen: Screen) -> None:
        await screen.type(":queues /^orders.store.save$")
        await screen.press("enter")
        await screen.until_shows("1 of ")
        await screen.press("u")
        await screen.until_shows("upstream of queue orders.store.save")
        assert "← enrich.one" in screen.text
        assert "← parse.rows" in screen.text
        assert screen.main_screen.view.command() == "flowctl tree queue/orders.store.save --users"

    home.play(play)


@pytest.mark.slow
def test_s_on_a_plug_shows_incoming_and_processed_messages(home: Home) -> None:
    sample_cluster.fill(home.control)
    now = home.control.clock.now()
    home.control.store.scheduling.sample(
        [
            Sample(at=now - timedelta(minutes=minute), kind="queue", object=QUEUE, metric=metric, value=value)
            for minute in range(1, 20)
            for metric, value in (("in", 8.0 + minute % 3), ("out", 5.0), ("ready", 1300.0 - 30 * minute))
        ]
    )  # fmt: skip

    async def play(screen: Screen) -> None:
        await screen.type(":tree /parse.rows-enrich.one kind=plug")
        await screen.press("enter")
        await screen.until_shows("→ enrich.one")
        await screen.press("G", "s")
        await screen.until_shows("stats")
        await screen.until(lambda: screen.main_screen.view.view_name == "stats", "the charts")
        for expected in ("━ out 16/s", "━ in 24.1/s", "━ waiting", "p99", "━ inputs 4.7 KiB/s"):
            await screen.until_shows(expected)

    home.play(play, size=(130, 40))
