"""Where RabbitMQ and Postgres are installed."""

import os
from pathlib import Path

_OWN = Path(__file__).parents[2] / ".venv-servers"
"""Where `.ci/servers` installs them for a user other than root."""
_NEW_RABBITMQ = Path("/opt/flowctl-rabbitmq")
"""Where it installs RabbitMQ 4 beside that of the system."""


def conda_prefix() -> Path | None:
    """Return the conda environment whose servers replace the packages of the system, if there is one."""
    if prefix := os.environ.get("SERVER_PROGRAMS"):
        return Path(prefix)
    if os.getuid() != 0 and (_OWN / "bin" / "postgres").exists():
        return _OWN
    return None


def new_rabbitmq_prefix() -> Path:
    """Return the conda environment that has RabbitMQ 4, if it is installed."""
    return conda_prefix() or _NEW_RABBITMQ
