"""One run: each part in a process and a folder of its own, so that none can spoil another or leave anything behind."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import psutil

from tests.bench.figures import Figures, Notes, collected
from tests.bench.options import Options
from tests.bench.parts import PARTS

QUIET = 3.0
"""Seconds before each part in which nothing of ours runs: what is busy then is others."""
GRACE = 90.0
"""Seconds for a part to put everything away after it was told to end."""
_BY_PART = ("parts", "figures", "failures")


def run(names: Sequence[str], options: Options, record: Path | None) -> dict[str, Any]:
    """Measure the parts one after the other; return what is told of the run, as JSON takes it.

    The record is written after every part: what was measured is kept if the machine goes away.
    Parts that are measured alone replace those of an existing record.
    """
    began = time.monotonic()
    told = _new_record(options)
    own: dict[str, object] = {}
    if record and record.exists():
        earlier = _without(json.loads(record.read_text()), names)
        if any(PARTS[name].by_default for name in PARTS.keys() - names):
            own = {"date": told["date"], "machine": told["machine"], "rounds": options.rounds}
            told = earlier
        else:  # parts that only run when they are named stay on record
            told |= {kind: earlier[kind] for kind in _BY_PART}
    for number, name in enumerate(names, 1):
        _say(began, f"{name} ({number} of {len(names)}): {PARTS[name].about}")
        busy, since = psutil.cpu_percent(QUIET), time.monotonic()
        found = measured(name, options)
        took = time.monotonic() - since
        told["parts"][name] = {"seconds": round(took), "others, % of all cpus": busy} | own
        told["figures"] |= found.values
        told["failures"] |= found.failures
        if not own:
            told["minutes"] = round((time.monotonic() - began) / 60, 1)
        if record:
            record.write_text(json.dumps(told, indent=1) + "\n")
    _say(began, "done")
    return told


def _new_record(options: Options) -> dict[str, Any]:
    return {
        "date": time.strftime("%Y-%m-%d %H:%M"),
        "machine": machine(),
        "options": dataclasses.asdict(options),
        "parts": {},
        "figures": {},
        "failures": {},
    }


def _without(told: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    """Return a record without what it tells of these parts."""
    for kind in _BY_PART:
        told[kind] = {
            key: value for key, value in told[kind].items() if key.partition("/")[0] not in names
        }
    return told


def measured(name: str, options: Options) -> Figures:
    """Measure one part in a process of its own and return what it found, whatever becomes of it."""
    home = Path(tempfile.mkdtemp(prefix="flowctl-bench-"))
    home.chmod(0o755)
    (home / "tmp").mkdir()
    (home / "tmp").chmod(0o1777)
    notes = home / "notes"
    try:
        _end_of(name, home, notes, options)
        return collected(notes)
    finally:
        left_behind(home)
        shutil.rmtree(home, ignore_errors=True)


def _end_of(name: str, home: Path, notes: Path, options: Options) -> None:
    chosen = json.dumps(dataclasses.asdict(options))
    child = subprocess.Popen(
        [sys.executable, "-m", "tests.bench", "--part", name, "--home", home, "--chosen", chosen],
        env={**os.environ, "TMPDIR": str(home / "tmp")}, stdin=subprocess.DEVNULL,
        stdout=sys.stderr, start_new_session=True,
    )  # fmt: skip
    try:
        code = child.wait(PARTS[name].limit)
        if code:
            Notes(notes, name).failed("the part", RuntimeError(f"it ended with {code}"))
    except subprocess.TimeoutExpired as error:
        Notes(notes, name).failed("the part", error)
        _ended(child)
    except BaseException:
        _ended(child)
        raise


def _ended(child: subprocess.Popen[bytes]) -> None:
    child.send_signal(signal.SIGINT)
    try:
        child.wait(GRACE)
    except subprocess.TimeoutExpired:
        child.kill()
        child.wait()


def left_behind(home: Path) -> None:
    """End every process that was started with this folder: only a part that died leaves any."""
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.pid != os.getpid() and any(
                str(home) in value for value in process.environ().values()
            ):
                process.kill()
                process.wait(10)


def machine() -> str:
    """Return what the figures were taken on."""
    memory = psutil.virtual_memory().total / 2**30
    return f"{os.cpu_count()} cpus ({_processor()}), {memory:.0f} GB, {platform.system()} {platform.release()}, Python {platform.python_version()}"


def _processor() -> str:
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                return line.partition(":")[2].strip()
    return platform.machine()


def _say(began: float, text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - began), 60)
    print(f"[{minutes:3}:{seconds:02}] {text}", file=sys.stderr, flush=True)
