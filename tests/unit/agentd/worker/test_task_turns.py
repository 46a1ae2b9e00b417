"""Which queue gets the next free slot."""

from collections import Counter

import pytest

from agentd.worker.intake.task_turns import RESERVED, TURN, LaneTurns, TaskTurns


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


def test_a_slot_is_reserved_until_the_lane_starts_a_call_or_proves_empty() -> None:
    turns = LaneTurns()
    turns.note_returned(["rated", "held"], now=1.0)

    turns.update([("rated", 0.5), ("calls", 2.0)], now=60.0, is_unused=False)
    assert turns.next_lane == "rated"

    turns.update([("rated", 61.0)], now=61.0, is_unused=True)
    turns.update([], now=61.0 + RESERVED / 2, is_unused=True)
    assert (turns.next_lane, turns.expires_at) == ("held", 61.0 + RESERVED)

    turns.update([], now=61.0 + RESERVED, is_unused=True)
    assert turns.next_lane is None
