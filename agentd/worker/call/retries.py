"""Decides whether and when a failed call runs again. Pure."""

import builtins
from collections.abc import Sequence

from flowctl.base.system.backoff import Backoff
from flowctl.model.calls.messages import Failure, Message
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.networks.limits import Retry
from flowctl.portable.tasks import attempts
from flowctl.portable.tasks.durations import LONGEST_DELAY

CRASH_ATTEMPTS = 3
"""Number of times that a call may crash its executor before it fails."""
_JITTER = 0.25
"""Largest share added to a delay, so that calls that failed together are retried apart."""
_MAX_JITTER = 0.5
"""Most seconds added in this way."""
_FINAL = frozenset({"malformed", "schema", "rejected"})
"""Failures that another attempt would repeat."""
_CRASHES = frozenset({"killed", "memory"})
FROM_OUTSIDE = _CRASHES | {"MemoryError", "interrupted", "timeout", "TimeLimitExceeded"}
"""Failures that end a function at any point of its work."""
_RETRY, _FAIL = (f"{attempts.__name__}.{name}" for name in ("Retry", "Fail"))
_LONGEST_WAIT = 86400.0
"""Most seconds that `retry_after` adds for exceptions other than `Retry`: a server may set them."""
_BUILTIN_EQUIVALENTS = {"timeout": "TimeoutError", "memory": "MemoryError"}
"""Failures detected by the worker, and the equivalent exceptions."""
_NO_EXCEPTIONS = frozenset({"killed", "cancelled"})
_ALIASES = {
    "IOError": "OSError",
    "EnvironmentError": "OSError",
    "select.error": "OSError",
    "socket.error": "OSError",
    "socket.timeout": "TimeoutError",
    "asyncio.TimeoutError": "TimeoutError",
    "concurrent.futures.TimeoutError": "TimeoutError",
}
"""Aliases of built-in exceptions in the standard library."""


def is_poll(message: Message, classes: Sequence[str], retry_after: float) -> bool:
    """Return whether an attempt has ended with `Retry(after=...)`, and has a deadline."""
    if not (retry_after and _RETRY in classes) or _FAIL in classes:
        return False
    pointer = read_pointer(message.canvas)
    return pointer is not None and pointer.has_deadline


def next_attempt(
    rule: Retry,
    message: Message,
    failure: Failure,
    classes: Sequence[str],
    jitter: float,
    retry_after: float = 0.0,
) -> float | None:
    """Return the seconds until the next attempt, or None where there is none."""
    if failure.type == "interrupted":  # by a forced stop, which is no fault of the call
        return 0.0

    attempt = max(1, message.attempt - message.polls)
    if failure.type in _CRASHES and attempt < CRASH_ATTEMPTS:
        return 0.0

    is_requested = _RETRY in classes
    most = rule.max or (attempts.DEFAULT_RETRIES if is_requested else 0)
    is_last = attempt > most and not is_poll(message, classes, retry_after)
    if is_last or is_excluded(rule, failure.type, classes):
        return None

    if is_requested and retry_after:
        return min(retry_after, LONGEST_DELAY)

    delay = Backoff(rule.backoff, rule.cap).delay(attempt)
    jittered = min(rule.cap, delay + min(_JITTER * delay, _MAX_JITTER) * jitter)
    return max(jittered, min(retry_after, _LONGEST_WAIT))


def is_excluded(rule: Retry, kind: str, classes: Sequence[str]) -> bool:
    """Return whether an exception gets no retry, however many are left."""
    if kind in _FINAL or _FAIL in classes:
        return True
    if _RETRY in classes or not rule.on:
        return False
    return not is_covered(kind, classes or classes_of(kind), rule.on)


def without_restart(failure: Failure) -> Failure:
    """Return a failure `FROM_OUTSIDE` as the final one of a call with `at_most_once`."""
    return failure.with_warning(
        "it may have had effects, and `at_most_once` keeps it from starting again"
    )


def classes_of(kind: str) -> tuple[str, ...]:
    """Return the full names of an exception and its bases, as far as its name implies them.

    >>> classes_of("ConnectionRefusedError")[:3]
    ('builtins.ConnectionRefusedError', 'builtins.ConnectionError', 'builtins.OSError')
    """
    exception = getattr(builtins, _BUILTIN_EQUIVALENTS.get(kind, kind), None)
    if isinstance(exception, type) and issubclass(exception, BaseException):
        return tuple(f"builtins.{cls.__name__}" for cls in exception.__mro__[:-1])
    return () if kind in _NO_EXCEPTIONS else classes_of("Exception")


def is_covered(kind: str, classes: Sequence[str], names: Sequence[str]) -> bool:
    """Return whether one of `names` is the type of a failure or a class of its exception.

    `classes` are full names, such as `requests.exceptions.ConnectionError`. A name without a module
    means any class of that name, and the package may stand for its module:
    `requests.ConnectionError`.
    """
    known = {kind}
    for full_name in classes:
        package = full_name.partition(".")[0]
        name = full_name.rpartition(".")[2]
        known |= {full_name, name, f"{package}.{name}"}
    return any(name in known or _ALIASES.get(name) in known for name in names)
