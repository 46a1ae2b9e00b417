"""In a shared executor, no program or thread of an interrupted call runs beside its retry."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from agentd.worker.executors.outcomes import cut_short
from agentd.worker.executors.process import Phase
from flowctl.base.system import procfs
from flowctl.model.networks.limits import Retry
from tests.support import executor_harness
from tests.support.flows import item, route

HEAD = """
import asyncio, concurrent.futures, multiprocessing, os, subprocess, threading, time
def script(name): return f"echo $$ > {name}.new; mv {name}.new {name}; exec sleep 600"
def shell(name): return ["sh", "-c", script(name)]
def become(name): os.execvp("sh", shell(name))
def work(name):
    open(name, "w").close()
    while not os.path.exists(name + ".end"): time.sleep(0.01)
def idle():
    while True: time.sleep(0.01)
pool = concurrent.futures.ThreadPoolExecutor(2)
"""
PROGRAMS = {
    "run": "def rows(name): subprocess.run(shell(name))",
    "system": "def rows(name): os.system(script(name))",
    "empty environment": "def rows(name): subprocess.run(['env', '-i', *shell(name)])",
    "daemon": "def rows(name): subprocess.run(['setsid', '-f', *shell(name)]); idle()",
    "fork": "def rows(name): multiprocessing.get_context('fork').Process(target=become, args=(name,)).start(); idle()",
    "job": "def rows(name): pool.submit(subprocess.run, shell(name)); idle()",
    "asyncio": "async def rows(name): await (await asyncio.create_subprocess_exec(*shell(name))).wait()",
    "to_thread": "async def rows(name): await asyncio.to_thread(subprocess.run, shell(name))",
}
THREADS = {
    "joined": """
def rows(name):
    thread = threading.Thread(target=work, args=(name,), daemon=True)
    thread.start()
    while True: thread.join(0.05)
""",
    "nested": "def rows(name): threading.Thread(target=threading.Timer(0, work, [name]).start).start(); idle()",
    "job": "def rows(name): pool.submit(work, name); idle()",
    "coroutine": "async def rows(name): threading.Timer(0, work, [name]).start(); await asyncio.sleep(600)",
}


class Stand(executor_harness.Stand):
    calls_per_executor = 2

    def __init__(self, code: str, folder: Path) -> None:
        """Start the call `late`, which has a retry, and 100 seconds later the call `other`."""
        self.code = HEAD + code
        super().__init__(folder)
        (self.executor,) = self.crew.pool

        self.give([item(route(retry=Retry(max=1)), call_id="late", body=b'"late"')])
        self.turn_until((folder / "late").exists)
        self.clock.seconds += 100
        self.give([item(route(), call_id="other", body=b'"other"')])
        self.turn_until((folder / "other").exists)

    def is_running(self, name: str) -> bool:
        return procfs.stat(int((self.folder / name).read_text())) is not None

    def failures(self) -> dict[str, str]:
        return {call.message.id: outcome.failure.type for call, outcome in self.ended}


Start = Callable[[str], Stand]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    stands: list[Stand] = []

    def make(code: str) -> Stand:
        stands.append(Stand(code, tmp_path))
        return stands[-1]

    yield make
    for stand in stands:
        stand.crew.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", PROGRAMS)
def test_programs_end_before_the_outcome(start: Start, kind: str) -> None:
    stand = start(PROGRAMS[kind])

    stand.crew.end_late(100.0)
    stand.turn_until(lambda: stand.ended)

    assert stand.failures() == {"late": "timeout"}
    assert (stand.is_running("late"), stand.is_running("other")) == (False, True)


@pytest.mark.slow
def test_cancellation_kills_programs_and_replaces_the_executor(start: Start) -> None:
    stand = start(PROGRAMS["asyncio"])

    stand.crew.cancel(lambda message: message.id == "late")
    stand.turn_until(lambda: stand.ended)

    assert (stand.failures(), stand.executor.process.phase) == (
        {"late": "cancelled"},
        Phase.RETIRING,
    )
    assert (stand.is_running("late"), stand.is_running("other")) == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "is_drained"), [*((kind, False) for kind in THREADS), ("joined", True)]
)
def test_outcome_waits_for_the_threads_of_its_call(
    start: Start, tmp_path: Path, kind: str, is_drained: bool
) -> None:
    stand = start(THREADS[kind])
    if is_drained:
        stand.crew.cancel(lambda message: message.id == "late", cut_short)

    def is_retiring_or_ended() -> bool:
        stand.clock.seconds += 0.1
        stand.crew.end_late(100.0)
        return stand.executor.process.phase is Phase.RETIRING or bool(stand.ended)

    stand.turn_until(is_retiring_or_ended)
    assert stand.ended == []

    (tmp_path / "late.end").touch()
    stand.turn_until(lambda: stand.ended)
    assert stand.failures() == {"late": "interrupted" if is_drained else "timeout"}
    assert [call.message.id for call in stand.executor.calls] == ["other"]
