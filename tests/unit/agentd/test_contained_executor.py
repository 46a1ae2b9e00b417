"""Starts of containers that fail, and workers that meet a container for the first time."""

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from msgspec import structs

from agentd.containers import setup, waiting
from agentd.containers.launch import ContainedExecutor
from agentd.containers.waiting import PreparedContainer, WaitingContainer
from agentd.execution.frames import Kind, Reader
from agentd.execution.identity import Identity
from agentd.system import linux
from agentd.worker.executors.executor_setup import needs_new_executors, setup_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import Source, SourceKind
from tests.support.agent_transcript import make_assignment
from tests.support.inbox import TIMEOUT, until

CONTAINER = Container(image="python:3")
FAKE_ENGINE = """
import socket, sys
first = socket.socket(socket.AF_UNIX)
first.connect(sys.argv[1])
first.recv(1)
"""
"""It is the first process itself."""


@contextmanager
def start_executor(folder: Path, engine: str) -> Iterator[ContainedExecutor]:
    """Start an executor with a shell script as the container engine."""
    program = folder / "engine"
    program.write_text(f"#!/bin/sh\n{engine}\n")
    program.chmod(0o755)
    container = WaitingContainer([str(program)], folder / "socket")
    executor = ContainedExecutor(container, env={})
    executor.link.settimeout(TIMEOUT)
    yield executor
    assert executor.link.recv(1) == b""
    assert executor.reap() == -9
    until(executor.has_ended, "its start ends")
    executor.link.close()
    os.close(executor.stdout)
    os.close(executor.stderr)


def test_the_error_of_the_engine_is_reported(tmp_path: Path) -> None:
    with start_executor(tmp_path, "echo 'Error: no such network' >&2; exit 125") as executor:
        (frame,) = Reader().feed(executor.link.recv(65536))
    assert frame.kind is Kind.BROKEN
    assert frame.head == {"type": "container", "message": "no such network"}


def test_a_start_without_free_descriptors_fails_and_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_name: str) -> int:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(linux, "memfd_create", fail)
    with start_executor(tmp_path, "exit 0") as executor:
        (frame,) = Reader().feed(executor.link.recv(65536))
    assert frame.kind is Kind.BROKEN
    assert "Too many open files" in frame.head["message"]


def test_a_container_with_volumes_starts_when_it_is_needed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that waits does not see what is mounted below them meanwhile."""
    prepared: list[bool] = []
    monkeypatch.setattr(setup, "WaitingContainer", lambda *_: None)
    monkeypatch.setattr(
        setup, "ContainedExecutor", lambda *_, on_start, **_more: prepared.append(bool(on_start))
    )
    identity = Identity(
        worker="w1", deployment="d", network="shop", agent="a1", python="python3",
        status=f"{tmp_path}/w", token="t", image="sha256:1", engine="/usr/bin/podman",
    )  # fmt: skip
    for volumes in ((), (f"{tmp_path}:/data",)):
        container = Container(image="python:3", volumes=volumes)
        spec = make_assignment(container=container).processor.spec
        setup.launcher(spec, identity, tmp_path, tmp_path, {})(-1)
    assert prepared == [True, False]


def test_an_engine_that_hangs_does_not_block_the_worker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waiting, "_CLIENT_SECONDS", 0.1)
    with start_executor(tmp_path, "exec sleep 1000") as executor:
        executor.end()


def test_the_old_executors_serve_until_the_image_is_there(tmp_path: Path) -> None:
    identity = Identity(
        worker="w1", deployment="d", network="shop", agent="a1", python="", status=f"{tmp_path}/w"
    )
    before = make_assignment()

    def changed_assignment(**fields: object) -> Assignment:
        code = Source(kind=SourceKind.CODE, code="from shop import rows")
        spec = structs.replace(before.processor.spec, source=code, **fields)
        return structs.replace(
            before, processor=structs.replace(before.processor, spec=spec, generation=2)
        )

    assert needs_new_executors(before, changed_assignment(), identity)
    assert not needs_new_executors(before, changed_assignment(container=CONTAINER), identity)


def test_functions_run_on_the_python_of_the_image_even_if_another_is_mounted() -> None:
    identity = Identity(
        worker="w1", deployment="d", network="shop", agent="a1", status="/run/w",
        image="sha256:1", python="/cache/pythons/1",
    )  # fmt: skip
    functions = make_assignment(container=CONTAINER)
    source = Source(kind=SourceKind.COMMAND, command=("jq", "."))
    spec = structs.replace(functions.processor.spec, source=source)
    program = structs.replace(functions, processor=structs.replace(functions.processor, spec=spec))
    assert setup_of(functions, identity)["python"] == []
    assert "/run/flowctl/python/ld.so" in setup_of(program, identity)["python"]
    in_image = structs.replace(identity, python="python3")
    assert setup_of(program, in_image)["python"] == []


def test_a_prepared_container_is_used_once_and_only_for_its_kind(tmp_path: Path) -> None:
    engine = tmp_path / "engine"
    engine.write_text(f"#!{sys.executable}\n{FAKE_ENGINE}")
    engine.chmod(0o755)
    made: list[WaitingContainer] = []

    def start() -> WaitingContainer:
        folder = tmp_path / str(len(made))
        made.append(WaitingContainer([str(engine), f"{folder}/socket"], folder))
        return made[-1]

    prepared = PreparedContainer()
    assert prepared.take("a") is None
    prepared.prepare("a", start)
    prepared.prepare("a", start)
    assert len(made) == 1
    assert prepared.take("a") is made[0]
    assert prepared.take("a") is None

    prepared.prepare("a", start)
    other = made[1].connection()
    assert prepared.take("b") is None
    assert other.fileno() == -1

    prepared.prepare("b", start)
    made[2].connection()
    made[2].end()
    until(lambda: not made[2].is_usable(), "its end is seen")
    assert prepared.take("b") is None
    made[0].close()
