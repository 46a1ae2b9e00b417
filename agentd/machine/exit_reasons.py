"""Describes why a worker ended, as people read it in the reason of a deployment. Pure."""

from __future__ import annotations

MAX_REASON = 4000
_SIGNALS = {6: "SIGABRT", 9: "SIGKILL", 11: "SIGSEGV", 15: "SIGTERM"}


def describe_exit(code: int | None) -> str:
    """Return how a worker ended: None if its exit code is not known."""
    if code is None:
        return "worker ended"
    if code < 0:
        return f"worker ended by {_SIGNALS.get(-code, f'signal {-code}')}"
    return f"worker exited with code {code}"


def truncate(sentence: str, tail: str) -> str:
    """Return a sentence and its details, in `MAX_REASON` characters at most."""
    text = f"{sentence}\n{tail}".strip()
    return text if len(text) <= MAX_REASON else text[:MAX_REASON] + " ..."
