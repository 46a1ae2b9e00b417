"""Runs the cases on one pair of broker and database, and shows their table.

python -m tests.bench.breadth.part [--servers] [CASE...]     some cases, with this checkout
"""

import signal
import sys
import tempfile
from collections.abc import Collection
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from tests.bench.breadth import framework_cases, period_cases, python_cases, shell_cases
from tests.bench.breadth.sites import Site
from tests.bench.breadth.table import BESIDE, MILLISECONDS, RATIO, table
from tests.bench.figures import Notes, collect
from tests.bench.names import EMBEDDED, OURS
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer

CASES = (*python_cases.CASES, *shell_cases.CASES, *period_cases.CASES, *framework_cases.CASES)
METHOD = (
    "A figure is the CPU time of the client, its commands, the daemons and the servers, less their idle cost.",
    "Rows about many calls, lines or failures have 2,000 of them, and show the time of one.",
)


def measure(home: Path, notes: Notes, name: str, only: Collection[str] = ()) -> None:
    """Measure on the pair with this name."""

    def run(case: partial[object]) -> dict[str, float]:
        figures = {}
        for row in case():
            feature = f"{row.feature}{BESIDE}{row.yardstick}"
            figures[f"{feature}/{MILLISECONDS}"] = row.ours
            figures[f"{feature}/{RATIO}"] = row.ours / row.theirs
        return figures

    with ExitStack() as stack:
        site = Site(stack, home, _servers(stack) if name == OURS else {})
        for case in CASES:
            if not only or case.__name__ in only:
                notes.take(case.__name__, partial(run, partial(case, site)))


def _servers(stack: ExitStack) -> dict[str, str]:
    rabbit = stack.enter_context(closing(RabbitServer()))
    postgres = stack.enter_context(closing(PostgresServer(careful=True)))
    for server in (rabbit, postgres):
        server.start()
    return {"FLOWCTL_BROKER": rabbit.url, "FLOWCTL_STATE": postgres.url}


def main(words: list[str]) -> int:
    """Measure some cases."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the daemons are stopped
    has_servers = "--servers" in words
    part = "breadth-servers" if has_servers else "breadth-embedded"
    only = [word for word in words if not word.startswith("--")]

    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "notes")
        measure(Path(folder), Notes(file, part), OURS if has_servers else EMBEDDED, only)
        figures = collect(file)

    print(table(figures))
    return 1 if figures.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
