"""One run: each part in a process and a folder of its own, so that none can spoil another or leave anything behind."""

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

import flowctl
from tests.bench.figures import Figures, Notes, collect
from tests.bench.options import Options
from tests.bench.parts import PARTS

QUIET = 3.0
"""Seconds before each part in which nothing of ours runs: what is busy then is others."""
GRACE = 90.0
"""Seconds for a part to put everything away after it was told to end."""
_MEASURED_FOLDERS = ("flowctl", "agentd", "schedulerd", "tests/bench")
_BY_PART = ("parts", "figures", "samples", "failures")
_ORIGIN = ("date", "machine", "code", "variables")
"""Keys of a record, and of each part that was measured at another time."""


def run(names: Sequence[str], options: Options, record: Path | None) -> dict[str, Any]:
    """Measure the parts one after the other; return what is told of the run, as JSON takes it.

    The record is written after every part: what was measured is kept if the machine goes away.
    Parts that are measured alone replace those of an existing record.
    """
    began = time.monotonic()
    results = _new_record(options)
    own: dict[str, object] = {}
    if record and record.exists():
        earlier = _without(json.loads(record.read_text()), names)
        if any(PARTS[name].by_default for name in PARTS.keys() - names):
            own = {key: results[key] for key in _ORIGIN} | {"rounds": options.rounds}
            results = earlier
        else:  # parts that only run when they are named stay on record
            origin = {key: earlier[key] for key in _ORIGIN}
            results |= {kind: earlier[kind] for kind in _BY_PART}
            results["parts"] = {name: origin | part for name, part in earlier["parts"].items()}
    for number, name in enumerate(names, 1):
        _log(began, f"{name} ({number} of {len(names)}): {PARTS[name].about}")
        busy, since = psutil.cpu_percent(QUIET), time.monotonic()
        found = measure_part(name, options)
        took = time.monotonic() - since
        results["parts"][name] = {"seconds": round(took), "others, % of all cpus": busy} | own
        if PARTS[name].method:
            results["parts"][name]["method"] = list(PARTS[name].method)
        results["figures"] |= found.values
        results["samples"] |= found.samples
        results["failures"] |= found.failures
        if not own:
            results["minutes"] = round((time.monotonic() - began) / 60, 1)
        if record:
            record.write_text(json.dumps(results, indent=1) + "\n")
    _log(began, "done")
    return results


def _new_record(options: Options) -> dict[str, Any]:
    return {
        "date": time.strftime("%Y-%m-%d %H:%M"),
        "machine": machine(),
        "code": code(),
        "variables": _variables(options),
        "options": dataclasses.asdict(options),
        "parts": {},
        "figures": {},
        "samples": {},
        "failures": {},
    }


def _variables(options: Options) -> list[str]:
    """Return the variables of `make bench` that choose these options."""
    defaults = dataclasses.asdict(Options())
    chosen = dataclasses.asdict(options)
    return [
        f"{name.upper()}={value:.12g}" for name, value in chosen.items() if value != defaults[name]
    ]


def _without(record: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    """Return a record without what it tells of these parts."""
    for kind in _BY_PART:
        record[kind] = {
            key: value
            for key, value in record.get(kind, {}).items()
            if key.partition("/")[0] not in names
        }
    return record


def measure_part(name: str, options: Options) -> Figures:
    """Measure one part in a process of its own and return what it found, whatever becomes of it."""
    home = Path(tempfile.mkdtemp(prefix="flowctl-bench-"))
    home.chmod(0o755)
    (home / "tmp").mkdir()
    (home / "tmp").chmod(0o1777)
    notes = home / "notes"
    try:
        _end_of(name, home, notes, options)
        return collect(notes)
    finally:
        end_leftovers(home)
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
            Notes(notes, name).record_failure("the part", RuntimeError(f"it ended with {code}"))
    except subprocess.TimeoutExpired as error:
        Notes(notes, name).record_failure("the part", error)
        _stop(child)
    except BaseException:
        _stop(child)
        raise


def _stop(child: subprocess.Popen[bytes]) -> None:
    child.send_signal(signal.SIGINT)
    try:
        child.wait(GRACE)
    except subprocess.TimeoutExpired:
        child.kill()
        child.wait()


def end_leftovers(home: Path) -> None:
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


def code() -> str:
    """Return the commit that is measured, or outside of a repository the version."""
    try:
        commit = _git("rev-parse", "--short", "HEAD")
        changes = _git("status", "--porcelain", "--", *_MEASURED_FOLDERS)
    except OSError, subprocess.CalledProcessError:
        return f"flowctl {flowctl.__version__}"
    return f"commit {commit} with changes" if changes else f"commit {commit}"


def _git(*arguments: str) -> str:
    root = Path(__file__).resolve().parents[2]
    command = ["git", *arguments]
    return subprocess.check_output(command, cwd=root, text=True, stderr=subprocess.DEVNULL).strip()


def _processor() -> str:
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                return line.partition(":")[2].strip()
    return platform.machine()


def _log(began: float, text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - began), 60)
    print(f"[{minutes:3}:{seconds:02}] {text}", file=sys.stderr, flush=True)
