"""What the admission needs of executors."""

from typing import Protocol

from agentd.worker.call.active_call import ActiveCall


class Executors(Protocol):
    """What runs the calls that are admitted."""

    def has_loaded(self) -> bool:
        """Return whether the code is loaded."""
        ...

    def has_room(self) -> bool:
        """Return whether a further call would start at once."""
        ...

    def take(self, call: ActiveCall) -> bool:
        """Start a call, or queue it behind a short one; return False if neither is possible."""
        ...
