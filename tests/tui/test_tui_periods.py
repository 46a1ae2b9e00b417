"""The grid of a schedule: reasons, the run of a period, and running marked periods again."""

import pytest

from flowctl.model.cluster.due_records import DueOutcome, DueRecord, StepOutcome
from flowctl.planning.periods import parse_period
from flowctl.services.calls import schedules
from tests.support.screen import Home, Screen

pytestmark = pytest.mark.slow


@pytest.fixture
def nights(home: Home) -> Home:
    """Three weeks up to yesterday, 2026-03-28; the 27th has failed."""
    sockets = {"daily": {"period": "day"}, "weekly": {"period": "week", "after": "daily"}}
    code = "def daily(day): ...\ndef weekly(monday, days): ..."
    processor = {"source": {"code": code}, "sockets": sockets}
    home.apply({"network": "sales", "processors": {"p": processor}})

    socket, stored = schedules.find(home.control, "daily")
    for number in range(9, 29):
        period = parse_period(stored.schedule, f"2026-03-{number:02}")
        outcome = DueOutcome.FAILED if number == 27 else DueOutcome.GOOD
        record = DueRecord(
            socket=socket.queue,
            due_at=period.key,
            period=period.label,
            outcome=outcome,
            reason="no file of munich" if number == 27 else "",
            run_id=f"{number:032}",
            steps=(StepOutcome(socket="p.clean", outcome=outcome, seconds=number / 10),),
        )
        home.control.store.due_records.start(record, [], replaces=None)
    return home


async def open_grid(screen: Screen) -> None:
    screen.main_screen.command_line.run(":schedules /daily")
    await screen.until_shows("1 of 2 schedules")
    await screen.press("enter")
    await screen.until_shows("daily 2026-03-28 good")


def test_the_selected_period_shows_its_reason_and_opens_its_run(nights: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_grid(screen)
        await screen.press("left")
        await screen.until_shows("daily 2026-03-27 failed: no file of munich")
        assert "[✗]" in next(line for line in screen.lines() if "clean" in line)

        await screen.press("enter")
        location = screen.main_screen.view.location
        assert (location.view, location.about.name) == ("trace", f"{27:032}")

    nights.play(play, size=(80, 24))


def test_marked_periods_run_again_after_the_preview(nights: Home) -> None:
    async def play(screen: Screen) -> None:
        await open_grid(screen)
        await screen.press(*["left"] * 8, "space", "right", "space", "Q")
        await screen.until_shows("then weekly, 1 week (2026-03-16)")
        assert not nights.control.store.backfills.find()

        await screen.press("y")
        await screen.until_shows("2 days queued")
        backfills = nights.control.store.backfills
        days = [[due.day for due in backfills.times(one.id)] for one in backfills.find()]
        assert days == [[20, 22], [16]]

    nights.play(play, size=(200, 30))
