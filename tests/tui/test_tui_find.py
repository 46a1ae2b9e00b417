"""`:find` filters the runs by a tag, and Enter opens the timeline of one."""

import pytest

from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import FoundRun, RunLocation, Tag
from flowctl.model.cuts import Bounded
from flowctl.output.render.basics.listing import board, fit, widths
from flowctl.output.render.calls.found_runs import found_table
from tests.support import stores
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_a_run_is_found_and_opened(home: Home) -> None:
    store = home.control.store
    store.traffic.recorder.commit([stores.finished_commit("a" * 32)])
    call = store.traffic.calls.get("a" * 32)
    store.tags.add(
        [(call.run_id, "order", "2026/47 11", "", "shop", call.socket, call.id)], stores.NOON
    )

    async def play(screen: Screen) -> None:
        screen.main_screen.command_line.run(":find 4712")
        await screen.until_shows("no runs match tag=4712")
        screen.main_screen.command_line.run(":find '2026/47 11'")
        await screen.until_shows("1 run")
        assert "2026/47 11" in screen.content()[1]
        assert "done" in screen.text
        await screen.press("enter")
        await screen.until_shows("1 call")

    home.play(play, size=(120, 24))


def test_where_stays_at_80_columns() -> None:
    place = RunLocation(
        RunStatus.APPROVAL, "ingest", "approvals.review", "c", "waits for a decision"
    )
    run = FoundRun(
        id="a" * 32, network="ingest", socket="tasks.ingest", began_at=stores.NOON, calls=531,
        status=place.status, places=(place,), tags=(Tag("batch", "b2"), Tag("tenant", "globex")),
        key="",
    )  # fmt: skip
    listed = board(found_table(Bounded([run]), stores.NOON))
    *_, last = fit(listed, widths(listed, listed.rows, {}), 77)
    assert (last.key, last.width) == ("places", len("approvals.review: waits for a decision"))
