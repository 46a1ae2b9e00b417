"""Executors on the bench, on this Python and on those that FLOWCTL_TEST_PYTHONS names."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from tests.unit.executors import PYTHONS, Bench


@pytest.fixture(params=PYTHONS, ids=[Path(python).name for python in PYTHONS])
def benches(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    """A maker of executors; all end with the test."""
    made: list[Bench] = []

    def make(env: dict[str, str] | None = None, **setup: Any) -> Bench:
        bench = Bench(request.param, tmp_path, env)
        made.append(bench)
        base = {"kind": "code", "output_cap": 1 << 20, "frame_cap": 1 << 20}
        bench.send(Kind.SETUP, **(base | setup))
        return bench

    yield make
    for bench in made:
        bench.close()


@pytest.fixture
def load(benches: Any) -> Any:
    """A maker of executors that have loaded a text."""

    def make(code: str, *tasks: str, **setup: Any) -> Bench:
        bench = benches(code=code, tasks=tasks, **setup)
        ready = bench.next()
        while ready.kind is Kind.OUTPUT:
            ready = bench.next()
        assert ready.kind is Kind.READY, ready.head
        bench.ready = ready.head
        return bench  # type: ignore[no-any-return]

    return make
