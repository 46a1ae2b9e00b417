"""The examples of the manual are compared in the same way on a slow and on a fast machine."""

import re

import pytest

from flowctl.base.text.formatting import duration
from flowctl.cli.frame import progress
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.states import ProcessorStatus
from flowctl.services.local.run_recipe import Progress
from tests.support.page_reader import pattern, without_progress


def progress_line(*, calls=0, failed=0, busy=0, sentence="", seconds=10.1):
    queued = OpenCalls(status=RunStatus.QUEUED, queue="shop.tasks.price", count=1, call="a")
    state = RunState(id="run", finished=calls - failed, failed=failed, waits=(queued,))
    return progress.line(Progress(state=state, sentence=sentence, busy=busy), seconds)


@pytest.mark.parametrize(
    "line",
    [
        progress_line(busy=1),
        progress_line(calls=1, busy=1),
        progress_line(calls=1200, failed=3, seconds=63),
        progress_line(sentence="0 calls ended, 0 running", seconds=63),
        *(progress_line(sentence=f"billing is {status}") for status in ProcessorStatus),
        "waiting: tasks is starting, concurrency 0 of 2",
        "waiting for 1 running call; to interrupt, run: flowctl down --force",
        "tasks.price: choosing recorded calls",
        "tasks.price: reading recorded calls",
        "tasks: building and loading the code",
        "tasks.price: 1 of 2 calls",
    ],
)
def test_reports_of_progress_are_dropped(line):
    assert without_progress(f'{line}\n"ann: 900 cents"\n') == '"ann: 900 cents"\n'


@pytest.mark.parametrize(
    "line",
    [
        "2 calls in 10.4s",
        "tasks: running",
        "tasks.charge is resumed",
        "tasks.price  finished  0.3ms",
        "  tasks.price (changed: code): 2 of 2 calls",
        "error: after 1 s: tasks is starting",
        "",
    ],
)
def test_other_lines_stay(line):
    assert without_progress(f"{line}\n").splitlines() == [" ".join(line.split())]


@pytest.mark.parametrize("seconds", [0.2, 10.4, 63, 120])
def test_a_duration_matches_any_other(seconds):
    assert re.fullmatch(pattern("2 calls in 2s"), f"2 calls in {duration(seconds)}\n")
