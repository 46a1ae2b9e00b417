"""The sentences that report the cancellation of a run or a call."""

from collections.abc import Sequence

from flowctl.base.text.formatting import (
    plural,
)
from flowctl.model.calls.call_queries import Cancelled, CancelledCall
from flowctl.model.states import CallStatus

_MAY_HAVE_RUN = "; it may already have run, if its processor does not record all calls (`track`)"


def describe_cancellation(cancelled: Cancelled) -> str:
    """Return a sentence about the cancellation of a run and what it affects."""
    if cancelled.was_done:
        return f"nothing to cancel: run {cancelled.run_id} is done"
    text = _describe_whole_run(cancelled) if cancelled.only is None else _describe_tagged(cancelled)
    if cancelled.failed:
        text += f"; it still has {plural(cancelled.failed, 'failed call')}: see flowctl errors"
    return f"{text}; {_describe_clean_up(cancelled.run_id)}" if cancelled.cleans_up else text


def _describe_clean_up(run_id: str) -> str:
    return f"its clean-up still runs: flowctl wait run {run_id}"


def _describe_whole_run(cancelled: Cancelled) -> str:
    counts = (
        (cancelled.calls, "call"),
        (cancelled.values, "waiting value"),
        (cancelled.canvases, "composition"),
        (cancelled.given_up, "failed call"),
    )
    counts_text = ", ".join(plural(count, noun) for count, noun in counts if count)

    if cancelled.unconfirmed:
        text = _describe_unconfirmed(f"run {cancelled.run_id}", cancelled.unconfirmed)
        return f"{text} ({counts_text})" if counts_text else text
    if cancelled.only_in:
        return _describe_unlocated(f"run {cancelled.run_id}", cancelled.only_in)
    if cancelled.had_succeeded:
        return (
            f"too late for the composition of run {cancelled.run_id}: all its steps have finished; "
            "any other calls of the run are cancelled"
        )

    text = f"run {cancelled.run_id} cancelled" + (f": {counts_text}" if counts_text else "")
    if cancelled.cleans_up:
        return text
    return f"{text}; no call is left to start" + (_MAY_HAVE_RUN if cancelled.may_have_run else "")


def _describe_tagged(cancelled: Cancelled) -> str:
    subject = f"{plural(cancelled.calls, 'tagged call')} of run {cancelled.run_id}"
    if cancelled.unconfirmed:
        text = _describe_unconfirmed(subject, cancelled.unconfirmed)
    else:
        text = (
            f"{subject} cancelled; the rest of the run continues, except what needs their results"
        )
    if cancelled.left:
        text += (
            f"; not cancelled: {plural(cancelled.left, 'call')} to which they have passed a result"
        )
    return text


def cancelled_call(cancelled: CancelledCall) -> str:
    """Return a sentence about the cancellation of a call."""
    call = cancelled.call
    subject = f"call {cancelled.id}" + (f" of {call.socket}" if call else "")
    if cancelled.unconfirmed:
        return _describe_unconfirmed(subject, cancelled.unconfirmed)
    if cancelled.only_in:
        return _describe_unlocated(subject, cancelled.only_in)
    if call and cancelled.cleans_up:
        return f"{subject} cancelled; {_describe_clean_up(call.run_id)}"
    if call and call.status is CallStatus.CANCELLED and call.duration:
        return f"{subject} cancelled while it was running"
    return f"{subject} cancelled: no worker will start it" + (
        _MAY_HAVE_RUN if cancelled.may_have_run else ""
    )


def _describe_unlocated(subject: str, networks: Sequence[str]) -> str:
    names = ", ".join(networks)
    return f"{subject}: cancellation requested; it applies only if it is queued in {names}"


def _describe_unconfirmed(subject: str, workers: Sequence[str]) -> str:
    names = ", ".join(workers)
    return (
        f"{subject}: cancellation requested, but not confirmed by {names}, which may still start it"
    )
