"""The built-in adaptors: a file of JSON lines, and a webhook."""

import os
from collections.abc import Sequence
from io import FileIO
from typing import Any
from urllib.parse import urlsplit

import msgspec
lazy import requests

from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.errors import Misconfigured, Unavailable

_TIMEOUT = (3.05, 10.0)
"""Seconds to connect, and between two bytes of the answer."""
_ATTEMPTS = 4
_PAUSES = Backoff(0.6, 5.0)


def to_file(url: str, documents: Sequence[dict[str, Any]]) -> None:
    """Append documents to the file of `file:///PATH`, one per line, and sync it."""
    path = urlsplit(url).path
    lines = b"".join(msgspec.json.encode(document) + b"\n" for document in documents)
    try:
        number = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        with os.fdopen(number, "ab", buffering=0) as file:
            _append(file, lines)
    except OSError as error:
        raise Misconfigured(f"cannot write {path}: {error.strerror}") from error


def _append(file: FileIO, lines: bytes) -> None:
    before = file.tell()
    try:
        while lines:
            lines = lines[file.write(lines) :]
        os.fsync(file.fileno())
    except OSError:
        file.truncate(before)  # half a line would corrupt the next one as well
        raise


def to_webhook(url: str, documents: Sequence[dict[str, Any]]) -> None:
    """Post documents as JSON lines to the URL after `webhook+`; any status below 300 is success."""
    place = url.removeprefix("webhook+")
    body = b"".join(msgspec.json.encode(document) + b"\n" for document in documents)
    reason = ""
    for _ in poll(_PAUSES, attempts=_ATTEMPTS, timeout=30.0, jitter=0.5):
        try:
            answer = requests.post(
                place,
                data=body,
                headers={"Content-Type": "application/x-ndjson"},
                timeout=_TIMEOUT,
                allow_redirects=False,
            )
        except requests.RequestException as error:
            reason = reason_of(error)
        else:
            if answer.ok and not answer.is_redirect:
                return
            reason = f"it answers {answer.status_code}"
    raise Unavailable(f"the webhook refused the events: {reason}")


def reason_of(error: Exception) -> str:
    """Return why a request failed.

    Most messages of `requests` contain the address with its secret.
    """
    reason = getattr(next(iter(error.args), None), "reason", None)
    return str(reason or type(error).__name__)
