"""`python -m tests.simulation`: generated flows against docs/reference/flows.md."""

from __future__ import annotations

import argparse
import multiprocessing
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from tests.chaos.pairs import PAIRS
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import RabbitServer
from tests.simulation import daemons, histories, operations, report
from tests.simulation.course import Outcome
from tests.simulation.grammar import draw

_MOST_SECONDS = 60
"""CPU time after which a flow counts as endless."""


def main() -> int:
    """Run; exit with 1 if a flow breaks a law."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation")
    parser.add_argument("--flows", type=int, default=1000, help="flows to run locally")
    parser.add_argument(
        "--histories", type=int, default=0, help="flows to run locally with operations"
    )
    parser.add_argument(
        "--operation", action="append", choices=operations.NAMES, help="draw only these"
    )
    parser.add_argument("--first", type=int, default=0, metavar="SEED", help="the first seed")
    parser.add_argument(
        "--daemons", type=int, default=0, help="flows to run on daemons, half on each back end"
    )
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes for local runs")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure")
    parser.add_argument("--shrink", type=int, default=3, help="failures to shrink for each law")
    options = parser.parse_args()
    has_failed = options.flows > 0 and _run_locally("local", options.flows, (), options)
    if options.histories and (options.keep_going or not has_failed):
        names = tuple(options.operation or operations.NAMES)
        has_failed |= _run_locally("histories", options.histories, names, options)
    for name in PAIRS if options.daemons else ():
        if options.keep_going or not has_failed:
            has_failed |= _run_on_daemons(name, options)
    return int(has_failed)


def _simulate(names: tuple[str, ...], seed: int) -> Outcome:
    signal.signal(signal.SIGPROF, _interrupt)
    signal.setitimer(signal.ITIMER_PROF, _MOST_SECONDS, 1.0)
    try:
        flow = draw(seed)
        return report.simulate(histories.with_operations(flow, names) if names else flow)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _interrupt(_number: int, _frame: object) -> None:
    raise TimeoutError("the flow does not end")


def _collect(title: str, outcomes: Iterable[Outcome], *, keep_going: bool) -> list[Outcome]:
    start = time.monotonic()
    found = []
    for outcome in outcomes:
        found.append(outcome)
        if outcome.violations and not keep_going:
            break
        if len(found) % 1000 == 0:
            print(f"{title}: {len(found)} flows ...", file=sys.stderr, flush=True)
    title = f"{title}, {time.monotonic() - start:.0f} s"
    print(*report.summary(title, found), sep="\n", flush=True)
    return found


def _run_locally(
    title: str, count: int, names: tuple[str, ...], options: argparse.Namespace
) -> bool:
    """Run flows, with operations of these names if there are any; return whether one failed."""
    seeds = range(options.first, options.first + count)
    processes = multiprocessing.get_context("fork")
    # The modules of finished flows stay in a process, so it is replaced after some hundred.
    with processes.Pool(options.jobs, maxtasksperchild=50) as pool:
        outcomes = pool.imap(partial(_simulate, names), seeds, chunksize=10)
        found = _collect(title, outcomes, keep_going=options.keep_going)
    with processes.Pool(options.jobs) as pool:
        small = pool.map(report.shrunk, report.to_shrink(found, options.shrink), chunksize=1)
    for text in report.groups(small):
        print(text, flush=True)
    return any(outcome.violations for outcome in found)


def _run_on_daemons(name: str, options: argparse.Namespace) -> bool:
    seeds = range(options.first, options.first + -(-options.daemons // len(PAIRS)))
    home = Path(tempfile.mkdtemp(prefix="simulation-"))
    print(f"{name}: logs and ledgers are in {home}, and stay if a flow fails", flush=True)
    with ExitStack() as stack:
        urls = {}
        if name == "servers":
            rabbit = stack.enter_context(closing(RabbitServer()))
            postgres = stack.enter_context(closing(PostgresServer()))
            rabbit.start()
            postgres.start()
            urls = {"broker": rabbit.url, "state": postgres.database()}
        cluster = stack.enter_context(daemons.running_cluster(home, **urls))
        outcomes = daemons.simulate(cluster, list(map(draw, seeds)))
        found = _collect(name, outcomes, keep_going=options.keep_going)
    for text in report.groups(report.to_shrink(found, options.shrink), is_local=False):
        print(text, flush=True)
    has_failed = any(outcome.violations for outcome in found)
    if not has_failed:
        shutil.rmtree(home)
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
