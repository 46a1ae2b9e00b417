"""`flowctl call --timing`: where the time of a call went."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import typer

from flowctl.base.clock import boot_id
from flowctl.cli.frame.streams import write_stderr
from flowctl.model.calls.timing import CallTimes
from flowctl.output.render.calls.call_times import times_text
from flowctl.services.control import Control, connect_broker

IsTimed = Annotated[
    bool,
    typer.Option("--timing", help="Print the duration of each step of the call to stderr."),
]


def begin(control: Control) -> CallTimes:
    """Return the times of a call that begins now."""
    connect_broker(control)  # not a part of the call
    return CallTimes(boot_id(), control.clock.monotonic())


@contextmanager
def show_times(control: Control, times: CallTimes | None) -> Iterator[None]:
    """End a call, and show its times after the block that prints its result or raises."""
    if times is not None:
        times.ended = control.clock.monotonic()
    try:
        yield
    finally:
        if times is not None:
            write_stderr(times_text(times.steps()))
