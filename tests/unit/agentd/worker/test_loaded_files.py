"""Executors of one worker that started before and after an edit."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from agentd.provisioning import codefiles
from agentd.worker.executors import loaded_files
from agentd.worker.executors.loaded_files import LoadedCode
from agentd.worker.executors.pool import Pool
from flowctl.base.clock import SystemClock
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind


class Executors:
    """Stands for the pool: numbers that are starting or serve."""

    def __init__(self) -> None:
        self.alive: dict[int, SimpleNamespace] = {}
        self.ready: list[int] = []
        self.retired: list[int] = []

    def __iter__(self) -> Iterator[SimpleNamespace]:
        return iter(list(self.alive.values()))

    def serving_executors(self) -> list[SimpleNamespace]:
        return [self.alive[number] for number in self.ready]

    def retire(self, executor: SimpleNamespace) -> None:
        self.retired.append(executor.process.number)
        self.ready.remove(executor.process.number)


class Still(SystemClock):
    seconds = 0.0

    def monotonic(self) -> float:
        return self.seconds


class Worker:
    """Executors over a folder with one module."""

    def __init__(self, folder: Path) -> None:
        self.module, self.status = folder / "src" / "job.py", folder / "w.1.status"
        self.module.parent.mkdir()
        self.pool, self.clock = Executors(), Still()
        self.code = LoadedCode(cast("Pool", self.pool), str(self.status), self.clock)
        source = Source(kind=SourceKind.PATH, path=str(self.module.parent), module="job")
        processor = SimpleNamespace(
            name="p", network="net", spec=ProcessorSpec(name="p", source=source)
        )
        self.assignment = cast("Assignment", SimpleNamespace(processor=processor))

    def begin(self, number: int, text: str = "") -> None:
        if text:
            self.module.write_text(text)
        self.code.record_start(number, self.assignment)
        self.pool.alive[number] = SimpleNamespace(
            process=SimpleNamespace(number=number, forked_from=0)
        )

    def serve(self, number: int) -> None:
        self.pool.ready.append(number)
        self.code.ready()

    def edited_paths(self) -> tuple[str, ...]:
        """Return what an agent finds edited since it was loaded."""
        (record,) = codefiles.read_loaded(self.status.parent)
        present = codefiles.read(record.source)
        assert present is not None
        return present.changed_paths(record.code)


@pytest.fixture
def worker(tmp_path: Path) -> Worker:
    made = Worker(tmp_path)
    for number in (1, 2):
        made.begin(number, "a = 1")
    for number in (1, 2):
        made.serve(number)
    return made


def test_first_executor_with_edited_files_replaces_the_others(worker: Worker) -> None:
    worker.begin(3, "a = 2")
    assert worker.edited_paths() == (str(worker.module),)
    assert worker.pool.retired == []  # it may turn out to be broken
    worker.serve(3)
    assert worker.pool.retired == [1, 2]
    assert worker.edited_paths() == ()


def test_a_fork_has_the_files_of_its_server(worker: Worker) -> None:
    worker.begin(3, "a = 2")
    worker.module.write_text("a = 3")
    worker.pool.alive[4] = SimpleNamespace(process=SimpleNamespace(number=4, forked_from=3))
    worker.serve(4)
    assert worker.pool.retired == [1, 2]
    assert worker.edited_paths() == (str(worker.module),)


def test_edited_files_are_logged_if_no_executor_is_left_to_replace(
    worker: Worker, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    worker.pool.ready.clear()
    worker.begin(3, "a = 2")
    worker.serve(3)
    assert caplog.messages == [f"executors load edited files: {worker.module}"]


def test_executor_started_before_the_edit_is_replaced(worker: Worker) -> None:
    worker.begin(3)
    worker.begin(4, "a = 2")
    worker.serve(4)
    worker.serve(3)
    assert worker.pool.retired == [1, 2, 3]


def test_unchanged_file_replaces_no_executor(worker: Worker) -> None:
    worker.begin(3, "a = 1")
    worker.serve(3)
    assert worker.pool.retired == []


def test_broken_files_are_reported_if_no_other_executor_serves(worker: Worker) -> None:
    worker.begin(3, "a = ")
    assert worker.edited_paths() == (str(worker.module),)  # the others hold what was there before
    worker.pool.ready.clear()
    worker.begin(4)
    assert worker.edited_paths() == ()


def test_self_modifying_code_causes_no_restart_loop(worker: Worker) -> None:
    for number in range(3, 3 + 2 * loaded_files.MAX_REPLACEMENTS):
        worker.begin(number, f"a = {number}")
        worker.serve(number)
    assert len(worker.pool.retired) == 1 + loaded_files.MAX_REPLACEMENTS
    worker.clock.seconds = loaded_files.WINDOW
    worker.begin(99, "a = 99")
    worker.serve(99)
    assert worker.pool.ready == [99]
