"""`run_result` of a debounced call continues with the call that ran instead."""

import pytest

from flowctl import App, LocalFlow

app = App("search")


@app.task
def edit(version: int) -> int:
    return version


@app.task(debounce={"wait": "3s"})
def index(version: int) -> int:
    return version


@app.task(debounce={"wait": "1m"})
def announce(version: int) -> str:
    return f"version {version}"


app.plug(edit, index)
app.plug(index, announce)


@pytest.mark.slow
@pytest.mark.parametrize("first_task", [edit, index])
def test_a_superseded_run_has_the_results_of_its_successor(first_task) -> None:
    with LocalFlow() as flow:
        flow.load(app)
        first = first_task.send(1)
        first_task.send(2)
        flow.advance("10s")
        first_task.send(3)
        if first_task is edit:
            assert first.run_result(edit, "1s") == 1  # without waiting for the later calls
        assert first.run_result(announce) == "version 3"
        assert first.run_result(index) == 2
