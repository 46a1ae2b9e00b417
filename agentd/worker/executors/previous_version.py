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
    gives_way: bool = False
    """Whether its executors end for one attempt, because they may hold a port or a lock."""
    is_cleared: bool = False
    """Whether that attempt has failed for the same kind of reason, so that they are no cause."""

    def judge_failure(self, reason: str) -> None:
        """Set `gives_way` after a failed start of the new version."""
        is_held = _is_held_resource(reason)
        if self.gives_way:
            self.is_cleared = is_held
        self.gives_way = is_held and not self.is_cleared


def _is_held_resource(reason: str) -> bool:
    """Return whether a start has failed for a port, lock or device that only one process can have.

    >>> _is_held_resource("OSError: [Errno 98] Address already in use")
    True
    >>> _is_held_resource("ImportError: no x\\n    except BlockingIOError:")
    False
    """
    return bool(_HELD_RESOURCE.search(reason.partition("\n")[0]))
