"""Where RabbitMQ and Postgres are installed."""

import os
from pathlib import Path

_OWN = Path(__file__).parents[2] / ".venv-servers"
"""Where `.ci/servers` installs them for a user other than root."""


def conda_prefix() -> Path | None:
    """Return the conda environment whose servers replace the packages of the system, if there is one."""
    if prefix := os.environ.get("SERVER_PROGRAMS"):
        return Path(prefix)
    if os.getuid() != 0 and (_OWN / "bin" / "postgres").exists():
        return _OWN
    return None
