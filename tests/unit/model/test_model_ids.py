"""Identities: later ones sort later, repeats are recognised, outputs lie beside what made them."""

import pytest

from flowctl.base import clock
from flowctl.model.calls.canvas import node_id
from flowctl.model.ids import CallId, child_call_id, is_id, new_id


def test_later_ids_sort_later(monkeypatch: pytest.MonkeyPatch) -> None:
    made = []
    for moment in (1, 2, 0xFFFFF):
        monkeypatch.setattr(clock, "era", lambda moment=moment: moment)
        made.append(new_id())
    assert made == sorted(made)
    assert all(is_id(item) for item in made)


def test_era_wraps_around(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "era", lambda: 0x123ABCDE)
    assert new_id().startswith("abcde")
    assert is_id(new_id())


def test_ids_of_one_moment_differ(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "era", lambda: 7)
    assert len({new_id() for _ in range(1000)}) == 1000


def test_outputs_are_of_the_era_of_their_call_and_the_same_every_time() -> None:
    parent = CallId(new_id())
    child = child_call_id(parent, "shop.plug", 3)
    assert child == child_call_id(parent, "shop.plug", 3)
    assert is_id(child)
    assert child[:5] == parent[:5]
    assert node_id(parent, (0, 1))[:5] == parent[:5]
    others = {child_call_id(parent, "shop.plug", 4), child_call_id(parent, "shop.other", 3), parent}
    assert child not in others


def test_descendants_of_a_foreign_id_have_no_era() -> None:
    child = child_call_id(CallId("Order №17"), "shop.plug", 0)
    assert is_id(child)
    assert child == child_call_id(CallId("Order №17"), "shop.plug", 0)
