"""Async clients of a module work in every local flow of a process."""

import importlib
import socket
import sys
import weakref
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from agentd.runtime.event_loop import background_tasks
from flowctl import Flow, LocalFlow

SHOP = """
import asyncio
from flowctl import App

app = App("shop")
app.processor("other")
state, ended = {}, []

async def wait(name):
    try:
        await asyncio.sleep(3600)
    finally:
        ended.append(name)

async def serve(requests):
    while True:
        (await asyncio.create_task(requests.get())).set_result("served")

async def request():
    if "requests" not in state:
        state["requests"] = asyncio.Queue()
        state["server"] = asyncio.create_task(serve(state["requests"]))
    answer = asyncio.get_running_loop().create_future()
    state["requests"].put_nowait(answer)
    return await asyncio.wait_for(answer, 5)

@app.task
async def ask() -> str:
    return await request()

@app.task(processor="other")
async def ask_too() -> str:
    return await request()

@app.task
async def leave() -> None:
    asyncio.create_task(wait("left"))
    await asyncio.sleep(0)

@app.task
async def is_closed(port: int) -> bool:
    if "connection" not in state:
        state["connection"] = await asyncio.open_connection("127.0.0.1", port)
    if state["connection"][0].at_eof():
        state["connection"][1].close()
        await state["connection"][1].wait_closed()
    return state["connection"][0].at_eof()

async def start():
    state["ticker"] = asyncio.create_task(wait("ticker"))
    await asyncio.sleep(0)
"""
RECIPE = """
network: private
processors:
  p:
    sockets: {start: start}
    source:
      code: |
        import asyncio, pathlib
        kept = []
        async def wait(path):
            try:
                await asyncio.sleep(3600)
            finally:
                pathlib.Path(path).touch()
        async def start(path):
            kept.append(asyncio.create_task(wait(path)))
            await asyncio.sleep(0)
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    (tmp_path / "loop_shop.py").write_text(SHOP)
    (tmp_path / "requirements.txt").touch()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield importlib.import_module("loop_shop")
    for task in sys.modules.pop("loop_shop").state.values():
        if hasattr(task, "cancel"):
            task.cancel()


@pytest.mark.slow
def test_client_with_a_background_task_serves_all_flows_and_processors(shop: ModuleType) -> None:
    for _ in range(2):
        with LocalFlow():
            assert shop.ask.call() == "served"
            assert shop.ask_too.call() == "served"
            shop.leave.call()
    assert shop.ended == ["left", "left"]


@pytest.mark.slow
def test_task_of_on_start_runs_once_at_a_time(shop: ModuleType) -> None:
    shop.app.on_start(shop.start)
    with LocalFlow():
        shop.ask.call()
    before = len(shop.ended)
    with LocalFlow():
        shop.ask.call()
        assert len(shop.ended) > before


@pytest.mark.slow
def test_search_ends_when_all_tasks_are_found(
    shop: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    searches = []

    def search(roots: list[Any], hidden: list[Any]) -> Iterator[Any]:
        searches.append("begun")
        yield from background_tasks(roots, hidden)
        searches.append("exhausted")

    monkeypatch.setattr("agentd.local.lasting_loop._survivors", weakref.WeakSet())
    monkeypatch.setattr("agentd.local.lasting_loop.background_tasks", search)
    with LocalFlow():
        shop.ask.call()
    assert searches == ["begun"]
    assert not shop.state["server"].done()


def test_connection_that_ends_between_flows_is_noticed(shop: ModuleType) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        with LocalFlow():
            assert shop.is_closed.call(server.getsockname()[1]) is False
        server.accept()[0].close()
        with LocalFlow():
            assert shop.is_closed.call(0) is True


@pytest.mark.slow
def test_tasks_of_code_that_each_flow_loads_end_with_the_flow(tmp_path: Path) -> None:
    (tmp_path / "recipe.yaml").write_text(RECIPE)
    Flow.run_local(tmp_path / "recipe.yaml", {"p.start": [str(tmp_path / "ended")]}).check()
    assert (tmp_path / "ended").exists()
