"""Values a second of a function that costs 20 ms a call and 0.1 ms a value: directly, in flowctl, in Ray Serve."""

import os
import subprocess
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from flowctl import Flow
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.race.peers import HERE, OFFLINE, TIMEOUT
from tests.support.cluster import Cluster
from tests.support.environments import environment

SIZE, VALUES = 32, 6400
DIRECT, RAY_SERVE = "called directly", "Ray Serve, in memory"
RECIPE = f"""network: batches
processors:
  model:
    concurrency: 1
    source:
      code: |
        import time
        def embed(values):
            time.sleep(0.02 + 0.0001 * len(values))
            return values
    sockets:
      embed: {{batch: {{size: {SIZE}, wait: 10ms}}}}
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure with one executor or replica."""
    notes.take(f"{DIRECT}/values a second", _directly)
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            cluster = start_cluster(stack, home / str(number), name)
            notes.take(f"{name}/values a second", partial(_in_flowctl, cluster))
    notes.take(f"{RAY_SERVE}/values a second", _in_ray_serve)


def _directly(batches: int = 50) -> float:
    began = time.perf_counter()
    for _ in range(batches):
        time.sleep(0.02 + 0.0001 * SIZE)
    return batches * SIZE / (time.perf_counter() - began)


def _in_flowctl(cluster: Cluster) -> float:
    """Return the rate from the first send until the last call has ended."""
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    with Flow("batches", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        flow.model.embed.send_many(range(16 * SIZE))[-1].result(TIMEOUT)
        began = time.time()
        handles = flow.model.embed.send_many(range(VALUES))
        assert handles[-1].result(TIMEOUT) == VALUES - 1
        ended = handles[-1].call.finished_at
        assert ended is not None
        assert [handle.result(TIMEOUT) for handle in handles[::50]] == list(range(0, VALUES, 50))
        return VALUES / (ended.timestamp() - began)


def _in_ray_serve() -> float:
    python = environment("peers/serve", "ray[serve]==2.61.*") / "python"
    done = subprocess.run(
        [*OFFLINE, python, "on_ray_serve.py", str(VALUES // 2), str(SIZE)],
        cwd=HERE, env=os.environ | {"RACE_MARKS": os.devnull},
        capture_output=True, text=True, timeout=TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr[-2000:]
    return float(done.stdout.splitlines()[-1])
