"""What the number of tasks of an `App` costs on RabbitMQ and Postgres."""

import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

from flowctl import Flow
from tests.bench.figures import Notes
from tests.bench.installations import Installation, earlier_python
from tests.bench.options import Options
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

RELEASE = "3a1260b0"
"""The commit of 0.6.0."""
MANY, SOME = 200, 60
"""Tasks of the app whose start is timed, and of the one with long calls."""
CALLS, SECONDS = 15, 1.0
_APP = 'import time\nfrom flowctl import App\napp = App("shop")\n'
_TASK = "@app.task\ndef task{number}(seconds: float) -> None:\n    time.sleep(seconds)\n"


def measure(home: Path, notes: Notes, options: Options) -> None:
    """Time the first `apply` beside 0.6.0, and count the requests of long calls."""
    present = Path(sys.executable)
    pythons = {"ready, s": present, "ready with 0.6.0, s": earlier_python(RELEASE)}
    with closing(PostgresServer(careful=True)) as postgres:
        postgres.start()
        for _ in range(options.rounds):
            for what, python in pythons.items():
                if python:
                    notes.take(f"{MANY}/{what}", partial(_time_apply, python, home, postgres))
        for count in (1, SOME):
            notes.take(
                f"{count}/requests", partial(_count_requests, present, home, postgres, count)
            )


@contextmanager
def _cluster(
    python: Path, home: Path, postgres: PostgresServer
) -> Iterator[tuple[Installation, RabbitServer]]:
    """Yield a running flowctl with a new RabbitMQ, which has no queues of an earlier turn."""
    with ExitStack() as stack:
        rabbit = stack.enter_context(closing(RabbitServer()))
        rabbit.start()
        urls = {"FLOWCTL_BROKER": rabbit.url, "FLOWCTL_STATE": postgres.database()}
        installation = Installation(python, Path(mkdtemp(dir=home)) / "home", urls)
        stack.enter_context(installation.running())
        yield installation, rabbit


def _apply(installation: Installation, count: int) -> None:
    project = installation.home.with_name("project")
    project.mkdir()
    tasks = (_TASK.format(number=number) for number in range(count))
    (project / "shop.py").write_text("".join([_APP, *tasks]))
    installation.flowctl("apply", "shop:app", "-y", "--wait", "--timeout", "5m", folder=project)


def _time_apply(python: Path, home: Path, postgres: PostgresServer) -> float:
    """Return the seconds from the start of `apply --wait` to the result of a first call."""
    with _cluster(python, home, postgres) as (installation, _):
        began = time.perf_counter()
        _apply(installation, MANY)
        installation.flowctl("call", f"tasks.task{MANY - 1}", "0")
        return time.perf_counter() - began


def _count_requests(python: Path, home: Path, postgres: PostgresServer, count: int) -> int:
    """Return the requests to consume and to cancel while one executor runs long calls of one task."""
    with _cluster(python, home, postgres) as (installation, rabbit):
        rabbit.subscription_requests()
        _apply(installation, count)
        with Flow("shop", state=installation.env["FLOWCTL_STATE"], broker=rabbit.url) as flow:
            task = flow.tasks.task0
            task(0, timeout=60)
            before = rabbit.subscription_requests()
            assert before >= count, "the subscriptions of the start were not counted"
            for handle in task.send_many([SECONDS] * CALLS):
                handle.result(300)
            return rabbit.subscription_requests() - before
