"""A worker ends the cancelled calls that it holds, and knows when it holds none any more."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from agentd.worker.intake.cancellations import Cancellations
from agentd.worker.intake.triage import key_of
from flowctl.model.ids import alone
from tests.support import executor_harness
from tests.support.flows import item, route

CODE = """
import pathlib, time
FOLDER = pathlib.Path.cwd()

def rows(n):
    with open(FOLDER / "journal", "a") as file:
        file.write(f"{n}\\n")
    while n == 0 and not (FOLDER / "gate").exists():
        time.sleep(0.01)
"""


class Stand(executor_harness.Stand):
    code = CODE


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


def test_cancellations_are_confirmed_when_the_last_cancelled_call_is_released() -> None:
    first, second, other = (item(route(), call_id=name) for name in ("c1", "c2", "c3"))
    held = {key_of(call.message): call for call in (first, second, other)}
    cancellations = Cancellations()
    cancellations.start([alone("c1"), alone("c2")], 7, held)
    assert cancellations.position_to_confirm(held) == 0
    del held[key_of(first.message)]
    assert cancellations.position_to_confirm(held) == 0
    held[key_of(second.message)] = item(route(), call_id="c2")  # delivered again, and dropped
    assert cancellations.position_to_confirm(held) == 7
    assert cancellations.unconfirmed == 0
    held.clear()
    cancellations.start([alone("c4")], 8, held)
    assert cancellations.position_to_confirm(held) == 8


def test_a_cancelled_call_behind_a_running_one_never_starts(stand: Stand) -> None:
    calls = [item(route(), call_id=f"c{n}", body=json.dumps(n).encode()) for n in range(4)]
    stand.give(calls)
    journal = stand.folder / "journal"
    stand.turn_until(lambda: journal.exists() and journal.read_text())
    stand.crew.cancel(lambda message: message.id == "c2")
    assert stand.returned == calls[1:]
    assert stand.ended == []
    stand.crew.cancel(lambda message: message.id == "c0")
    stand.turn_until(lambda: stand.ended)
    ((ended, outcome),) = stand.ended
    assert ended is calls[0]
    assert outcome.failure is not None
    assert outcome.failure.type == "cancelled"
    assert journal.read_text() == "0\n"


def test_a_step_in_a_running_batch_delays_the_confirmation_until_it_is_recorded() -> None:
    step = item(route(), call_id="step", canvas="canvas:0")
    held = {(step.message.id, 1): step}
    cancellations = Cancellations()
    cancellations.start([alone("step")], 7, held)
    assert cancellations.position_to_confirm(held, {id(step)}) == 0
    step.is_recorded = True
    assert cancellations.position_to_confirm(held, {id(step)}) == 7
