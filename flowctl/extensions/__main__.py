"""The process of one extension: `python -m flowctl.extensions KIND NAME PARENT_PID`.

It writes one `Reply` when the function is imported, and one for each line of input.
"""

import logging
import os
import sys
from collections.abc import Mapping
from math import isfinite
from typing import Any

import msgspec

from flowctl.base import decoding
from flowctl.base.daemons.hardening import end_with_parent, hide
from flowctl.base.system import entry_points
from flowctl.errors import Misconfigured
from flowctl.extensions.kinds import KINDS, Kind, line
from flowctl.extensions.process import Reply

_log = logging.getLogger("flowctl.extensions")


def serve(kind: Kind, name: str) -> None:
    """Import an extension, and call it until the input ends."""
    with os.fdopen(os.dup(0), "rb") as requests, os.fdopen(os.dup(1), "wb") as replies:
        # What the extension prints goes to the log of the daemon.
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(2, 1)

        def send(reply: bytes) -> None:
            replies.write(reply + b"\n")
            replies.flush()

        try:
            function = entry_points.load(kind.group, name, kind.noun)
        except Misconfigured as error:
            is_missing = name not in entry_points.installed(kind.group)
            send(_fault_reply("is not installed" if is_missing else f"cannot be loaded: {error}"))
        except BaseException as error:  # noqa: BLE001 - third-party code
            _log.exception('cannot import the %s "%s"', kind.noun, name)
            send(_fault_reply(f"cannot be imported: {_error_text(error)}"))
        else:
            send(msgspec.json.encode(Reply()))
            logged: set[str] = set()
            for request in requests:
                arguments = [decoding.decode(request, kind.input)] if kind.input else []
                send(_call_extension(function, arguments, logged))


def _call_extension(function: Any, arguments: list[Any], logged: set[str]) -> bytes:
    """Return the encoded reply to one call; `logged` has the types of errors already logged."""
    try:
        result = function(*arguments)
    except BaseException as error:  # noqa: BLE001 - third-party code
        if type(error).__name__ not in logged:  # it is called every few seconds
            logged.add(type(error).__name__)
            _log.exception("an extension failed")
        return _fault_reply(f"raised {_error_text(error)}")

    if isinstance(result, float) and not isfinite(result):  # JSON would turn it into null
        return _fault_reply(f"returned {result}")
    if isinstance(result, str):  # the reason of a check may contain an undecodable file name
        result = result.encode(errors="replace").decode()

    try:
        return msgspec.json.encode(Reply(dict(result) if isinstance(result, Mapping) else result))
    except Exception:  # noqa: BLE001 - any object
        return _fault_reply(f"returned an invalid value of type {type(result).__name__}")


def _error_text(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}".removesuffix(": ")


def _fault_reply(cause: str) -> bytes:
    return msgspec.json.encode(Reply(fault=line(cause)))


if __name__ == "__main__":
    hide()
    end_with_parent(int(sys.argv[3]))
    serve(KINDS[sys.argv[1]], sys.argv[2])
