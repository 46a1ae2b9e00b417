"""Find the line of a processor's code in which a call failed."""

import re

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.error_locations import frames_of
from flowctl.services.control import Control
lazy from flowctl.services.repairs import failed_calls

INLINE = r"<(?:code of .+|processor code)>"
"""Matches the file name of code in a recipe, also that of earlier releases."""


def latest_failure(
    control: Control, network: str, processor: str, socket: str = "", exception: str = ""
) -> Call | None:
    """Return the latest failed call of a processor, or of one socket, that was not retried."""
    call_filter = CallFilter(network=network, limit=1)
    which = failed_calls.Choice(
        processor=processor, socket=socket, type=exception, filter=call_filter
    )
    return next(iter(failed_calls.failures(control, which)), None)


def files_in(traceback: str) -> list[str]:
    """Return the files of the frames of a traceback, the innermost first."""
    return list(dict.fromkeys(frame.file for frame in reversed(frames_of(traceback))))


def failing_line(traceback: str, code: str, file: str = INLINE) -> int:
    r"""Return the number of the last line of a file in a traceback; 0 if the code no longer has it.

    `file` is a pattern for the end of its name. The line may have moved since the call failed.

    >>> failing_line('  File "<code of f>", line 1, in f\n    1 / 0\n', "# new\n  1 / 0\n")
    2
    """
    frames = [frame for frame in frames_of(traceback) if re.search(f"{file}$", frame.file)]
    if not frames:
        return 0

    last = frames[-1]
    matching = last.lines_in(code.split("\n"))
    return min(matching, key=lambda candidate: abs(candidate - last.number), default=0)
