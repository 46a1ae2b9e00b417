"""A partitioned queue of DBOS: `on_dbos_partitions.py fill CALLS PARTITIONS`, or `serve ID` for a worker.

The calls are enqueued by the SQL function of DBOS before the workers start, so their rate excludes the sending.
"""

import os
import signal
import sys
import threading

import psycopg
from dbos import DBOS
from on_dbos import LIMIT, NAME, POLL, launch

ENQUEUE = """
SELECT dbos.enqueue_workflow(
    workflow_name => 'call', queue_name => %s, positional_args => ARRAY[to_json(n)],
    queue_partition_key => (n %% %s)::text
) FROM generate_series(1, %s) AS n
"""
QUEUE = f"{NAME}-partitioned"

verb, *rest = sys.argv[1:]
ended = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: ended.set())
launch(rest[0], [QUEUE] if verb == "serve" else [])
DBOS.register_queue(
    QUEUE, partition_concurrency=1, worker_concurrency=LIMIT, polling_interval_sec=POLL
)
if verb == "serve":
    ended.wait()
else:
    with psycopg.connect(os.environ["RACE_RESULTS"]) as connection:
        connection.execute(ENQUEUE, (QUEUE, int(rest[1]), int(rest[0])))
        connection.execute("ANALYZE")
os._exit(0)
