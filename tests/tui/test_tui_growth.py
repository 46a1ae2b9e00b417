"""A cockpit that is left open holds no more after hours than after minutes."""

import gc
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

import pytest

from flowctl.tui.core import view_history
from flowctl.tui.core.view_history import History, ViewLocation
from tests.support.growth import Afternoon, count_objects, growth_by_type, hire, watch
from tests.support.screen import Home, Screen

SECONDS = 5
"""Readings of each view in a round."""
SLACK = 20
"""Objects of a type that may come and go; one left over by each visit to a view is more."""
CLERKS = 6
"""More than are ever at work at once."""


@pytest.fixture
def unfrozen() -> Iterator[None]:
    """Show `count_objects` the caches of imported modules: tests/conftest.py hides them from the collector."""
    gc.unfreeze()
    yield
    gc.collect()
    gc.freeze()


@pytest.mark.slow
@pytest.mark.usefixtures("unfrozen")
def test_memory_does_not_grow_over_time(home: Home) -> None:
    afternoon, counted = Afternoon(home), list[Counter[str]]()

    async def play(screen: Screen) -> None:
        hire(screen, CLERKS)
        for rounds in (1, 4, 4, 4):
            await watch(screen, afternoon, rounds, SECONDS)
            # The history has a limit, which the next test checks.
            screen.main_screen.history = History(ViewLocation("overview"))
            counted.append(count_objects())

    home.play(play, size=(80, 24))
    # A leak grows in each period. Modules are still imported in the first one, and a count can
    # include the objects of a reading that is under way.
    first, second, third = (growth_by_type(*pair, SLACK) for pair in pairwise(counted))
    assert not first.keys() & second.keys() & third.keys(), f"grew: {first}, {second}, {third}"


def test_navigation_history_is_bounded() -> None:
    history = History(ViewLocation("overview"))
    for number in range(3 * view_history.MAX_VISITS):
        history.go(ViewLocation("queues", filter=str(number)), inside=False)
    assert history.here.location.filter == str(3 * view_history.MAX_VISITS - 1)
    last = history.last()
    assert last is not None
    assert last.location.filter == str(3 * view_history.MAX_VISITS - 2)
    back = 0
    while history.step(-1):
        back += 1
    assert back == view_history.MAX_VISITS - 2
