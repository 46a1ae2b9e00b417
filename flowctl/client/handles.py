"""Handles of calls: result, status, record and trace.

A handle only needs the ID of the call; `Flow.handle` returns one in any process.
"""

import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from flowctl.base.clock import within
from flowctl.client.session import ClientSession
from flowctl.client.threads import in_thread
from flowctl.client.values import Duration, load_as, timeout_seconds, value_of
from flowctl.errors import InvalidInput, Malformed, NotFound, Refused, TimedOut, Unavailable
from flowctl.model.addresses import address_of
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.separate_runs import NO_SEPARATE_RUNS, SeparateRuns
from flowctl.model.calls.values import NULL, Value
from flowctl.model.cuts import Bounded, bounded
from flowctl.model.ids import CallId
from flowctl.model.networks.embedding import EntrySocket
from flowctl.model.networks.flow import Socket as Record
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.references import MARK
from flowctl.portable.tasks import handles
from flowctl.portable.tasks.handles import DeclaredTask, T_co
from flowctl.services.calls.replies import PendingCall, to_pending_call
lazy from flowctl.client import cut_warnings
lazy from flowctl.model.calls import approvals as decisions
lazy from flowctl.model.calls import tags as tag_model
lazy from flowctl.model.calls.dropped_sends import DroppedSends
lazy from flowctl.output.render.calls import traces
lazy from flowctl.portable.tasks.run_summaries import RunSummary
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import (
    approvals,
    calls,
    cancellations,
    outcomes,
    queued,
    results,
    run_summaries,
    streams,
)
lazy from flowctl.services.calls.read_ahead import ReadAhead
lazy from flowctl.services.records import events, separate_runs, tags
lazy from flowctl.services.runs import run_cancellations, run_results
lazy from flowctl.services.runs.run_results import RunEnd
lazy from flowctl.services.waits import waits

if TYPE_CHECKING:  # a dataclass would resolve a lazy import at once
    from flowctl.model.calls.tags import Tag

QUEUED = "queued"
"""The status of a call that no worker has received yet."""
UNKNOWN = "unknown"
"""The status of an ID that is neither queued nor on record."""
_GUESSABLE = re.compile("[0-9a-f]{1,11}")
"""A beginning of an ID that anyone can guess; a web route may pass any text."""


@dataclass(frozen=True, slots=True)
class Trace:
    """All calls of a run; `str` returns the tree that `flowctl trace` prints."""

    calls: tuple[Call, ...]
    waits: Mapping[str, str] = field(default_factory=dict)
    """What its waiting calls wait for, by ID."""
    tags: tuple[Tag, ...] = ()
    separate: SeparateRuns = NO_SEPARATE_RUNS
    """The runs that its calls have started."""

    @property
    def partial(self) -> bool:
        """Whether a gather or join continued without a value."""
        return any(call.is_omitted for call in self.calls)

    def __iter__(self) -> Iterator[Call]:
        return iter(self.calls)

    def __len__(self) -> int:
        return len(self.calls)

    def __str__(self) -> str:
        return traces.trace_text(
            self.calls, waits=self.waits, tags=self.tags, separate=self.separate
        )


def recorded_call(call_id: str) -> results.RecordedCall:
    """Return a call by its ID, without looking it up.

    Its record exists only once a worker has received it.
    """
    if not call_id:
        raise InvalidInput("the call ID is empty")
    return results.RecordedCall(CallId(call_id))


def given_call(session: ClientSession, call_id: str) -> results.RecordedCall:
    """Return the same for an ID that a program gives.

    Raises:
        InvalidInput: it is so short that it could find the call of another user.
    """
    if _GUESSABLE.fullmatch(call_id) and not _is_whole_id(session, call_id):
        raise InvalidInput(
            f'"{call_id}" is too short for the ID of a call, since anyone can guess it',
            remedy="pass the whole ID",
        )
    return recorded_call(call_id)


def _is_whole_id(session: ClientSession, call_id: str) -> bool:
    """Return whether a call has exactly this ID; other AMQP clients choose any."""
    try:
        return calls.find(session.control, call_id).id == call_id
    except NotFound, InvalidInput:
        return False


class Handle(handles.Handle[T_co]):
    """A call that was sent to a cluster; its base class describes the errors of each method."""

    def __init__(
        self,
        session: ClientSession,
        pending: PendingCall,
        record: Record | None = None,
        converter: Converter | None = None,
        yields: Converter | None = None,
    ) -> None:
        self._session = session
        self._pending = pending
        self._record = record
        self._converter = converter
        self._yields = yields
        self._read_ahead: tuple[ReadAhead, int] | None = None
        """For a call of `send_many`: what reads the results of all, and its place among them."""

    @property
    def id(self) -> str:
        """The ID of the call, for `Flow.handle` in any process."""
        return self._pending.ids[-1]

    def __repr__(self) -> str:
        return f"Handle({self.id!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Handle) and other._pending.ids == self._pending.ids

    def __hash__(self) -> int:
        return hash(self._pending.ids)

    def result(self, timeout: Duration | None = None) -> T_co:
        """Wait for the result of the function, without a limit unless `timeout` is given."""
        timeout = timeout_seconds(timeout)
        if self._has_failed:
            self._refresh(timeout)
        if self._read_ahead and not self.is_known:
            reader, place = self._read_ahead
            self._pending.answer = reader.take(self._session.control, place)
        if self.is_known:
            return self._value()
        self._refuse_unrecorded()
        try:
            self._pending.wait(self._session.control, timeout)
        except TimedOut as error:
            raise self._late(timeout) from error
        return self._value()

    async def aresult(self, timeout: Duration | None = None) -> T_co:
        """Return the same as `result`, without blocking the event loop. It can be cancelled."""
        timeout = timeout_seconds(timeout)
        if self._has_failed:
            await in_thread(self._refresh, timeout)
        if self.is_known:
            return await self._avalue()
        if not self._pending.expects_reply:
            await in_thread(self._refuse_unrecorded)
        try:
            await self._pending.wait_async(self._session.control, timeout)
        except TimedOut as error:
            raise self._late(timeout) from error
        return await self._avalue()

    def run_result[R](self, task: DeclaredTask[R], timeout: Duration | None = None) -> R:
        """Wait until all calls of its run have ended; return the result of a task in that run."""
        if not hasattr(task, "app"):
            raise InvalidInput(
                f"`run_result` takes a task of an App, not {task!r}",
                remedy="pass the function that has `@app.task`",
            )
        seconds = timeout_seconds(timeout)
        control = self._session.control
        began = control.clock.monotonic()
        self._await_run(seconds)
        socket = self._session.socket(address_of(task.app.name, task.socket))
        for successor in run_results.successors(control, self.id, socket):
            remaining_seconds = seconds and max(began + seconds - control.clock.monotonic(), 0.001)
            cast("Handle[R]", task.handle(successor))._await_run(remaining_seconds)  # noqa: SLF001
        return task.handle(run_results.only_call(control, self.id, socket).id).result()

    async def arun_result[R](self, task: DeclaredTask[R], timeout: Duration | None = None) -> R:
        """Return the same as `run_result`, from a thread."""
        return await in_thread(self.run_result, task, timeout)

    def run_summary(self) -> RunSummary:
        """Return the status of its whole run, and how many of its parts are done."""
        try:
            summary = run_summaries.read(self._session.control, self.id)
        except NotFound:
            recipient = self._pending.recipient
            summary = run_summaries.without_record(self._session.control, self.id, recipient)
            if not summary.has_ended and self._is_unknown():
                return run_summaries.unknown(self.id)
        return summary

    async def arun_summary(self) -> RunSummary:
        """Return the same as `run_summary`, without blocking the event loop."""
        return await in_thread(self.run_summary)

    def _await_run(self, timeout: float | None) -> None:
        control = self._session.control
        waiting.until(RunEnd(control, self.id).check, control.clock, timeout=timeout or 0.0)

    async def _avalue(self) -> T_co:
        result = self._pending.answer.result if self._pending.answer else None
        is_large = result is not None and MARK in result.body
        return await in_thread(self._value) if is_large else self._value()

    def stream(self, timeout: Duration | None = None, *, start: int = 0) -> Iterator[Any]:
        """Yield the values of a socket with `stream: true` as they come.

        Each is yielded once, from number `start` on.
        """
        timeout = timeout_seconds(timeout)
        reader = self._reader(start)
        try:
            while page := reader.next_page(timeout):
                yield from (self._load(value, self._yields) for value in page)
        except TimedOut as error:
            raise self._late(timeout, reader) from error
        calls.refuse_failed(reader.outcome())

    async def astream(
        self, timeout: Duration | None = None, *, start: int = 0
    ) -> AsyncIterator[Any]:
        """Yield the same as `stream`, without blocking the event loop."""
        timeout = timeout_seconds(timeout)
        reader = await in_thread(self._reader, start)
        try:
            while page := await reader.next_page_async(timeout):
                for value in page:
                    load = partial(self._load, value, self._yields)
                    yield await in_thread(load) if MARK in value.body else load()
        except TimedOut as error:
            raise self._late(timeout, reader) from error
        calls.refuse_failed(await in_thread(reader.outcome))

    def _reader(self, start: int) -> streams.StreamReader:
        if self._has_failed:
            self._refresh(None)
        if self._record and not self._pending.expects_reply:
            with suppress(NotFound):
                streams.check_readable(self._session.control, self._record)
        return streams.StreamReader(self._session.control, self._pending, start)

    def keep(self, answer: Answer) -> None:
        """Store the outcome of the call."""
        self._pending.answer = answer

    @property
    def is_known(self) -> bool:
        """Whether the outcome is known: `result` then waits only if a failed call runs again."""
        return self._pending.answer is not None

    @property
    def _has_failed(self) -> bool:
        answer = self._pending.answer
        return answer is not None and answer.failure is not None

    def _refresh(self, timeout: float | None) -> None:
        """Forget the known failure if the call was queued again.

        The failure stays if the flow is closed or the database is unavailable.
        """
        with suppress(Refused, Unavailable, TimedOut), within(timeout):
            self._pending.refresh(self._session.control)

    def _refuse_unrecorded(self) -> None:
        """Refuse to wait for a result that is not recorded.

        Calls that request a reply are checked when they are sent.
        """
        control = self._session.control
        if self._record and not self._pending.expects_reply and not self._pending.poll(control):
            with suppress(NotFound):  # renamed or deleted: the call still gets an outcome
                calls.refuse_unrecorded(control, self._record)
            self._pending.was_just_polled = True

    def _late(self, timeout: float | None, reader: streams.StreamReader | None = None) -> TimedOut:
        """Return the error for a result, or the next value of `reader`, that is overdue."""
        awaited = "value" if reader else "result"
        next_attempt = f"stream(start={reader.position})" if reader else "result()"
        name = self._record.name if self._record else "the call"
        return TimedOut(
            f"{name}: no {awaited} after {timeout or 0:g} s: {self._pending.state}",
            remedy=f'the call continues; ask again: flow.handle("{self.id}").{next_attempt}',
        )

    def _value(self) -> T_co:
        answer = self._pending.answer
        assert answer is not None
        calls.refuse_failed(answer)
        return self._load(answer.result or NULL, self._converter)  # type: ignore[no-any-return]

    def _load(self, stored: Value, converter: Converter | None) -> Any:
        control = self._session.control_if_open
        try:
            return load_as(converter, stored, control) if converter else value_of(stored, control)
        except Mismatch as error:
            message = f"call {self.id} does not match the annotation: {error.inside('result')}"
            raise Malformed(message, remedy="apply the code that this program has") from None

    @property
    def call(self) -> Call:
        """The current record of the call."""
        ended, _ = calls.progress(self._session.control, self._pending.ids)
        return ended or calls.find(self._session.control, self.id)

    @property
    def status(self) -> str:
        """A `CallStatus`, or `queued` until a worker has received the call."""
        try:
            return self.call.status.value
        except NotFound:
            if calls.is_dropped(self._session.control, self._pending.ids, self._pending.recipient):
                return CallStatus.CANCELLED.value
            return UNKNOWN if self._is_unknown() else QUEUED

    def _is_unknown(self) -> bool:
        """Return whether a call without a record was given by its ID, and is in no queue."""
        is_foreign = isinstance(self._pending, results.RecordedCall)
        missing = outcomes.MissingCall(self._pending.ids)
        return is_foreign and missing.is_unknown(self._session.control)

    @property
    def progress(self) -> Any:
        """The last value that the call reported, or None.

        A call reports one with `Context.progress` or `emit("data", ...)`.
        """
        return events.latest_data(self._session.control, self.id)

    @property
    def dropped_sends(self) -> list[DroppedSends]:
        """The sends of its attempts that did not leave.

        Each has `attempt`, `count`, `is_exact` and `reason`.
        """
        return events.dropped_sends(self._session.control, self.id)

    @property
    def done(self) -> bool:
        """Whether the call has ended, successfully or not."""
        # A joined or superseded call waits for the outcome of the call that runs in its place.
        return self.status in TERMINAL - {CallStatus.JOINED, CallStatus.SUPERSEDED}

    def trace(self) -> Trace:
        """Return all calls of its run so far; `print` shows them as a tree."""

        control = self._session.control
        run_calls = queued.run(control, self.id)
        run_tags = tuple(tags.of_run(control, run_calls[0].run_id))
        cuts = calls.cuts_of_trace(control, run_calls) + tag_model.cuts_of_tags([run_tags])
        cut_warnings.warn_if_cut("trace", Bounded(run_calls, cuts))

        separate = separate_runs.started_by(control, run_calls)
        return Trace(tuple(run_calls), waits.explain(control, run_calls), run_tags, separate)

    def cancel(self, *, run: bool = False) -> bool:
        """Cancel the call; waiting for its result then raises `CallFailed` of kind `cancelled`."""
        act = run_cancellations.cancel_run if run else cancellations.cancel
        return not act(self._session.control, self.id).unconfirmed

    def approve(self, comment: str = "") -> None:
        """Approve the call, or the only call of its run that waits for a decision."""
        self._decide(decisions.Verdict.APPROVED, comment)

    def reject(self, comment: str = "") -> None:
        """Reject it; waiting for its result then raises `CallFailed` of the kind `rejected`.

        See `approve`.
        """
        self._decide(decisions.Verdict.REJECTED, comment)

    def _decide(self, verdict: decisions.Verdict, comment: str) -> None:
        approvals.decide(self._session.control, self.id, verdict, comment)

    async def astatus(self) -> str:
        """Return the same as `status`, without blocking the event loop."""
        return await in_thread(lambda: self.status)

    async def aprogress(self) -> Any:
        """Return the same as `progress`, without blocking the event loop."""
        return await in_thread(lambda: self.progress)

    async def atrace(self) -> Trace:
        """Return the same as `trace`, without blocking the event loop."""
        return await in_thread(self.trace)

    async def acancel(self, *, run: bool = False) -> bool:
        """Do the same as `cancel`, without blocking the event loop."""
        return await in_thread(self.cancel, run=run)


def handles_of_list(
    session: ClientSession, record: Record, ids: Sequence[CallId], *converters: Converter
) -> list[Handle[Any]]:
    """Return the handles of calls that were sent together."""
    sent: list[Handle[Any]] = [
        Handle(session, to_pending_call(record, [id_]), record, *converters) for id_ in ids
    ]
    if not isinstance(record, EntrySocket):  # other calls have the results of a network
        reader = ReadAhead(ids)
        for place, handle in enumerate(sent):
            handle._read_ahead = reader, place  # noqa: SLF001
    return sent


@dataclass(frozen=True, slots=True)
class Approval:
    """A call that waits for a decision."""

    handle: Handle[Any]
    value: Any
    """None if the account may not read payloads."""
    since: datetime
    expires_at: datetime | None

    def approve(self, comment: str = "") -> None:
        """Let the value continue."""
        self.handle.approve(comment)

    def reject(self, comment: str = "") -> None:
        """Send the value only over the plugs with `on: reject`."""
        self.handle.reject(comment)


def approvals_of(
    session: ClientSession, socket: Record, limit: int, handle: Callable[[PendingCall], Handle[Any]]
) -> list[Approval]:
    """Return the oldest calls that wait at a socket."""
    oldest = bounded(
        lambda count: approvals.pending(session.control, socket.network, socket.name, count),
        limit,
        "oldest",
    )
    return [
        Approval(
            handle(recorded_call(waiting.id)),
            waiting.value and value_of(waiting.value, session.control),
            waiting.since,
            waiting.expires_at,
        )
        for waiting in cut_warnings.warn_if_cut("approvals", oldest)
    ]
