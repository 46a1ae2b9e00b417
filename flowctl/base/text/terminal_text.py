"""Output of a program as plain text, as a terminal would finally show it.

Colours, titles and links (control sequences) are removed. Lines that progress bars overwrite, with
carriage returns or by moving the cursor up, appear once.
"""

import re

LONGEST = 16 * 1024
"""Maximum length of a line; the rest becomes another line."""
MOST_ROWS = 200
"""Number of lines that a program can overwrite."""

_STRING = r"[^\x07\x1b\x9c\n]*(?:\x07|\x1b\\|\x9c)"
_ESCAPE = re.compile(rf"\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_]{_STRING}|[ -/]*[0-~]?)")
"""Control sequences: colours and cursor movements, strings such as titles and links, and short
ones.
"""
_C1 = "\x90\x98\x9b\x9d\x9e\x9f"
_EIGHT_BITS = re.compile(rf"[{_C1}](?:(?<=\x9b)[0-?]*[ -/]*[@-~]|(?<!\x9b){_STRING})?")
"""The same, where the first two characters are one."""
_UNFINISHED = re.compile(r"\x1b(?:\[[0-?]*[ -/]*|\][^\x07\x1b\x9c\n]{0,2000}\x1b?|[ -/]*)\Z")
_MOVE = re.compile(r"[\r\n]|\x1b\[(\d*)([AGK])")
"""The movements that `Screen` follows: A is up, G counts as a carriage return, K erases."""
_ESCAPED_MOVE = re.compile(r"\x1b\[\d*[AGK]")


def without_sequences(text: str) -> str:
    """Return text without control sequences; the text of links remains.

    >>> without_sequences("\\x1b[1;31merror\\x1b[0m: \\x1b]8;;http://h\\x07disk\\x1b]8;;\\x07 full")
    'error: disk full'
    """
    # Most text has none, and the search for a character is much faster than the expression.
    if "\x1b" in text:
        text = _ESCAPE.sub("", text)
    if text.isascii():
        return text
    return _EIGHT_BITS.sub("", text) if any(map(text.__contains__, _C1)) else text


def final_text(text: str) -> str:
    """Return the final form of a complete text.

    >>> final_text("10%\\r20%\\r\\ndone")
    '20%\\ndone'
    """
    screen = Screen()
    return screen.feed(text) + screen.rest()


class Screen:
    """Converts one output stream, and returns lines when they can no longer be overwritten."""

    def __init__(self) -> None:
        self._rows = [""]
        self._row = 0
        self._returned = False
        """Whether the next character overwrites the current row."""
        self._unfinished = ""
        """The beginning of an incomplete control sequence."""

    def feed(self, text: str) -> str:
        """Add text, and return the completed lines."""
        text = self._unfinished + text
        self._unfinished = ""
        if "\x1b" in text[-2048:] and (unfinished := _UNFINISHED.search(text)):
            text = text[: unfinished.start()]
            self._unfinished = unfinished[0]

        moves = "\r" in text or ("\x1b" in text and _ESCAPED_MOVE.search(text))
        if moves or self._returned or len(self._rows) > 1:
            done = self._draw(text)
        else:
            done, newline, self._rows[0] = (self._rows[0] + text).rpartition("\n")
            done += newline

        if len(self._rows[0]) > LONGEST and len(self._rows) == 1:
            done = done + self._rows[0]
            self._rows[0] = ""
        return without_sequences(done)

    def rest(self) -> str:
        """Return the incomplete text; it is kept."""
        return without_sequences("\n".join(self._new_rows()))

    def _new_rows(self) -> list[str]:
        """Return the rows, without those that were returned before."""
        return [row for row in self._rows if row] if len(self._rows) > 1 else self._rows

    def _draw(self, text: str) -> str:
        done = []
        begin = 0
        for move in _MOVE.finditer(text):
            self._put(text[begin : move.start()])
            begin = move.end()
            if move[0] == "\n":
                done.append(self._go_down())
            elif move[0] == "\r" or move[2] == "G":
                self._returned = True
            elif move[2] == "A":
                self._go_up(int(move[1] or 1))
            elif self._returned or move[1] == "2":
                self._rows[self._row] = ""

        self._put(text[begin:])
        return "".join(done)

    def _put(self, text: str) -> None:
        if text:
            self._rows[self._row] = text if self._returned else self._rows[self._row] + text
            self._returned = False

    def _go_down(self) -> str:
        """Go to the next row; after the last one, return all of them."""
        self._returned = False
        if self._row < len(self._rows) - 1:
            self._row += 1
            self._returned = True
            return ""
        lines = "".join(f"{row}\n" for row in self._new_rows())
        self._rows = [""]
        self._row = 0
        return lines

    def _go_up(self, count: int) -> None:
        """Go up; empty rows stand for the lines that were already returned.

        Those cannot be changed, so what overwrites them is returned as new lines.
        """
        missing = min(count, MOST_ROWS) - self._row
        if missing > 0 and len(self._rows) < MOST_ROWS:
            self._rows[:0] = [""] * missing
            self._row += missing
        self._row = max(0, self._row - count)
