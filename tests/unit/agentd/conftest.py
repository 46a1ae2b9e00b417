"""Executors on the bench, on this Python and on the oldest that they support."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from tests.support.pythons import oldest_python
from tests.unit.executors import BASE, Bench


@pytest.fixture(params=["own", pytest.param("oldest", marks=pytest.mark.slow)])
def python(request: pytest.FixtureRequest) -> str:
    """The interpreter of executors."""
    return BASE if request.param == "own" else oldest_python()


@pytest.fixture
def benches(python: str, tmp_path: Path) -> Iterator[Any]:
    """A maker of executors; all end with the test."""
    made: list[Bench] = []

    def make(env: dict[str, str] | None = None, **setup: Any) -> Bench:
        bench = Bench(python, tmp_path, env)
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
