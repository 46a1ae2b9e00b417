"""What a run of the bench finds: figures by name, kept as they come, so that none is lost with a part that fails.

A name is `PART/WHO/WHAT`. Of a figure that was measured several times the middle counts.
"""

import json
import statistics
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

from tabulate import tabulate

UNKNOWN = "-"
Found = float | Mapping[str, float]


class Figures(NamedTuple):
    """The figures of a run, and what could not be measured, each with its reason."""

    values: dict[str, float]
    failures: dict[str, str]
    samples: Mapping[str, Sequence[float]] = frozendict()
    """All values of the figures that were measured several times."""

    def get(self, name: str) -> float | None:
        """Return a figure, or None where it was not measured."""
        return self.values.get(name)

    def cell(self, name: str) -> str:
        """Return a figure as tables show it."""
        value = self.get(name)
        return UNKNOWN if value is None else format_figure(value)

    def below(self, prefix: str) -> dict[str, float]:
        """Return the figures whose names begin so, by the rest of their names."""
        return {
            name.removeprefix(prefix): value
            for name, value in self.values.items()
            if name.startswith(prefix)
        }


class Notes:
    """The file that a part of the bench writes its figures into, a line each."""

    def __init__(self, path: Path, part: str) -> None:
        self._path, self._part = path, part

    def keep(self, name: str, value: float) -> None:
        """Keep one figure."""
        self._write({"name": f"{self._part}/{name}", "value": value})
        log(f"{name}: {format_figure(value, digits=3)}")

    def take(self, name: str, act: Callable[[], Found]) -> None:
        """Keep what `act` finds: one figure, or several with names of their own.

        What fails is kept as a failure, and the others go on.
        """
        try:
            found = act()
        except Exception as error:  # noqa: BLE001 - the other figures must be measured
            self.record_failure(name, error)
        else:
            several = found if isinstance(found, Mapping) else {"": found}
            for what, value in several.items():
                self.keep(f"{name}/{what}" if what else name, value)

    def record_failure(self, name: str, error: BaseException) -> None:
        """Keep that something could not be measured, and say why."""
        self._write({"name": f"{self._part}/{name}", "failure": reason(error)})
        log(f"{name}: FAILED")
        traceback.print_exception(error, file=sys.stderr)

    def _write(self, line: dict[str, object]) -> None:
        with self._path.open("a") as file:
            file.write(json.dumps(line) + "\n")


def collect(path: Path) -> Figures:
    """Return the middle of every figure in a file of notes, and the failures."""
    lines = [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
    values: dict[str, list[float]] = {}
    for line in lines:
        if "value" in line:
            values.setdefault(line["name"], []).append(line["value"])
    failures = {line["name"]: line["failure"] for line in lines if "failure" in line}
    medians = {name: statistics.median(all_) for name, all_ in values.items()}
    samples = {name: all_ for name, all_ in values.items() if len(all_) > 1}
    return Figures(medians, failures, samples)


def reason(error: BaseException) -> str:
    """Return an error as one short line."""
    first = (str(error).strip() or "no message").splitlines()[0]
    return f"{type(error).__name__}: {first}"[:200]


def format_figure(value: float, digits: int = 2) -> str:
    """Return a measured value with so many significant digits; a count, which is an `int`, is exact."""
    if isinstance(value, int) or not value:
        return f"{value:,.0f}"
    rounded = Decimal(f"{value:.{digits - 1}e}")
    return f"{rounded:,f}"


def known_rows(rows: Sequence[list[str]]) -> list[list[str]]:
    """Return the rows that have a figure."""
    return [row for row in rows if any(cell != UNKNOWN for cell in row[1:])]


def markdown_table(rows: Sequence[Sequence[str]], headers: Sequence[str]) -> str:
    """Return a table, or nothing at all where nothing was measured."""
    if not rows:
        return ""
    return tabulate(rows, headers, tablefmt="github", disable_numparse=True)


def log(text: str) -> None:
    """Tell how far it is, beside the tables."""
    print(f"    {text}", file=sys.stderr, flush=True)
