"""The errors that flowctl raises.

An error has a `message` and, if known, a `remedy`. `temporary` means that the same operation may
succeed later without changes. The package that uses a library converts its errors to these, chained
with `from`.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal
lazy import pickle

SendOutcome = Literal["accepted", "unconfirmed", "unsent"]
GivenUp = Literal["", "call", "run"]


class FlowError(Exception):
    """Base class of all errors, with a message and an optional remedy.

    Errors can be pickled and copied with their fields, notes and cause, as process pools do.
    """

    temporary: ClassVar[bool] = False
    accepted: tuple[str, ...] = ()
    """For the error of a send: the IDs of the calls that are durable."""
    unconfirmed: tuple[str, ...] = ()
    """For the error of a send: the IDs of the calls that may or may not have been accepted."""
    outcomes: tuple[SendOutcome, ...] = ()
    """For the error of a send: what became of each value, in their order.

    It is empty if the send failed before the values were read.
    """
    _send_note = ""

    def __init__(self, message: str, *, remedy: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.remedy = remedy

    @property
    def may_be_accepted(self) -> bool:
        """For the error of a send: whether a call may run nevertheless.

        If not, it is safe to send again.
        """
        return bool(self.accepted or self.unconfirmed)

    def reword(self, message: str) -> None:
        """Replace the message."""
        self.message = message
        self.args = (message,)

    def note_send(self, ids: Sequence[str], accepted_before: Sequence[str] = ()) -> None:
        """Set `outcomes` for a send of these calls, and report them at the end of the message.

        `accepted_before` are the calls of earlier parts of the send. A later note replaces an
        earlier one.
        """
        self.accepted = tuple(dict.fromkeys((*accepted_before, *self.accepted)))
        known: dict[str, SendOutcome] = dict.fromkeys(self.unconfirmed, "unconfirmed")
        known |= dict.fromkeys(self.accepted, "accepted")
        self.outcomes = tuple(known.get(call_id, "unsent") for call_id in ids)
        # All other errors refuse a send before it begins.
        if self.may_be_accepted or self.temporary or isinstance(self, PublishFailed):
            cause = self._cause_of_send()
            self._send_note = f"; {_describe_send(self.outcomes)}"
            self.reword(cause + self._send_note)

    def _cause_of_send(self) -> str:
        return self.message.removesuffix(self._send_note)

    def __reduce__(self) -> tuple[Any, ...]:
        # Exception would call the constructor with `args`, which do not match most constructors.
        state = self.__dict__ | {"__cause__": _Cause(self.__cause__)}
        return _bare, (type(self), self.args), state

    def __setstate__(self, state: dict[str, Any] | None) -> None:
        fields = dict(state or {})
        self.__cause__ = fields.pop("__cause__").error
        self.__dict__.update(fields)


def _describe_send(outcomes: Sequence[SendOutcome]) -> str:
    """Return what became of the messages of a send.

    >>> _describe_send(["accepted", "unconfirmed", "unconfirmed", "unsent"])
    'of 4 messages, 1 accepted, 2 may have been accepted, 1 not sent'
    """
    if set(outcomes) <= {"unsent"}:
        return "nothing was sent"
    if len(outcomes) == 1:
        verb = "was" if outcomes[0] == "accepted" else "may have been"
        return f"the message {verb} accepted"
    labels: dict[SendOutcome, str] = {
        "accepted": "accepted",
        "unconfirmed": "may have been accepted",
        "unsent": "not sent",
    }
    parts = [f"{outcomes.count(kind):,} {labels[kind]}" for kind in labels if kind in outcomes]
    return f"of {len(outcomes):,} messages, {', '.join(parts)}"


def _bare(kind: type[FlowError], args: tuple[object, ...]) -> FlowError:
    """Create an error without calling its constructor."""
    return kind.__new__(kind, *args)


class _Cause:
    """Pickles the cause of an error, or only its text if its class cannot be pickled."""

    def __init__(self, error: BaseException | None) -> None:
        self.error = error

    def __reduce__(self) -> tuple[Any, ...]:
        if self.error is None:
            return _Cause, (None,)

        text = f"{type(self.error).__name__}: {self.error}"
        try:
            return _read_cause, (pickle.dumps(self.error), text)
        except Exception:  # noqa: BLE001 - foreign classes may raise anything
            return _read_cause, (b"", text)


def _read_cause(pickled: bytes, text: str) -> _Cause:
    try:
        return _Cause(pickle.loads(pickled))
    except Exception:  # noqa: BLE001 - as above; the error itself must be restored
        return _Cause(Exception(text))


class NotFound(FlowError):
    """The object does not exist; `message` replaces the default text, and `noun` the kind in it."""

    def __init__(
        self,
        kind: str,
        name: str,
        *,
        near: str = "",
        remedy: str = "",
        message: str = "",
        noun: str = "",
    ) -> None:
        hint = f' (did you mean "{near}"?)' if near else ""
        super().__init__(message or f'{noun or kind} "{name}" not found{hint}', remedy=remedy)
        self.kind = kind
        self.name = name
        self.near = near


class Conflict(FlowError):
    """The object was changed concurrently, or the name is in use; read it again before retrying."""


class Refused(FlowError):
    """The operation is not allowed in the current state of the object."""

    remedy_gives_up: GivenUp = ""
    """For a refused retry: whether the remedy gives up the failed call, or its whole run."""


class KeyConflict(Refused):
    """The key of a send belongs to other work; nothing was sent."""


class Withdrawn(FlowError):
    """A canary was withdrawn: the previous version gets all runs again."""


class Undecided(FlowError):
    """A canary got no verdict within its time limit, and keeps its share of the runs."""


class Warned(FlowError):
    """A plan has warnings, and `--strict` is given."""


class Denied(FlowError):
    """The user or component lacks permission."""


class Misconfigured(FlowError):
    """A setting, environment variable or configuration file is invalid."""


class InvalidInput(FlowError):
    """A value given by the user (argument, payload, expression) is invalid."""


class InvalidArguments(InvalidInput):
    """The arguments of a call do not match the annotations of its task; nothing was sent."""


class NotText(InvalidInput):
    """A file or stdin contains bytes that are invalid in its detected encoding."""

    def __init__(
        self, reason: str, *, name: str = "", line: int = 0, column: int = 0, remedy: str = ""
    ) -> None:
        super().__init__(f"{name}:{line}:{column}: {reason}", remedy=remedy)
        self.reason = reason
        self.line = line
        """1-based, like `column`, which counts characters."""
        self.column = column


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem in a recipe, with its position."""

    message: str
    line: int = 0
    """1-based; 0 if the problem has no position in the text."""
    column: int = 0
    path: str = ""
    """The path in the document, such as `processors.parse.concurrency`."""
    remedy: str = ""
    source: str = ""
    """The file of the position, if the recipe is merged from several."""

    def __str__(self) -> str:
        place = f"{self.line}:{self.column}: " if self.line else ""
        where = f"{self.path}: " if self.path else ""
        hint = f" ({self.remedy})" if self.remedy else ""
        return f"{place}{where}{self.message}{hint}"


class RecipeError(FlowError):
    """A recipe is invalid; `problems` contains all of its problems."""

    def __init__(self, problems: tuple[Problem, ...], *, source: str = "recipe") -> None:
        count = "1 problem" if len(problems) == 1 else f"{len(problems)} problems"
        super().__init__(f"{source}: {count}")
        self.problems = problems
        self.source = source


class Malformed(FlowError):
    """A message or user input cannot be parsed; it is not processed."""


class TooLarge(FlowError):
    """A message, result or document exceeds its size limit."""


class Unavailable(FlowError):
    """A required service is unreachable."""

    temporary = True


class BrokerUnavailable(Unavailable):
    """The broker is unreachable; confirmed messages are not lost."""


class StateUnavailable(Unavailable):
    """The state database is unreachable."""


class Unsynced(BrokerUnavailable):
    """The embedded broker has committed a change, and cannot sync it to the disk."""


class BrokerDenied(BrokerUnavailable, Denied):
    """The broker rejects the user or password; daemons keep retrying."""


class StateDenied(StateUnavailable, Denied):
    """The database rejects the user or password; daemons keep retrying."""


class BrokerMissing(BrokerUnavailable, Misconfigured):
    """The virtual host does not exist on the broker; daemons keep retrying."""


class StateMissing(StateUnavailable, Misconfigured):
    """The database does not exist on the server; daemons keep retrying."""


class OutcomeUnknown(StateUnavailable):
    """The connection was lost during a commit; the change may have taken effect."""


class SchemaMismatch(FlowError):
    """The database schema is older or newer than this version of flowctl requires."""

    def __init__(self, found: int, required: int) -> None:
        message = (
            f"the database has schema version {found}, this version of flowctl needs {required}"
        )
        if found > required:
            remedy = "upgrade flowctl on this host"
        elif found:
            # In the message, because the traceback of an application has no remedy.
            message += ": upgrade the cluster first"
            remedy = "run `flowctl host upgrade`, or `flowctl db migrate`"
        else:
            remedy = "run `flowctl db migrate`"

        super().__init__(message, remedy=remedy)
        self.found = found
        self.required = required


FULL = ("full", "refused")
"""The reasons of `PublishFailed` for a queue at its limit.

A refusal may be due to a limit in a policy of the broker, which is not known.
"""


class PublishFailed(FlowError):
    """The broker rejected or could not route some messages; it confirmed the others."""

    def __init__(self, reasons: dict[str, str], *, accepted: tuple[str, ...] = ()) -> None:
        first = next(iter(reasons.items()), ("", ""))
        self._summary = _describe_refusal(len(reasons))
        remedies = {
            "full": "send again when the processor has caught up",
            "refused": "a policy of the broker may limit the length of the queue: "
            "see flowctl doctor",
            "too large": "a value above the broker's limit needs the database and the value store: "
            "see flowctl doctor, or send a path or URL of the data instead",
        }

        super().__init__(
            f"{self._summary}; {first[0]}: {first[1]}",
            remedy=next((remedies[why] for why in reasons.values() if why in remedies), ""),
        )

        self.accepted = accepted
        self.reasons = reasons
        """Message id to reason: `full`, `unroutable`, `refused` or `too large`."""

    @property
    def is_full(self) -> bool:
        """Whether all messages may be accepted once their queues are shorter."""
        return all(reason in FULL for reason in self.reasons.values())

    def _cause_of_send(self) -> str:
        # A send stops at the first refusal, so `reasons` lacks the messages of its later batches.
        earlier = self._summary
        self._summary = _describe_refusal(self.outcomes.count("unsent") or len(self.reasons))
        return super()._cause_of_send().replace(earlier, self._summary, 1)


def _describe_refusal(count: int) -> str:
    return "1 message was not accepted" if count == 1 else f"{count:,} messages were not accepted"


class QueueMismatch(FlowError):
    """A queue exists with arguments that differ from the expected ones."""


class ForeignQueue(Conflict):
    """Another application has a queue with the name of one that flowctl needs."""


class CallFailed(FlowError):
    """The call failed.

    The exception that the called code raised is available as text, not as an object.
    """

    def __init__(
        self,
        message: str,
        *,
        remedy: str = "",
        kind: str = "",
        traceback: str = "",
        socket: str = "",
        call_id: str = "",
    ) -> None:
        super().__init__(message, remedy=remedy)
        self.kind = kind
        """The name of the exception, or a reason such as `timeout`, `killed` or `cancelled`."""
        self.traceback = traceback
        """The traceback of the called code; shown below the local one if the error is uncaught."""
        self.socket = socket
        self.call_id = call_id
        if traceback:
            self.add_note(traceback.rstrip())


class TimedOut(FlowError):
    """An operation or a condition exceeded its time limit."""


class BuildFailed(FlowError):
    """The source or environment of a processor cannot be prepared.

    `log` is the path of the build log.
    """

    def __init__(self, message: str, *, log: str = "", remedy: str = "") -> None:
        super().__init__(message, remedy=remedy)
        self.log = log
