"""Connects calls with the SDKs of Sentry and OpenTelemetry, if the user's code imported them."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import Any

from .exception_groups import ungrouped
from .interrupts import interrupts
from .running_call import own_call
from .tasks import MAKE

SENTRY = "sentry_sdk"
OPENTELEMETRY = "opentelemetry.trace"
_FLUSH_SECONDS = 2.0


@contextmanager
def monitored(call: dict[str, Any]) -> Iterator[None]:
    """Run a call in a separate scope of Sentry, which gets its exception, and below its span."""
    context = MAKE["context"](call)
    with _span(context, call), _sentry_scope() as scope:
        if scope:
            for name in ("network", "socket", "call_id", "run_id", "attempt"):
                scope.set_tag(f"flowctl.{name}", vars(context).get(name))
        try:
            yield
        except BaseException as error:
            report(error)
            raise


def report(error: BaseException) -> None:
    """Pass an exception to Sentry, unless it is a `Retry`, a cancellation, or only passed on."""
    if SENTRY not in sys.modules:
        return
    if not isinstance(error, Exception):  # an async function is cancelled at its timeout
        error = (own_call() or interrupts).error or error
    errors = [raised for raised in ungrouped(error) if isinstance(raised, (Exception, SystemExit))]
    if any(map(_is_new_failure, errors)):
        with suppress(Exception):  # it must not replace the failure of the call
            sys.modules[SENTRY].capture_exception(error)


def _is_new_failure(error: BaseException) -> bool:
    from flowctl.portable.formats.failure_values import Failure, is_input
    from flowctl.portable.tasks.attempts import Retry

    if isinstance(error, Failure):  # with a call, it comes from a list that keeps failures
        return not (is_input(error) or error.call_id)
    return not isinstance(error, Retry)


def flush() -> None:
    """Wait until Sentry has sent its events: this process may end without `atexit` handlers."""
    with suppress(Exception):
        sys.modules[SENTRY].flush(_FLUSH_SECONDS)


def _sentry_scope() -> Any:
    sdk: Any = sys.modules.get(SENTRY)
    return getattr(sdk, "isolation_scope", nullcontext)()  # since version 2


def _span(context: Any, call: dict[str, Any]) -> Any:
    """Make the span that the scheduler exports for a call the current one."""
    trace: Any = sys.modules.get(OPENTELEMETRY)
    if not hasattr(trace, "use_span"):
        return nullcontext()
    from flowctl.portable.tasks.derived_ids import span_id, trace_of

    trace_id, _, is_sampled = trace_of(context.run_id, call.get("traceparent", ""))
    ids = int(trace_id, 16), int(span_id(context.call_id), 16)
    flags = trace.TraceFlags(is_sampled)
    state = trace.TraceState.from_header([call.get("tracestate", "")])
    parent = trace.SpanContext(*ids, is_remote=True, trace_flags=flags, trace_state=state)
    return trace.use_span(trace.NonRecordingSpan(parent))
