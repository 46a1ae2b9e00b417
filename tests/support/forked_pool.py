"""A pool of real executors with `fork_executors`, whose task evaluates its input."""

import ctypes
import ctypes.util
import json
import os
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agentd.execution.identity import Identity
from agentd.execution.launch import is_marked, reap_orphans
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.executor_setup import make_executor
from flowctl.base.system import procfs
from flowctl.model.networks.flow import Source, SourceKind
from tests.support import executor_harness
from tests.support.agent_transcript import make_assignment
from tests.support.flows import item, route
from tests.support.inbox import until
from tests.support.needs import need

SUBREAPER = 36
CODE = """
import atexit, os, random, signal, socket, tempfile, threading, time
IMPORT = os.getpid()
generator = random.Random()
folder = tempfile.TemporaryDirectory()
kept = []
{}
def rows(order):
    print("in", os.getpid())
    if order == "await":
        return later()
    return {{"import": IMPORT, "pid": os.getpid(), "value": eval(order)}}
"""
OPENMP = """
import ctypes
def in_parallel(): ctypes.CDLL("libgomp.so.1").GOMP_parallel(ctypes.CDLL(None).getpid, None, 2, 0)
"""
"""Defines a function that uses two threads of GCC's OpenMP, as XGBoost and LightGBM do."""


def need_openmp() -> None:
    need(ctypes.util.find_library("gomp") is not None, "libgomp")


class Stand(executor_harness.Stand):
    def __init__(
        self,
        folder: Path,
        executors: int,
        imported: str,
        interpreter: str = sys.executable,
        **settings: Any,
    ) -> None:
        source = Source(kind=SourceKind.CODE, code=CODE.format(imported))
        found = make_assignment()
        spec = replace(found.processor.spec, **{"source": source, **settings})
        self.calls_per_executor = spec.calls_per_executor
        self.assignment = replace(found, processor=replace(found.processor, spec=spec), sockets=())
        self.identity = Identity(
            worker="w1", deployment="parse.deploy1", network="shop", agent="a1",
            python=interpreter, status=str(folder / "w1.status"), token=os.urandom(16).hex(),
        )  # fmt: skip
        super().__init__(folder, executors)

    def _make(self, number: int) -> Executor | None:
        return make_executor(self.assignment, self.identity, self.callbacks, self.clock, number)

    def turn_until(self, condition: Callable[[], object]) -> None:
        """Wait with the ticks of a worker, which start executors."""

        def has_happened() -> object:
            self.crew.maintain(0.0)
            self.crew.supervise()
            return condition()

        super().turn_until(has_happened)

    def run(self, *orders: str) -> list[CallEnd]:
        """Run calls at the same time."""
        self.turn_until(lambda: self.crew.pool.is_idle)
        self.ended.clear()
        for number, order in enumerate(orders):
            body = json.dumps(order).encode()
            assert self.crew.take(item(route(), call_id=f"c{number}", body=body))
        self.crew.flush()
        self.turn_until(lambda: len(self.ended) == len(orders))
        return [outcome for _, outcome in self.ended]

    def results(self, *orders: str) -> list[dict[str, Any]]:
        outcomes = self.run(*orders)
        assert [outcome.failure for outcome in outcomes] == [None] * len(orders)
        return [json.loads(outcome.result.body) for outcome in outcomes]

    @property
    def server(self) -> int:
        return self.crew.pool.forks.current.process.pid


Start = Callable[..., Stand]


def _have_ended(token: str) -> bool:
    return not any(is_marked(entry.pid, token) for entry in procfs.process_table())


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    stands: list[Stand] = []

    def make(executors: int = 2, imported: str = "", **settings: Any) -> Stand:
        stands.append(Stand(tmp_path, executors, imported, **{"fork_executors": True, **settings}))
        return stands[-1]

    ctypes.CDLL(None).prctl(SUBREAPER, 1, 0, 0, 0)
    yield make
    for stand in stands:
        stand.crew.close()
        until(partial(_have_ended, stand.identity.token), "its killed processes are gone")
    ctypes.CDLL(None).prctl(SUBREAPER, 0, 0, 0, 0)
    reap_orphans(())
