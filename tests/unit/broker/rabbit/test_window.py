from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowctl.broker.rabbit.window import UnackedDeliveries, UnconfirmedPublishes


def window_with(count: int, *, limit: int = 100, size: int = 1) -> UnconfirmedPublishes[str]:
    window: UnconfirmedPublishes[str] = UnconfirmedPublishes(limit, 1000)
    for number in range(1, count + 1):
        window.add(f"m{number}", size)
    return window


def test_confirms_cover_one_or_all_up_to_a_tag() -> None:
    window = window_with(5)
    assert window.pop_confirmed(2, multiple=False) == ["m2"]
    assert window.pop_confirmed(4, multiple=True) == ["m1", "m3", "m4"]
    assert window.pop_confirmed(4, multiple=True) == []
    assert len(window) == 1


def test_the_window_is_bounded_by_count_and_by_bytes() -> None:
    assert not window_with(3, limit=3).room(1)
    assert not window_with(3, size=333).room(2)
    assert window_with(3, size=333).room(1)


def test_a_message_larger_than_the_window_goes_alone() -> None:
    assert window_with(0).room(10_000)
    assert not window_with(1).room(10_000)


def test_lost_messages_are_returned_in_order_and_numbering_restarts() -> None:
    window = window_with(3)
    window.pop_confirmed(2, multiple=False)
    assert window.pop_all() == ["m1", "m3"]
    window.add("new", 1)
    assert window.pop_confirmed(1, multiple=False) == ["new"]


def intake_with(window: int, count: int) -> UnackedDeliveries[int]:
    intake: UnackedDeliveries[int] = UnackedDeliveries(window)
    for number in range(1, count + 1):
        intake.add(number, "q", "c", number)
    return intake


def test_deliveries_do_not_exceed_the_window() -> None:
    intake = intake_with(2, 4)
    assert intake.due() == [1, 2]
    assert intake.due() == []
    assert intake.forget([1]) == (1, [])
    assert intake.due() == [3]


def test_acks_collapse_where_they_are_contiguous() -> None:
    intake = intake_with(10, 6)
    intake.due()
    assert intake.forget([1, 2, 4, 6]) == (2, [4, 6])
    assert intake.forget([3, 5]) == (5, [])


def test_duplicate_and_unknown_acks_are_ignored() -> None:
    intake = intake_with(10, 2)
    assert intake.forget([1, 7]) == (1, [])
    assert intake.forget([1]) == (0, [])


def test_zero_window_holds_incoming_deliveries() -> None:
    intake = intake_with(0, 2)
    assert intake.due() == []
    assert intake.take_back(lambda consumer: False) == []
    assert intake.take_back(lambda consumer: True) == [1, 2]
    assert intake.take_back(lambda consumer: True) == []


def test_held_deliveries_of_one_queue_are_requeued_separately() -> None:
    intake: UnackedDeliveries[int] = UnackedDeliveries(1)
    intake.add(1, "a", "c", 1)
    intake.add(2, "b", "d", 2)
    intake.park({"a"})
    assert intake.due() == [2]  # what is parked takes no room
    assert intake.take_back(lambda consumer: consumer != "c") == []
    assert intake.take_back(lambda consumer: consumer == "c") == [1]
    assert intake.take_back(lambda consumer: True) == []


@pytest.mark.slow
@given(st.lists(st.sets(st.integers(1, 40)), max_size=20))
def test_every_delivery_is_acked_or_requeued_exactly_once(groups: list[set[int]]) -> None:
    intake = intake_with(40, 40)
    intake.due()
    open_numbers = set(range(1, 41))
    for group in groups:
        upto, alone = intake.forget(group)
        reported = {number for number in open_numbers if number <= upto} | set(alone)
        assert reported == group & open_numbers
        open_numbers -= reported
    assert set(intake.unacked) == open_numbers
    assert intake.per_queue["q"] == intake.per_consumer["c"] == len(open_numbers)
