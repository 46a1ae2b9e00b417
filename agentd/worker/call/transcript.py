"""The printed output of one call: lines for the worker's log, and a text for its record.

Of long output both keep the beginning and the end, since the last lines often matter most.
"""

from collections import deque

from agentd.worker.call.masking import NO_SECRETS, Mask, MaskedStream
from flowctl.base.text.terminal_text import Screen

MAX_RECORDED = 64 * 1024
"""Maximum characters of output in the record of a call."""
MAX_LOGGED = 1024 * 1024
"""Maximum characters of output per call in the log of the worker."""
_LINE = 1000
"""Characters that may be dropped in addition, so that the end starts with a whole line."""


class Excerpt:
    """The beginning and the end of a text, each up to half of `most` characters."""

    def __init__(self, most: int) -> None:
        self._half = self._room = most // 2
        self._end: deque[str] = deque()
        self._size = self._missing = 0

    def take(self, text: str) -> str:
        """Add text; return the part of it that belongs to the beginning."""
        begin = text[: self._room]
        rest = text[self._room :]
        if rest and "\n" in text:
            cut = begin.rfind("\n") + 1
            begin = text[:cut]
            rest = text[cut:]
        self._room = 0 if rest else self._room - len(begin)
        if rest:
            self._end.append(rest)
            self._size += len(rest)
            while self._size - len(self._end[0]) >= self._half:
                self._drop(len(self._end.popleft()))
        return begin

    def end(self) -> str:
        """Return the end, after a line with the number of omitted characters."""
        text = "".join(self._end)
        over = max(0, len(text) - self._half)
        if over:
            over = text.find("\n", over, over + _LINE) + 1 or over
        missing = self._missing + over
        return f"[{missing:,} characters omitted]\n{text[over:]}" if missing else text

    def _drop(self, size: int) -> None:
        self._size -= size
        self._missing += size


class Transcript:
    """Collects the output of a call, without the values of secrets."""

    def __init__(self, mask: Mask = NO_SECRETS) -> None:
        self._mask = mask
        self._screens: dict[str, tuple[Screen, MaskedStream]] = {}
        self._is_cut = False
        """Whether the executor omitted text."""
        self._begin: list[str] = []
        self._record = Excerpt(MAX_RECORDED)
        self._log = Excerpt(MAX_LOGGED)

    def take(self, stream: str, text: str) -> list[str]:
        """Add text; return the lines to log now."""
        if stream not in self._screens:
            self._screens[stream] = Screen(), self._mask.stream(is_cut=self._is_cut)
        # Masked last: a control sequence within a value would hide the value from the mask.
        screen, masked = self._screens[stream]
        return self._keep(masked.feed(screen.feed(text)))

    def omit(self, count: int) -> list[str]:
        """Note that the executor omitted so many characters; return the lines to log now."""
        self._is_cut = True
        return self._keep(
            "\n".join([*self._rests(is_cut=True), f"[{count:,} characters omitted]", ""])
        )

    def finish(self, *, is_killed: bool = False) -> list[str]:
        """Return the remaining lines to log, at the end of the call."""
        lines = self._keep("\n".join(self._rests(is_cut=is_killed)))
        return lines + self._log.end().splitlines()

    def text(self) -> str:
        """Return the text for the record."""
        return "".join(self._begin) + self._record.end()

    def _rests(self, *, is_cut: bool) -> list[str]:
        """End all streams, and return their incomplete lines."""
        rests = [
            masked.feed(screen.rest()) + masked.finish(is_cut=is_cut)
            for screen, masked in self._screens.values()
        ]
        self._screens.clear()
        return list(filter(None, rests))

    def _keep(self, text: str) -> list[str]:
        if not text:
            return []
        text = text.replace("\x00", "\ufffd")  # Postgres cannot store NUL in text
        self._begin.append(self._record.take(text))
        return self._log.take(text).splitlines()
