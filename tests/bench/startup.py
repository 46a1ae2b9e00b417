"""How long a command takes before it has done anything, and how long it is from nothing to a first result."""

import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from tests.bench.cluster import FLOWCTL
from tests.bench.figures import Notes
from tests.bench.idle import RECIPE
from tests.bench.options import Options

ROUNDS = 60
GOES = 3
TIMEOUT = 120.0


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure commands against bare Python, then `up` to the first call."""
    notes.take("commands", lambda: commands(home))
    notes.take("from up to the first result, s", lambda: first_result(home))


def commands(home: Path) -> dict[str, float]:
    """Interleave the commands, so that noise hits all of them alike; the quickest of each counts."""
    (home / "recipe.yaml").write_text(RECIPE)  # an empty listing would draw no table
    _run(home, "apply", str(home / "recipe.yaml"), "-y")
    ways = {
        "bare Python, ms": [sys.executable, "-c", "pass"],
        "ls": [FLOWCTL, "ls", "processors"],
        "--help": [FLOWCTL, "--help"],
        "version": [FLOWCTL, "version"],
        "completion": [FLOWCTL],
    }
    completing = {
        "_FLOWCTL_COMPLETE": "complete_bash",
        "COMP_WORDS": "flowctl sc",
        "COMP_CWORD": "1",
    }
    best = dict.fromkeys(ways, float("inf"))
    for _ in range(ROUNDS):
        for name, command in ways.items():
            env = _env(home) | (completing if name == "completion" else {})
            began = time.perf_counter()
            subprocess.run(command, env=env, check=True, capture_output=True, timeout=TIMEOUT)
            best[name] = min(best[name], time.perf_counter() - began)
    bare = best.pop("bare Python, ms")
    ratios = {f"{name}, times bare Python": took / bare for name, took in best.items()}
    return {"bare Python, ms": 1000 * bare, **ratios}


def first_result(home: Path) -> float:
    """Return the seconds of `up -d`, `apply` and `call` one after the other, the middle of three."""
    (home / "recipe.yaml").write_text(RECIPE)
    took = []
    for number in range(GOES):
        here = home / f"up{number}"
        began = time.perf_counter()
        try:
            _run(here, "up", "-d")
            _run(here, "apply", str(home / "recipe.yaml"), "-y")
            assert _run(here, "call", "p.f", "1").strip() == "1"
            took.append(time.perf_counter() - began)
        finally:
            _run(here, "down")
    return statistics.median(took)


def _run(home: Path, *words: str) -> str:
    done = subprocess.run(
        [FLOWCTL, *words],
        env=_env(home), capture_output=True, text=True, timeout=TIMEOUT, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"flowctl {' '.join(words)}: {done.stderr}"
    return done.stdout


def _env(home: Path) -> dict[str, str]:
    kept = {k: v for k, v in os.environ.items() if not k.startswith("FLOWCTL_")}
    kept.pop("PYTHONDONTWRITEBYTECODE", None)
    return {**kept, "FLOWCTL_HOME": str(home)}
