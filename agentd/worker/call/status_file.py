"""The status file by which a worker reports to its agent."""

from pathlib import Path

import msgspec

from agentd.machine.inputs import WorkerReport
from flowctl.base import decoding
from flowctl.base.system import wakeup


def read_status(path: str) -> WorkerReport | None:
    """Return the status, or None if it is missing or unreadable."""
    try:
        return decoding.decode(Path(path).read_bytes(), WorkerReport)
    except OSError, msgspec.MsgspecError:
        return None


def notify_agent(path: str) -> None:
    """Have the agent read the status file at this path now instead of at its next tick."""
    folder = Path(path).parent
    wakeup.notify(folder.with_name(f"{folder.name}.bell"))
