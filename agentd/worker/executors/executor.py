"""The interface of executors: all that the worker knows about how one runs its calls."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from agentd.execution.frames import Frame
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.streams import CREDITS
from agentd.worker.commit.requests import CallRequest
from agentd.worker.executors.process import ExecutorProcess
from agentd.worker.executors.task_usage import TaskUsages
from flowctl.base.clock import Clock
from flowctl.model.calls.messages import Message

EndedCall = tuple[ActiveCall, CallEnd]
MakeOutcome = Callable[[ActiveCall, Clock], CallEnd]


@dataclass(frozen=True, slots=True)
class ExecutorCallbacks:
    """How executors and their manager report to the worker."""

    ended: Callable[[Sequence[EndedCall]], None]
    """These calls ended, whatever their outcome."""
    returned: Callable[[Sequence[ActiveCall]], None]
    """These calls were given to an executor that will not start them."""
    ready: Callable[[dict[str, Any]], None]
    """An executor has loaded the user's code; the head of its READY frame."""
    broken: Callable[[str], None]
    """Executors cannot start, with the reason."""
    yielded: Callable[[ActiveCall], None] | None = None
    """This stream has values; if None, streams keep them until their calls end."""
    requested: Callable[[CallRequest], None] | None = None
    """A running call has a request; if None, requests are refused."""
    usages: TaskUsages = field(default_factory=TaskUsages)
    """Where the CPU time and memory of tasks are added."""


class Executor(Protocol):
    """Runs calls in one process, which the pool starts and ends; times are monotonic seconds.

    It takes calls in the state READY, and each leaves it as ENDED or as READY again. It reports
    them by `ExecutorCallbacks`, except for the outcomes that `handle_frame` returns.
    """

    process: ExecutorProcess
    capacity: int
    """How many calls it runs at once."""

    @property
    def calls(self) -> Collection[ActiveCall]:
        """All calls that it holds, whether they run or are queued."""
        ...

    def with_process(self, process: ExecutorProcess) -> Executor:
        """Return an executor of the same kind for another process."""
        ...

    def running_calls(self) -> Sequence[ActiveCall]:
        """Return the calls that run now, oldest first."""
        ...

    def rank(self, now: float, ahead: int, packed: int) -> int | None:
        """Return how well it suits the next call, the lowest best; None if it takes no other.

        `ahead` and `packed` are the values of the functions in `prefetch`.
        """
        ...

    def take(self, call: ActiveCall, now: float) -> None:
        """Accept a call; `flush` sends it."""
        ...

    def flush(self) -> bool:
        """Write the frames that its socket accepts; return whether some are left."""
        ...

    def handle_frame(self, frame: Frame) -> EndedCall | None:
        """Process a frame other than READY and BROKEN; return the call that it ends."""
        ...

    def handle_output(self, stream: str, text: str) -> None:
        """Process text from an output pipe, which names no call."""
        ...

    def supervise(self, now: float) -> float:
        """Do its calls' work that cannot wait for the next tick; return when to call again."""
        ...

    def timeout_due(self, limit: float) -> float:
        """Return when the next running call exceeds `limit` seconds."""
        ...

    def end_late(self, now: float, limit: float) -> None:
        """End calls that exceed `limit` seconds (0: no limit), or outlast their grace period."""
        ...

    def cancel(self, matches: Callable[[Message], bool], outcome: MakeOutcome) -> None:
        """End the running calls that match with this outcome, and return the queued ones."""
        ...

    def handle_exit(self, status: int) -> None:
        """Report the calls that it held when its process ended; any it keeps become `Suspects`."""
        ...

    def abandon(self) -> None:
        """Report only interrupted calls.

        The worker has killed the process and ends, so the others are redelivered.
        """
        ...


def call_head(call: ActiveCall) -> dict[str, Any]:
    """Return the head of the CALL frame of a call."""
    message = call.message
    route = call.route
    head = {
        "id": message.id,
        "task": route.socket.spec.task,
        "content_type": call.input.content_type,
        "named": call.named,
        "plugs": route.plug_names,
        "context": {
            "call_id": message.id,
            "run_id": message.run_id,
            "socket": route.socket.name,
            "attempt": message.attempt,
            "network": route.network,
            "parent": message.parent,
            "due": message.due,
        },
        **route.extras,
    }

    if call.members:
        head["batch"] = [(call_head(member), len(member.input.body)) for member in call.members]
    if call.stream:
        head["credits"] = CREDITS if call.stream.announce else 0
    if message.canvas:
        head["is_step"] = True
    if message.due_zone:
        head["due_zone"] = message.due_zone
    if message.traceparent:
        head["traceparent"] = message.traceparent
        head["tracestate"] = message.tracestate
    return {**head, "parts": call.parts} if call.parts else head
