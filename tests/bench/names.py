"""Who is measured: the names in tables, and what each guarantees."""

OURS = "flowctl, RabbitMQ + Postgres"
EMBEDDED = "flowctl, embedded"
CELERY = "Celery, results in Postgres"
CAREFUL_CELERY = "Celery, results in Postgres, prefetch 1"
CELERY_REDIS = "Celery, results in Redis"
DRAMATIQ = "Dramatiq, results in Redis, 8 threads"
BARE_DRAMATIQ = "Dramatiq, no results, 8 threads"
DRAMATIQ_PROCESSES = "Dramatiq, results in Redis, 1 thread"
DBOS = "DBOS, Postgres"
TASKIQ = "taskiq, results in Redis"
HUEY = "Huey, Redis"
PGQUEUER = "PgQueuer, Postgres"
QUEUE_ALONE = "the servers alone"
DASK = "Dask, in memory"
RAY = "Ray, in memory"
OURS_IN_THREADS = f"{OURS}, threads"
WAITING_PEERS = {
    "taskiq": "taskiq, coroutines, results in Redis",
    "celery": "Celery, threads, results in Redis",
    "dramatiq": "Dramatiq, threads, results in Redis",
    "dbos": "DBOS, coroutines, Postgres",
}
"""By program."""
ORDINARY_SYSTEMS = (OURS, EMBEDDED, CELERY_REDIS, DRAMATIQ_PROCESSES)

_FLOWCTL = "queue, result and outputs on disk before a message is acknowledged; one result per call"
_CELERY = "quorum queue, confirms, late acknowledgement"
GUARANTEES = {
    OURS: _FLOWCTL,
    EMBEDDED: _FLOWCTL,
    CELERY: f"{_CELERY}; a repeated call runs again and overwrites the result",
    CAREFUL_CELERY: f"{_CELERY}; reserves one message per process instead of four",
    CELERY_REDIS: f"{_CELERY}; results in memory",
    DRAMATIQ: "classic queue, confirms, late acknowledgement; results in memory",
    BARE_DRAMATIQ: "classic queue, no confirms, no results",
    DBOS: "queue, result of each step and result on disk; an interrupted call continues after its last step",
    TASKIQ: "quorum queue, confirms, acknowledged when the result is saved; results in memory",
    HUEY: "queue and results in memory; a call is lost if its process is killed",
    PGQUEUER: "queue and status on disk, no results; a repeated call runs again",
    DASK: "calls and results in memory; calls of a lost worker run again, but nothing survives the scheduler",
    RAY: "calls and results in memory; calls of a lost worker run again, but nothing survives their sender",
}
