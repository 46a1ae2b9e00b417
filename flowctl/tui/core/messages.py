"""Messages to the user: shown briefly at the bottom, and listed with time and command."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from flowctl.base.text.formatting import time_of_day
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone


@dataclass(frozen=True)
class Notice:
    """One message."""

    at: datetime
    text: str
    tone: Tone = Tone.PLAIN
    command: str = ""
    """The equivalent shell command."""


def lines(notices: Sequence[Notice]) -> list[Line]:
    """Return messages as lines, oldest first."""
    rows = []
    for message in notices:
        rows.append(
            line(
                (f"{time_of_day(message.at, message.at)}  ", Tone.DIM), (message.text, message.tone)
            )
        )
        if message.command:
            rows.append(line("          ", ("$ ", Tone.DIM), (message.command, Tone.NOTE)))
    return rows or [line(("no messages yet", Tone.DIM))]
