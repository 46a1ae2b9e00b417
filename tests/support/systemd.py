"""What systemd says about unit files."""

import shutil
import subprocess
from pathlib import Path

from tests.support.needs import need

ANALYZE = shutil.which("systemd-analyze")
NEWER = {"DelegateSubgroup": 254}
"""Settings that older releases of systemd ignore with a warning, and the first release that has them."""


def analyze(*words: str) -> subprocess.CompletedProcess[str]:
    """Run systemd-analyze."""
    need(ANALYZE is not None, "systemd-analyze")
    return subprocess.run(
        [str(ANALYZE), *words], capture_output=True, text=True, timeout=60, check=False
    )


def complaints(file: Path) -> list[str]:
    """Return what systemd finds wrong in a unit file."""
    release = int(analyze("--version").stdout.split()[1])
    ignored = [f"'{name}'" for name, first in NEWER.items() if release < first]
    done = analyze("verify", "--recursive-errors=no", str(file))
    lines = [line for line in done.stderr.splitlines() if file.name in line]
    return [line for line in lines if not any(name in line for name in ignored)]
