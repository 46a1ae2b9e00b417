"""`python -m tests.chaos`: chaos on both pairs of broker and database, with figures."""

import argparse
import json
import math
import random
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from itertools import product
from pathlib import Path

from tests.chaos import nodes, recoveries
from tests.chaos.awaited import CALLS
from tests.chaos.canvases import CANVASES
from tests.chaos.ingest import INGEST
from tests.chaos.joins import JOINED
from tests.chaos.messages import MESSAGES
from tests.chaos.pairs import PAIRS, pair
from tests.chaos.partitions import PARTITIONS
from tests.chaos.payments import PAYMENTS
from tests.chaos.runner import wreak

MODES = {
    "messages": MESSAGES,
    "calls": CALLS,
    "canvases": CANVASES,
    "ingest": INGEST,
    "joins": JOINED,
    "partitions": PARTITIONS,
    "payments": PAYMENTS,
}
"""What flows while things are killed."""


def main() -> int:
    """Run; exit 1 when anything was lost, doubled or wrong."""
    parser = argparse.ArgumentParser(prog="make chaos")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--count", type=int, help="instead of seconds: until so many were accepted")
    parser.add_argument("--seed", type=int, default=random.randrange(10_000))
    parser.add_argument(
        "--mode", choices=[*MODES, "nodes", "recoveries"], help="default: messages, then partitions"
    )
    parser.add_argument("--rate", type=float, help="messages, canvases or pairs a second")
    parser.add_argument("--pause", type=float, default=2.0, help="seconds between kills")
    parser.add_argument("--pair", choices=PAIRS, action="append")
    parser.add_argument("--python", type=Path, help="for nodes: run the flowctl of this Python")
    options = parser.parse_args()
    if options.mode == "nodes":
        count, rate = options.count or nodes.COUNT, options.rate or nodes.RATE
        python = options.python and options.python.absolute()
        print(f"nodes: {count}, seed {options.seed}", flush=True)
        with tempfile.TemporaryDirectory() as home:
            nodes.run(Path(home), seed=options.seed, count=count, rate=rate, python=python)
        return 0

    if options.mode == "recoveries":
        return _recoveries(options.pair or PAIRS, options.seconds, options.seed)

    bad = False
    seconds = options.seconds if options.count is None else math.inf
    modes = [options.mode] if options.mode else ["messages", "partitions"]
    for mode, name in product(modes, options.pair or PAIRS):
        print(
            f"{mode}, {name}: {options.count or f'{seconds:.0f} s'}, seed {options.seed}",
            flush=True,
        )
        with tempfile.TemporaryDirectory() as home, pair(name, Path(home)) as (cluster, outages):
            verdict = wreak(
                MODES[mode], cluster, seconds=seconds, count=options.count, seed=options.seed, rate=options.rate,
                pause=options.pause, outages=outages, log=lambda line: print("  " + line, flush=True),
            )  # fmt: skip
        print(f"{name}: {verdict.sentence()}", flush=True)
        print(json.dumps({"mode": mode, "pair": name, "seed": options.seed, "lost": len(verdict.lost),
                          "doubled": len(verdict.doubled), "wrong": len(verdict.wrong), "again": verdict.again}))  # fmt: skip
        bad |= bool(verdict.lost or verdict.doubled or verdict.wrong)
    return int(bad)


def _recoveries(pairs: Sequence[str], seconds: float, seed: int) -> int:
    has_problems = False
    for name in pairs:
        print(f"recoveries, {name}: {seconds:.0f} s, seed {seed}", flush=True)
        with tempfile.TemporaryDirectory() as home:
            log = partial(print, " ", flush=True)
            report = recoveries.run(name, Path(home), seed=seed, seconds=seconds, log=log)
        print(*report.lines(), sep="\n", flush=True)
        has_problems |= bool(report.problems)
    return int(has_problems)


if __name__ == "__main__":
    sys.exit(main())
