"""The numbers that calls return, as charts show them."""

import json
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.features.monitoring.services import result_values
from flowctl.model.calls.calls import Event
from flowctl.services.control import Control
from tests.support.screen import Home, Screen, shop
from tests.support.screen import home as home_in
from tests.support.stores import NOON, finished_commit


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with home_in(tmp_path / "home") as made:
        made.apply(shop(("parse", "store")))
        yield made


def record(control: Control, minutes_ago: float, result: object, socket: str = "parse.do") -> None:
    at = NOON - timedelta(minutes=minutes_ago)
    call = finished_commit(
        f"{socket}{minutes_ago}", result=json.dumps(result).encode(), socket=socket,
        received_at=at, finished_at=at,
    )  # fmt: skip
    control.store.traffic.recorder.commit([call])


def read(control: Control, kind: str, name: str) -> dict[str, tuple[float | None, ...]]:
    found = result_values.charts(control, kind, name, minutes=4, points=4).rows
    return {f"{chart.name} {one.name}": one.values for chart in found for one in chart.series}


def test_each_number_is_valid_until_the_next(home: Home) -> None:
    record(home.control, 3.5, 7)
    record(home.control, 1.5, -2.5)
    record(home.control, 0.5, {"amount": 3, "name": "tea", "paid": True})
    record(home.control, 0.4, "text")
    record(home.control, 9, 99)
    record(home.control, 0.9, 5, socket="store.do")
    assert read(home.control, "processor", "shop/parse") == {
        "amount returned by do": (3.0, 3.0, 3.0, 3.0),
        "value returned by do": (7.0, 7.0, -2.5, -2.5),
    }
    assert read(home.control, "socket", "shop/store.do") == {
        "value returned by do": (5.0, 5.0, 5.0, 5.0)
    }
    assert read(home.control, "agent", "h1") == {}


def test_emitted_numbers_have_charts(home: Home) -> None:
    emitted = (("data", "parse.do", {"rows": 3}), ("log", "parse.do", 1), ("data", "store.do", {"parse.x": 2}))  # fmt: skip
    home.control.store.events.add(
        [
            Event(id=0, at=NOON, kind="call", object="c", action=channel, network="shop",
                  note=json.dumps({"socket": socket, "attempt": 1, "data": data}))
            for channel, socket, data in emitted
        ]
    )  # fmt: skip
    assert read(home.control, "processor", "shop/parse") == {
        "rows emitted by do": (None, None, None, 3.0)
    }


@pytest.mark.slow
def test_cockpit_charts_result_values(home: Home) -> None:
    record(home.control, 12, 12)
    record(home.control, 10, -40)

    async def play(screen: Screen) -> None:
        await screen.press("^")
        await screen.until_shows("2 processors")
        await screen.type("/parse")
        await screen.press("enter", "s")
        await screen.until_shows("returned by do -40")

    home.play(play)
