"""A running call that is being ended: it gets an exception, and a grace period to clean up."""

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from agentd.worker.call.routing import CallEnd

DUMP_SECONDS = 0.5
"""Seconds that an executor has to print its stack before it is killed."""
_DUMP = "Stack (most recent call first):"


@dataclass(slots=True)
class Interruption:
    """Whatever the function does after the exception, its outcome is that of `make_outcome`."""

    make_outcome: Callable[[], CallEnd]
    deadline: float
    """When its executor is killed, in monotonic seconds."""
    traceback: str = ""
    """Where the function was; empty while it has not returned to the interpreter."""
    is_dump_requested: bool = False

    def outcome(self) -> CallEnd:
        """Return the outcome of the ended call, with the place where it was interrupted."""
        outcome = self.make_outcome()
        failure = outcome.failure
        place = self.traceback
        if self.is_dump_requested and _DUMP in outcome.printed:
            place = outcome.printed[outcome.printed.rindex(_DUMP) :]
        if failure and place:
            text = f"{place.rstrip()}\n{failure.type}: {failure.message}\n"
            outcome.failure = replace(failure, traceback=text)
        return outcome
