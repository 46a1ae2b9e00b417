"""Calls of a function in a container beside the same on the host, and the start of a container."""

import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path

from flowctl import Flow
from tests.bench.cluster import Cluster
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.servers.podman import Podman
from tests.support.cluster import until

TURNS = 20
CALLS = 25
"""Calls of each turn; host and container take turns."""
RECIPE = """
version: 1
network: bench
processors:
  host:
    source: {{code: "def f(x): return x"}}
    sockets: {{f: f}}
  boxed:
    source: {{code: "def f(x): return x"}}
    sockets: {{f: f}}
    container: {image}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure both on a cluster of one machine, with a local image."""
    engine = Podman()
    cluster = Cluster(home, slots=8, env=engine.environ)
    try:
        cluster.start()
        (home / "recipe.yaml").write_text(RECIPE.format(image=engine.image))
        cluster.flowctl("apply", str(home / "recipe.yaml"), "-y", "--wait")
        notes.take("call", lambda: calls(cluster))
        notes.take("scale, s", lambda: time_scaling(cluster, engine))
    finally:
        cluster.stop()
        engine.close()


def calls(cluster: Cluster) -> dict[str, float]:
    """Return the median time of a call on the host and in a container, in milliseconds."""
    took: dict[str, list[float]] = {"host": [], "boxed": []}
    with Flow("bench", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        for _ in range(TURNS):
            for name, found in took.items():
                found += [
                    _time_action(lambda name=name: flow[f"{name}.f"](1)) for _ in range(CALLS)
                ]
    host, boxed = (1000 * statistics.median(found) for found in took.values())
    return {"host, ms": host, "container, ms": boxed, "more, %": 100 * (boxed / host - 1)}


def time_scaling(cluster: Cluster, engine: Podman) -> dict[str, float]:
    """Return the seconds of `flowctl scale NAME=2 --wait`, and of the engine alone; the middle of three.

    The worker keeps one container ready. Of two new executors one needs a container that is not.
    """
    took: dict[str, list[float]] = defaultdict(list)
    steps = {"host": "host=2", "container": "boxed=2", "2 containers": "boxed=3"}
    for _ in range(3):
        took["podman run IMAGE true"].append(
            _time_action(lambda: engine.run("run", "--rm", engine.image, "true"))
        )
        for name, words in steps.items():
            until(lambda: len(engine.run("ps", "--quiet").split()) == 2, "one container is ready")
            took[name].append(_time_action(partial(cluster.flowctl, "scale", words, "--wait")))
            cluster.flowctl("scale", f"{words.partition('=')[0]}=1", "--wait")
    return {name: statistics.median(found) for name, found in took.items()}


def _time_action(act: Callable[[], object]) -> float:
    began = time.perf_counter()
    act()
    return time.perf_counter() - began
