"""The version whose executors serve while those of a newer version load, or cannot be loaded."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from agentd.worker.executors.executor import Executor
from flowctl.base.system.backoff import Outage

start_outage = partial(Outage, least=1.0, cap=30.0)
"""Returns the delays between failed starts of executors."""
_HELD_RESOURCE = re.compile(
    "address already in use|BlockingIOError|resource busy|could not set lock|CUDA out of memory",
    re.IGNORECASE,
)


@dataclass(slots=True)
class PreviousVersion:
    """How to start further executors of the last version that has loaded."""

    make: Callable[[int], Executor | None]
    generation: int
    """Its `Processor.generation`."""
    version: int = 0
    """Its `network_version`."""
    given_up: int = 0
    """Executors that have ended to leave their GPUs to the new version; they are not replaced."""
    outage: Outage = field(default_factory=start_outage)
    """Its own failed starts, as when the files of a `path` source were edited."""


def is_blocked_by_previous(reason: str) -> bool:
    """Return whether a start has failed for a port, lock or device that only one process can have.

    >>> is_blocked_by_previous("OSError: [Errno 98] Address already in use")
    True
    >>> is_blocked_by_previous("ImportError: no x\\n    except BlockingIOError:")
    False
    """
    return bool(_HELD_RESOURCE.search(reason.partition("\n")[0]))
