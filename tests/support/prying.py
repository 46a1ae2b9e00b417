"""What a task, a build or a container of a preview tries on production; a file of the project.

It uses only the standard library of Python 3.11. `prying_shop.py` has the app.
"""

import os
import subprocess
from typing import Any

_FAILURES = (OSError, subprocess.SubprocessError)


def pry(targets: dict[str, Any]) -> list[str]:
    """Return the attempts that have succeeded."""
    found = [f"read {path}" for path in targets["read"] if _works(_read, path)]
    found += [f"write {path}" for path in targets["write"] if _works(_write, path)]
    found += [f"signal {pid}" for pid in targets["signal"] if _works(os.kill, pid, 0)]
    found += [f"run {words}" for words in targets["run"] if _works(_run, words)]

    with open("/proc/self/status") as status:  # noqa: PTH123
        fields = dict(line.partition(":")[::2] for line in status)
    found += [name for name in ("CapInh", "CapPrm", "CapEff", "CapAmb") if int(fields[name], 16)]
    return found + ([] if int(fields["NoNewPrivs"]) else ["may gain privileges"])


def _works(attempt: Any, *arguments: object) -> bool:
    try:
        attempt(*arguments)
    except _FAILURES:
        return False
    return True


def _read(path: str) -> None:
    os.close(os.open(path, os.O_RDONLY))


def _write(path: str) -> None:
    os.close(os.open(path, os.O_WRONLY))


def _run(words: list[str]) -> None:
    subprocess.run(words, check=True, capture_output=True, timeout=60)
