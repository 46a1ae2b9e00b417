"""Describes why a worker or executor ended. Pure."""

from signal import Signals

MAX_REASON = 4000


def describe_signal(number: int) -> str:
    """Return the name of a signal that flowctl has not sent, with its usual cause."""
    if number == Signals.SIGKILL:
        return "SIGKILL, usually because the host or container ran out of memory (see `dmesg`)"
    return Signals(number).name if number in set(Signals) else f"signal {number}"


def describe_exit(code: int | None) -> str:
    """Return how a worker ended: None if its exit code is not known."""
    if code is None:
        return "worker ended"
    if code < 0:
        return f"worker ended by {describe_signal(-code)}"
    return f"worker exited with code {code}"


def truncate(sentence: str, tail: str) -> str:
    """Return a sentence and its details, in `MAX_REASON` characters at most."""
    text = f"{sentence}\n{tail}".strip()
    return text if len(text) <= MAX_REASON else text[:MAX_REASON] + " ..."
