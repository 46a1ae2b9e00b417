from flowctl.broker.rabbit.window import UnconfirmedPublishes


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
