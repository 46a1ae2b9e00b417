"""The calls of `map`: concurrent calls for many values, with results in order.

The outcome of each call arrives as a reply over the broker. A reply can be lost, so outcomes are
also read from the database while the next one is missing.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from flowctl.base.clock import within
from flowctl.client.handles import Handle
from flowctl.client.session import ClientSession
from flowctl.client.threads import in_thread
from flowctl.client.values import snapshots
from flowctl.errors import CallFailed, InvalidInput
from flowctl.model.ids import CallId
from flowctl.services.calls.outcomes import outcomes

AHEAD = 500
"""Default number of calls that `map` has in progress."""

_AT_A_LOOK = 100
"""Calls whose outcomes are read in one query."""
_MISSED_AFTER = 1.0
"""Seconds between these queries while the next reply is missing."""

Submit = Callable[[Sequence[object]], list[Handle]]
"""Sends one or more values, and returns their handles."""


def handles(
    session: ClientSession,
    submit: Submit,
    values: Iterable[object],
    ahead: int,
    *,
    have_results: bool = True,
) -> Iterator[Handle]:
    """Send the first values; return an iterator of handles that sends the others as it advances.

    `have_results` is whether the records of the calls contain their results. Those of calls that
    enter a network do not: other calls have the results that leave it.

    Raises:
        InvalidInput: `ahead` is not positive, or one of the first values cannot be converted to
            JSON.
    """
    if ahead < 1:
        raise InvalidInput(f"ahead must be at least 1, got {ahead}")
    rest = snapshots(values)
    sent = deque(_submit_next(submit, rest, ahead))
    return _handles(session, submit, rest, sent, ahead, have_results=have_results)


def _handles(
    session: ClientSession,
    submit: Submit,
    rest: Iterator[object],
    sent: deque[Handle],
    ahead: int,
    *,
    have_results: bool,
) -> Iterator[Handle]:
    clock = session.control.clock
    is_more = True
    looked_at = clock.monotonic()
    while sent:
        is_missing = have_results and not sent[0].is_known
        if is_missing and clock.monotonic() - looked_at > _MISSED_AFTER:
            looked_at = clock.monotonic()
            _look_ahead(session, list(islice(sent, _AT_A_LOOK)))
        yield sent.popleft()
        if is_more and len(sent) <= ahead // 2:
            batch = _submit_next(submit, rest, ahead - len(sent))
            is_more = bool(batch)
            sent.extend(batch)


def _submit_next(submit: Submit, rest: Iterator[object], most: int) -> list[Handle]:
    batch = list(islice(rest, most))
    return submit(batch) if batch else []


def _look_ahead(session: ClientSession, batch: Sequence[Handle]) -> None:
    """Read the outcomes of many calls, in case replies were lost."""
    answers = outcomes(session.control, [CallId(call.id) for call in batch])
    for handle in batch:
        if handle.id in answers:
            handle.keep(answers[CallId(handle.id)])


def results(
    stream: Iterator[Handle], timeout: float | None, return_exceptions: bool
) -> Iterator[Any]:
    """Yield the results of handles, in order.

    Raises:
        CallFailed: a call failed, and failures are not returned as results.
    """
    while True:
        with within(timeout):  # the next handle sends further values
            if (handle := next(stream, None)) is None:
                return
            try:
                result = handle.result(timeout)
            except CallFailed as error:
                if not return_exceptions:
                    raise
                result = error
        yield result


async def aresults(
    stream: Iterator[Handle], timeout: float | None, return_exceptions: bool
) -> AsyncIterator[Any]:
    """Yield the same as `results`, without blocking the event loop."""
    while True:
        with within(timeout):
            if (handle := await in_thread(next, stream, None)) is None:
                return
            try:
                result = await handle.aresult(timeout)
            except CallFailed as error:
                if not return_exceptions:
                    raise
                result = error
        yield result
