"""The cockpit shows an incident report as it shows a cluster."""

from pathlib import Path

import pytest

from flowctl.features.reports.services import incident_reports, opened_reports
from flowctl.features.reports.services.incident_reports import ReportRequest
from flowctl.tui.app import CockpitOptions
from tests.support import stores
from tests.support.screen import Home, Screen, StillClock


@pytest.mark.slow
def test_a_report_is_shown_and_cannot_be_left(home: Home, tmp_path: Path) -> None:
    stores.beat(home.control.store, "h1")
    at = home.clock.now()
    log = home.settings.paths.logs / "agentd-h1.log"
    log.write_text(f'{{"at": "{at.isoformat()}", "level": "error", "message": "disk full"}}\n')
    incident_reports.write(home.control, tmp_path / "report.zip", ReportRequest(since=at))

    async def play(screen: Screen) -> None:
        assert "report of noon" in screen.lines()[0]
        await screen.press("2")
        await screen.until_shows("b bottleneck")
        await screen.until(lambda: "store" in screen.text and "▶" in screen.text, "the graph")
        assert "J send" not in screen.text
        await screen.press("A")
        await screen.until_shows("read-only mode")
        await screen.press("^")
        await screen.until_shows("3 processors")
        await screen.press("colon")
        await screen.type("logs")
        await screen.press("enter")
        await screen.until_shows("disk full")
        await screen.press("colon")
        await screen.type("stop parse")
        await screen.press("enter")
        await screen.until_shows("read-only")

    with (
        opened_reports.open_report(home.settings, tmp_path / "report.zip") as report,
        report.control() as control,
    ):
        there = Home(tmp_path, control, StillClock(at))
        options = CockpitOptions(report="report of noon")
        there.play(play, wishes=options, opener=report.control)
