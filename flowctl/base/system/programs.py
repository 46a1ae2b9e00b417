"""Find the programs that come with an extra of flowctl."""

from __future__ import annotations

import importlib.util
import shutil
import sys
from pathlib import Path


def find_uv() -> str:
    """Return the uv beside flowctl or in the PATH; empty if there is none."""
    if importlib.util.find_spec("uv") is not None:
        beside = Path(sys.executable).with_name("uv")
        if beside.exists():
            return str(beside)
    return shutil.which("uv") or ""
