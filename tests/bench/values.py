"""1 GB from one step to the next: through each store beside its own client, and in Ray and Dask.

Both steps run the functions `make` and `take` of race/passing.py, in different processes.
"""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from io import BytesIO
from pathlib import Path

import psycopg2

from flowctl import Flow, pipeline
from flowctl.model.cluster.stored_values import CHUNK
from flowctl.services.access import secret_values
from flowctl.services.values import collection
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import OURS
from tests.bench.options import Options
from tests.bench.race import passing
from tests.bench.race.peers import HERE, OFFLINE, TIMEOUT, python
from tests.servers import minio
from tests.support.cluster import Cluster

SIZE = int(os.environ.get("VALUE_MB", "1000")) * 10**6
RECIPE = {
    "network": "values",
    "processors": {
        step: {"concurrency": 1, "source": {"code": (HERE / "passing.py").read_text()}, "sockets": {step: step}}
        for step in ("make", "take")
    },
}  # fmt: skip


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on RabbitMQ and Postgres."""
    with ExitStack() as stack:
        cluster = start_cluster(stack, home / "cluster", OURS)
        cluster.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(RECIPE))
        server = stack.enter_context(closing(minio.MinioServer())).start()
        with cluster.control() as control:
            secret_values.new_key(control)
        for name, store, direct in (
            ("directory", str(home / "store"), partial(_through_file, home / "file")),
            ("Postgres", "database", partial(_through_table, cluster.settings.state)),
            ("MinIO", server.url, partial(_through_bucket, server)),
        ):
            notes.take(name, partial(_compare, cluster, store, direct))
    for name in ("Ray", "Dask"):
        notes.take(f"{name}, in memory/time, s", partial(_in_peer, name.lower()))


def _compare(cluster: Cluster, store: str, direct: Callable[[bytes], bytes]) -> dict[str, float]:
    done = cluster.invoke("store", "set", store, env=cluster.env | minio.CREDENTIALS)
    assert done.returncode == 0, done.stderr
    os.sync()
    value = passing.make(SIZE)
    directly = passing.take({"made": value["made"], "data": direct(value.pop("data"))})
    os.sync()
    with Flow("values", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        steps = pipeline(flow.make.make, flow.take.take)
        steps(2 * 10**6, timeout=TIMEOUT)  # loads the client of the store
        took = steps(SIZE, timeout=TIMEOUT)
    with cluster.control() as control:
        memory = max(_peak(worker.pid) for worker in cluster.workers(control))
        collection.delete_contents(collection.contents_outside(control))
    return {"time, s": took, "written and read directly, s": directly, "worker, MB": memory}


def _peak(pid: int) -> float:
    """Return the highest resident memory of a process in MB."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def _through_file(path: Path, data: bytes) -> bytes:
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    return path.read_bytes()


def _through_bucket(server: minio.MinioServer, data: bytes) -> bytes:
    with closing(server.client()) as client:
        client.upload_fileobj(BytesIO(data), minio.BUCKET, "direct")
        client.download_fileobj(minio.BUCKET, "direct", read := BytesIO())
    return read.getvalue()


def _through_table(url: str, data: bytes) -> bytes:
    """Use rows of the same size, in one transaction: a single value cannot have 1 GB."""
    view, starts = memoryview(data), range(0, len(data), CHUNK)
    with closing(psycopg2.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE direct (start BIGINT PRIMARY KEY, content BYTEA)")
        for start in starts:
            cursor.execute(
                "INSERT INTO direct VALUES (%s, %s)", (start, view[start : start + CHUNK])
            )
        connection.commit()
        chunks = []
        for start in starts:
            cursor.execute("SELECT content FROM direct WHERE start = %s", (start,))
            chunks.append(cursor.fetchone()[0])
    return b"".join(chunks)


def _in_peer(program: str) -> float:
    done = subprocess.run(
        [*OFFLINE, python(program), f"on_{program}.py", "large", str(SIZE), "2"],
        cwd=HERE, env=os.environ | {"RACE_MARKS": os.devnull},
        capture_output=True, text=True, timeout=TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr[-2000:]
    return float(done.stdout.splitlines()[-1])
