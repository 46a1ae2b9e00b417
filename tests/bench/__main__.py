"""`make bench`: the figures that flowctl is held to, each beside something run in the same minute.

    make bench [BENCH=PART...] [JSON=FILE]     measure; tables on stdout, progress on stderr
    make figures                               write docs/speed.md and README.md from the record

Machines differ and some are noisy: only ratios and the orders of size say something. Ends with 1
where something could not be measured; what was, is shown all the same.
"""

import argparse
import json
import signal
import sys
from pathlib import Path

import flowctl
from tests.bench.figures import Notes
from tests.bench.options import Options
from tests.bench.parts import PARTS
from tests.bench.report import LIMITS, limits, report
from tests.bench.run import run
from tests.bench.tables import all_tables

TITLES = {
    "goals": "Goals", "everyday": "An everyday load", "spread": "Beside other task queues", "servers": "The servers alone",
    "hops": "Beside all others", "fairness": "Fairness and growth", "canvases": "Canvases",
    "computing": "Calls that compute", "bulk": "Many messages at once",
    "guarantees": "Guarantees", "alone": "flowctl alone", "idle": "Idle", "start": "Start",
    "waiting": "Calls that wait", "celery": "A Celery application",
    "editing": "Graph editor", "cockpit": "Cockpit over SSH", "timeline": "View of a large run",
    "trip": "Steps of a round trip", "payloads": "Sizes of values", "breadth": "Each feature",
    "causes": "Causes of failures", "repairs": "Repairs of failures",
    "planner": "Planning", "containers": "Containers",
    "batches": "Batches", "partitions": "Limits by a field", "waits": "Waiting runs", "streams": "Streams",
    "unused-embedded": "Processors that nobody calls", "unused-servers": "The same on servers",
    "ordinary": "Calls that take time", "compositions": "Tasks that return compositions",
    "schedules": "Many schedules", "values": "Large values",
    "heavy": "A heavy application", "tasks": "Many tasks", "endurance": "Memory over millions of calls",
    "workers": "Many workers", "tags": "Versions and tags", "releases": "Canaries",
    "retention": "Retention", "large": "Large", "backlog": "A million messages that wait", "run": "This run",
}  # fmt: skip


def main() -> int:
    """Measure, or report."""
    # A shell that starts this in the background lets it ignore Ctrl-C; a stop must be heard.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = _parser().parse_args()
    try:
        return _run_options(options)
    except KeyboardInterrupt:
        print("stopped; everything is put away", file=sys.stderr)
        return 130


def _run_options(options: argparse.Namespace) -> int:
    if options.part:
        PARTS[options.part].measure(
            options.home, Notes(options.home / "notes", options.part), Options(**json.loads(options.chosen))
        )  # fmt: skip
        return 0
    if options.parts[:1] == ["report"]:
        return _report(Path(options.parts[1]))
    return _measure(options)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="make bench", description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"{', '.join(PARTS)}; or: report FILE")
    parser.add_argument(
        "--seconds", type=float, default=Options.seconds, help="of each run of the race"
    )
    parser.add_argument("--rounds", type=int, default=Options.rounds, help="of the race")
    parser.add_argument("--calls", type=int, default=Options.calls, help="the largest history")
    parser.add_argument("--rows", type=int, default=Options.rows, help="rows that a stream reads")
    parser.add_argument(
        "--backlog", type=int, default=Options.backlog, help="how many messages wait"
    )
    parser.add_argument(
        "--unused", type=int, default=Options.unused, help="how many processors nobody calls"
    )
    parser.add_argument(
        "--endurance", type=int, default=Options.endurance, help="how many calls that part sends"
    )
    parser.add_argument("--json", type=Path, help="also write the record of the run to this file")
    for name in ("--part", "--chosen"):
        parser.add_argument(name, help=argparse.SUPPRESS)
    parser.add_argument("--home", type=Path, help=argparse.SUPPRESS)
    return parser  # fmt: skip


def _measure(given: argparse.Namespace) -> int:
    names = given.parts or [name for name, part in PARTS.items() if part.by_default]
    unknown = [name for name in names if name not in PARTS]
    if unknown:
        print(f"no such part: {', '.join(unknown)}; there are {', '.join(PARTS)}", file=sys.stderr)
        return 2
    if not Path(flowctl.__file__).is_relative_to(sys.prefix):
        print("flowctl is imported from a checkout; run: make bench", file=sys.stderr)
        return 2
    options = Options(
        given.seconds,
        given.rounds,
        given.calls,
        given.backlog,
        given.unused,
        given.endurance,
        given.rows,
    )
    record = run(names, options, given.json)
    tables = all_tables(record)
    for name, title in TITLES.items():
        if tables[name]:
            print(f"\n{title}\n\n{tables[name]}")
    for number, words in limits(LIMITS.read_text(), record).items():
        print(f"\n{number} is not met. {words}")
    return 1 if record["failures"] else 0


def _report(record: Path) -> int:
    missing = report(record)
    for number in missing:
        print(f"{LIMITS} does not explain goal {number}", file=sys.stderr)
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
