"""Which queue gets the next free slot."""

from collections import Counter

import pytest

from agentd.worker.intake.task_turns import TURN, TaskTurns


def serve(turns: TaskTurns, durations: dict[str, float], calls: int) -> list[str]:
    """Return the queues in the order in which one slot serves their backlogs."""
    served = []
    for _ in range(calls):
        queue = min(durations, key=turns.mark_of)
        turns.note_received(queue)
        turns.note_ended(queue, durations[queue])
        served.append(queue)
    return served


def test_long_calls_alternate_however_long_they_are() -> None:
    assert serve(TaskTurns(), {"a": 1.0, "b": 60.0}, 6) == ["a", "b"] * 3


@pytest.mark.parametrize(("seconds", "per_turn"), [(0.0, 30), (0.05, 5), (TURN, 1)])
def test_short_calls_get_a_turn_of_the_same_time(seconds: float, per_turn: int) -> None:
    served = Counter(serve(TaskTurns(), {"short": seconds, "long": 5.0}, 100 * (per_turn + 1)))
    assert served["long"] == pytest.approx(100, abs=1)


def test_a_queue_that_was_empty_is_next_but_has_saved_no_turns() -> None:
    turns = TaskTurns()
    serve(turns, {"busy": 1.0}, 50)
    assert serve(turns, {"busy": 1.0, "rare": 1.0}, 4) == ["rare", "busy", "rare", "busy"]
