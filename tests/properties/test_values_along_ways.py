"""A value arrives equal and of the same type along each way, or its send raises an error."""

import itertools
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from hypothesis import given, settings

from flowctl import LocalFlow, parallel
from tests.support.ways import ANNOTATIONS, values_of, ways_module

MAY_BE_REFUSED = {"anything", "either"}
"""The annotations that do not say enough for all of their values."""
_ids = itertools.count()


def arrivals(ways: ModuleType, kind: str, flow: LocalFlow, value: Any) -> Iterator[tuple[str, str]]:
    """Yield each way with the description of the value that has arrived by it."""

    def task(name: str) -> Any:
        return getattr(ways, f"{name}_{kind}")

    see = task("see")
    echo = task("echo")
    yield "send", see.call(value)
    yield "result", ways.describe(echo.call(value))
    yield "send of many", see.send_many([value])[0].result()
    yield "send of a task", task("forward").send(value).run_result(see)

    yield "chain", (echo.s(value) | see).call()
    yield "returned chain", task("compose").call(value)
    yield "map", (echo.map([value]) | task("collect")).call()
    yield "parallel", ways.describe(parallel(echo.s(value), echo.s(value)).call()[1])

    begun = task("begin").send(value)
    yield "plug", begun.run_result(see)
    yield "join", begun.run_result(task("join"))
    yield "gather", task("scatter").send(value).run_result(task("collect"))

    reviewed = (task("review").s(value) | see).send()
    (request,) = task("review").pending()
    yield "request of an approval", ways.describe(request.value)
    task("review").approve(request.id)
    yield "approval", reviewed.result()

    number = next(_ids)
    awaited = (task("event").wait(number, timeout="1h") | task("open")).send()
    task("event").send(ways.Envelope(number, value))
    yield "event", awaited.result()

    flow.pause()
    see.send(value)
    yield "sent in a test", ways.describe(flow.sent(see)[-1]["value"])
    flow.resume()


@pytest.mark.slow
@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind", ANNOTATIONS)
def test_a_value_arrives_unchanged_or_is_refused(kind: str, tmp_path: Path) -> None:
    with ways_module(tmp_path, [kind], is_local=True) as ways, LocalFlow() as flow:

        @settings(max_examples=3, derandomize=True, deadline=None)
        @given(values_of(kind, ways))
        def check(value: Any) -> None:
            try:
                getattr(ways, f"see_{kind}").s(value)
            except TypeError:
                assert kind in MAY_BE_REFUSED
                return

            arrived = dict(arrivals(ways, kind, flow, value))
            assert arrived == dict.fromkeys(arrived, ways.describe(value))

        check()
