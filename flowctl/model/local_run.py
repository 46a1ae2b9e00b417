"""The protocol between `flowctl run --local` and the process that runs the flow."""

import msgspec
from msgspec import Struct, structs

from flowctl.base import decoding
from flowctl.model.calls.comparisons import ComparisonRequest
from flowctl.model.calls.messages import Due, Message, Outgoing, Payload
from flowctl.model.summaries import CallRecords

type RunInput = tuple[str, bool, str, list[str]]
"""The socket of a run's first call, whether its input is named, that as JSON, and the members of
which it has only a stand-in.
"""


class RecordedContext(Struct, frozen=True, kw_only=True):
    """What the function of a recorded call has seen in its `context`."""

    call_id: str
    run_id: str
    parent: str
    attempt: int
    due: Due
    tags: dict[str, str]
    run_input: RunInput | None = None
    no_run_input: str = ""
    """The reason why `run_input` is None."""

    def applied_to(self, message: Message) -> Message:
        """Return a first message with this context, except for the IDs; it keeps all retries."""
        tags = tuple(f"{name}={value}" for name, value in self.tags.items())
        return structs.replace(
            message,
            due=self.due.text,
            due_zone=self.due.zone,
            tags=tags,
            attempt=self.attempt,
            polls=self.attempt - 1,
        )


class SocketInputs(Struct, frozen=True, kw_only=True):
    """The initial inputs of one socket."""

    socket: str
    payloads: tuple[Payload, ...]
    recorded: RecordedContext | None = None
    """If the input is that of a recorded call: the context of that call."""


class LocalRunRequest(Struct, frozen=True, kw_only=True):
    """A flow to run: a recorded network, and its first messages."""

    network: str
    begin: tuple[Outgoing, ...]
    recorded: dict[str, RecordedContext] = {}
    """For the first messages that repeat recorded calls, by their IDs."""
    post_mortem: bool = False
    """Open the debugger if a call fails."""
    capture: bool = False
    """Record what functions print, and each call as soon as it starts. Stdout must be a readable
    file.
    """
    seconds: float = 0.0
    """Time limit after the code is loaded; the run then ends with what is recorded. 0 for none."""
    calls: int = 0
    """Maximum number of calls; 0 for any."""
    comparison: ComparisonRequest | None = None
    """Instead of a flow, run these calls alone; `seconds` is then the time for each socket."""


class Ending(Struct, frozen=True, kw_only=True):
    """The outcome of the run, besides the records of its calls."""

    trouble: str = ""
    """The reason why the flow could not run."""
    remedy: str = ""
    dead: int = 0
    """Number of dead letters."""
    waited: float = 0.0
    """Seconds of delays, such as those before retries, that were skipped."""
    stopped: str = ""
    """The reason why it ended before all messages were processed."""
    is_late: bool = False
    """Whether this reason is the time limit."""


class Trial(Struct, frozen=True, kw_only=True):
    """A run with the values and the output of its calls."""

    calls: tuple[CallRecords, ...]
    """The oldest first."""
    ending: Ending | None = None
    """None while it runs."""
    shown: dict[str, str] = {}
    """What the graph shows in place of copied processors, sockets and plugs, by their names."""

    @property
    def partial(self) -> bool:
        """Whether a gather or join continued without a value."""
        return any(records.call.is_omitted for records in self.calls)

    @property
    def stopped(self) -> str:
        """The reason why it ended before all messages were processed."""
        return self.ending.stopped if self.ending else ""


def write(value: LocalRunRequest | Ending) -> bytes:
    """Return the text of an order or an ending."""
    return msgspec.json.encode(value)


def read[T](text: bytes, kind: type[T]) -> T:
    """Return the order or ending in a text that `write` wrote."""
    return decoding.decode(text, kind)
