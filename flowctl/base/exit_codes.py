"""Exit codes, their meanings, and the code of each error class."""

from flowctl import errors

OK = 0
FAILED = 1
USAGE = 2
PARTIAL = 3
NOT_FOUND = 4
CONFLICT = 5
DENIED = 6
UNREACHABLE = 7
UNHEALTHY = 8
CHANGES = 9
BAD_INPUT = 10
WITHDRAWN = 11
UNDECIDED = 12
DIFFERENT = 13
UNTRIED = 14
WARNED = 15
TIMEOUT = 124
INTERRUPTED = 130
CLOSED_PIPE = 141

MEANINGS = {
    OK: "success",
    FAILED: "the command or the call failed; wait --exit-code: no run or call succeeded",
    USAGE: "invalid command line, setting or file name",
    PARTIAL: "partial success: some objects failed",
    NOT_FOUND: "object not found",
    CONFLICT: "conflict with a concurrent change, or not allowed in the current state",
    DENIED: "permission denied, wrong password, or read-only mode",
    UNREACHABLE: "the database, the broker or a host is unreachable",
    UNHEALTHY: "status, doctor or alerts --exit-code found a problem",
    CHANGES: "plan --exit-code or diff --exit-code: there are changes",
    BAD_INPUT: "invalid recipe or other input",
    WITHDRAWN: "--wait or wait rollout: the canary was withdrawn",
    UNDECIDED: "--wait or wait rollout: the canary is undecided",
    DIFFERENT: "plan --against: results differ, calls fail now, or the code cannot be loaded",
    UNTRIED: "plan --against: functions change, but too little could be compared",
    WARNED: "plan --strict or apply --strict: there are warnings",
    TIMEOUT: "timeout",
    INTERRUPTED: "interrupted with Ctrl-C",
    CLOSED_PIPE: "the reader of stdout closed the pipe",
}

_CODES: tuple[tuple[type[errors.FlowError], int], ...] = (
    (errors.NotFound, NOT_FOUND),
    (errors.Conflict, CONFLICT),
    (errors.Refused, CONFLICT),
    (errors.SchemaMismatch, CONFLICT),
    (errors.QueueMismatch, CONFLICT),
    (errors.Denied, DENIED),
    (errors.Misconfigured, USAGE),
    (errors.InvalidInput, USAGE),
    (errors.RecipeError, BAD_INPUT),
    (errors.Malformed, BAD_INPUT),
    (errors.TooLarge, BAD_INPUT),
    (errors.Unavailable, UNREACHABLE),
    (errors.PublishFailed, PARTIAL),
    (errors.Withdrawn, WITHDRAWN),
    (errors.Undecided, UNDECIDED),
    (errors.Warned, WARNED),
    (errors.TimedOut, TIMEOUT),
    (errors.CallFailed, FAILED),
)
"""The first match counts: `BrokerDenied`, which is `Denied` and `Unavailable`, gets `DENIED`."""


def code_of(error: errors.FlowError) -> int:
    """Return the exit code of an error.

    >>> code_of(errors.NotFound("queue", "orders"))
    4
    """
    if isinstance(error, errors.PublishFailed) and not error.accepted:
        return FAILED
    return next((code for kind, code in _CODES if isinstance(error, kind)), FAILED)
