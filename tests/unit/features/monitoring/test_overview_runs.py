"""The panel of runs in the overview."""

from flowctl.features.monitoring.text import overview_runs
from flowctl.model.listed_runs import ListedRun
from flowctl.output.render.calls import run_lists
from tests.support import stores


def test_queued_runs_replace_the_note_that_none_is_open() -> None:
    (item,) = overview_runs.runs([], stores.NOON, 80, "about 3 queued runs not listed")
    assert (item.line.text, item.view) == ("about 3 queued runs not listed", "queues")


def test_a_run_that_began_during_a_slow_search_is_as_old_as_its_duration() -> None:
    run = ListedRun("r", "shop", "tasks.price", 1, 0, 1, began_at=stores.NOON, seconds=2.4)
    (row,) = run_lists.runs([run], stores.NOON).rows
    assert row[6:8] == ("2s", "2.4s")
