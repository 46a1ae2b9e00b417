"""The codestats recipe against a plain multiprocessing.Pool that does the same work."""

import importlib.util
import multiprocessing
import time
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec

from flowctl.base.config.settings import load
from flowctl.services.control import open_control
from flowctl.services.local import private_instances, run_recipe
from flowctl.services.networks.recipe_reading import read
from tests.bench.figures import Notes
from tests.bench.options import Options

RECIPE = Path(__file__).parents[2] / "recipes" / "codestats"


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Run both with one and with two processes, in turns; the quicker of two goes counts."""
    for count in (1, 2):
        notes.take(f"{count}", lambda count=count: compare(home / str(count), count))


def compare(home: Path, count: int) -> dict[str, float]:
    """Return the seconds of both, without start-up, and what flowctl needs more."""
    plain, flow, whole = [], [], []
    for go in range(2):
        plain.append(time_pool(count))
        alone, with_all = time_flow(home / str(go), count)
        flow.append(alone)
        whole.append(with_all)
    return {
        "pool, s": min(plain),
        "flow, s": min(flow),
        "overhead, %": 100 * (min(flow) / min(plain) - 1),
        "up, apply, run and down, s": min(whole),
    }


def load_module() -> ModuleType:
    """Import the recipe's module."""
    spec = importlib.util.spec_from_file_location("codestats", RECIPE / "codestats.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def measure_chunk(chunk: dict[str, Any]) -> dict[str, Any]:
    """Do the work of one call, in a process of the pool."""
    found: dict[str, Any] = load_module().measure(chunk)
    return found


def time_pool(count: int) -> float:
    """Return the seconds that a plain pool takes."""
    module = load_module()
    began = time.perf_counter()
    chunks = [c for p in module.packages(None) for c in module.chunks(p)]
    with multiprocessing.get_context("fork").Pool(count) as pool:
        parts = pool.map(measure_chunk, chunks, chunksize=1)
        # Leaving the block alone would end the processes by a signal that is ours for a stop.
        pool.close()
        pool.join()
    by_package: dict[str, list[dict[str, Any]]] = {}
    for part in parts:
        by_package.setdefault(part["package"], []).append(part)
    module.table([module.package(found) for found in by_package.values()])
    return time.perf_counter() - began


def time_flow(home: Path, count: int) -> tuple[float, float]:
    """Return the seconds of the flow itself, and with everything around it."""
    (recipe,) = read(str(RECIPE))
    processors = tuple(
        msgspec.structs.replace(p, concurrency=count) if p.name == "parse" else p
        for p in recipe.spec.processors
    )
    spec = msgspec.structs.replace(recipe.spec, processors=processors)
    recipe = msgspec.structs.replace(recipe, spec=spec)
    settings = load({"FLOWCTL_HOME": str(home)})
    began = time.perf_counter()
    with open_control(settings) as control:
        settings.paths.make()
        control.store.migrate()
        with private_instances.running_daemons(settings, control, slots=count + 2):
            harvest = run_recipe.execute(control, recipe, [])
            calls = control.store.traffic.calls.run(harvest.run_id)
    starts = [c.started_at for c in calls if c.started_at]
    ends = [c.finished_at for c in calls if c.finished_at]
    return (max(ends) - min(starts)).total_seconds(), time.perf_counter() - began
