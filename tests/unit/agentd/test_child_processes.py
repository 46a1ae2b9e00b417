"""Inline code spreads its work over processes, and finds itself as a module in a file does."""

import sys
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from tests.unit.executors import read_all

CODE = """
import inspect, logging, multiprocessing, os, pickle, sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

from flowctl import Route

@dataclass
class Order:
    item: str
    count: int = 1

    def twice(self):
        return Order(self.item, 2 * self.count)

def double(order):
    return order.twice()

def route(n):
    return Route(n, plugs=["shop.total"]).result

def maps(method):
    with multiprocessing.get_context(method).Pool(2) as pool:
        return [order.count for order in pool.map(double, [Order("tea", n) for n in range(3)])]

def submits(method):
    with ProcessPoolExecutor(2, multiprocessing.get_context(method)) as pool:
        return list(pool.map(route, range(3)))

def prints(method):
    process = multiprocessing.get_context(method).Process(target=print_and_die, args=(method,))
    process.start()
    process.join()

def print_and_die(method):
    print("in", method)
    logging.getLogger("shop").info("in %s", method)
    os.kill(os.getpid(), 9)

def told(n, context):
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(str, (context.call_id,))

def sources(n):
    return [inspect.getsource(double), inspect.getsource(Order).splitlines()]

def pickles(n):
    return pickle.loads(pickle.dumps([double, Order("tea", n)]))[0](Order("cup", n)).count
"""
METHODS = ("fork", "spawn", "forkserver")


@pytest.fixture(params=["code", "path"])
def bench(request: pytest.FixtureRequest, load: Any, tmp_path: Path) -> Any:
    """An executor with the same code as text and as a file."""
    tasks = ("maps", "submits", "told", "sources", "pickles")
    if request.param == "code":
        return load(CODE, *tasks, module="shop", scratch=str(tmp_path))
    (tmp_path / "shop.py").write_text(CODE)
    return load("", *tasks, kind="path", module="shop", paths=[str(tmp_path)])


@pytest.mark.slow
def test_processes_of_each_method_can_import_the_code(bench: Any) -> None:
    for method in METHODS:
        assert bench.result("maps", method) == [0, 2, 4], method
        assert bench.result("submits", method) == [0, 1, 2], method
    assert bench.result("told", 1) == "c1"


@pytest.mark.slow
def test_a_process_that_is_killed_has_delivered_its_lines(load: Any, tmp_path: Path) -> None:
    bench = load(CODE, "prints", module="shop", scratch=str(tmp_path))
    for method in METHODS:
        bench.result("prints", method)
    bench.send(Kind.STOP)

    lines = read_all(bench.launched.stdout).decode().splitlines()
    assert lines == [f"in {method}" for method in METHODS]
    records = read_all(bench.launched.stderr).decode().splitlines()
    assert records == [f"INFO shop: in {method}" for method in METHODS]


WITH_DJANGO = """
from concurrent.futures import ProcessPoolExecutor
from django.contrib.contenttypes.models import ContentType

def label(_): return ContentType._meta.label
def in_pool(_):
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(label, 0).result()
"""


@pytest.mark.slow
@pytest.mark.parametrize("python", [sys.executable], ids=["with Django"])
def test_a_process_can_import_the_models_of_django(load: Any, tmp_path: Path) -> None:
    (tmp_path / "site_settings.py").write_text("INSTALLED_APPS = ['django.contrib.contenttypes']")
    (tmp_path / "shop.py").write_text(WITH_DJANGO)
    env = {"DJANGO_SETTINGS_MODULE": "site_settings"}

    bench = load("", "in_pool", kind="path", module="shop", paths=[str(tmp_path)], env=env)
    assert bench.result("in_pool", 0) == "contenttypes.ContentType"


@pytest.mark.slow
def test_code_can_be_pickled_and_shows_its_source(bench: Any) -> None:
    assert bench.result("pickles", 4) == 8
    function, lines = bench.result("sources")
    assert function == "def double(order):\n    return order.twice()\n"
    assert "class Order:" in lines[:2]


@pytest.mark.slow
def test_a_new_version_of_the_code_leaves_the_old_one_to_its_executors(
    load: Any, tmp_path: Path
) -> None:
    code = """
import multiprocessing
def answer(n): return VERSION
def f(n):
    with multiprocessing.get_context("spawn").Pool(1) as pool: return pool.apply(answer, (n,))
"""
    made = [
        load(code.replace("VERSION", item), "f", module="shop", scratch=str(tmp_path))
        for item in "12"
    ]
    assert [bench.result("f") for bench in made] == [1, 2]
