"""The location of an error in its traceback: the user's own line, before that of a library."""

import re
from collections.abc import Sequence
from typing import NamedTuple

_FRAME = re.compile(
    r'(?m)^[ |]*File "(.+)", line (\d+)(?:, in (.+))?.*(?:\n[ |]*(?!File ")([^ |\n].*))?'
)
_START = "Traceback (most recent call last):"
_NOT_OWN = re.compile(
    r"/lib(64)?/python3[^/]*/(?!(site|dist)-packages/)|^<(frozen |string>)"
    r"|/(agentd/(runtime|local)|flowctl/portable)/"
)
"""Matches the files of the standard library and of flowctl."""


class Frame(NamedTuple):
    """An entry of a traceback."""

    file: str
    number: int
    function: str
    """Empty for the place of a syntax error."""
    quoted: str

    def lines_in(self, rows: Sequence[str]) -> list[int]:
        """Return the numbers of the lines of code, from 1, that are the quoted one."""
        return [n for n, row in enumerate(rows, 1) if row.strip() == self.quoted.strip() != ""]


def frames_of(traceback: str) -> list[Frame]:
    """Return the frames of a traceback, the innermost last."""
    return [Frame(file, int(number), *rest) for file, number, *rest in _FRAME.findall(traceback)]


def location_of(traceback: str) -> str:
    r"""Return the innermost line of the user's code, and then that of the library which raised.

    If the user's code is an installed package, the innermost line of any package stands for it. The
    text is empty for a traceback without frames.

    >>> location_of('  File "/srv/shop.py", line 7, in load\n'
    ...          '  File "/usr/lib/python3.11/json/decoder.py", line 355, in raw_decode\n')
    'shop.py:7 in load, inside decoder.py:355 in raw_decode'
    """
    # The frames of causes come first; they count only if the last exception has none.
    frames = _called(traceback.rpartition(_START)[2]) or _called(traceback)
    if not frames:
        return ""
    foreign = [frame for frame in frames if not _NOT_OWN.search(frame.file)]
    own = [frame for frame in foreign if "-packages/" not in frame.file]
    locations = dict.fromkeys(frame[:3] for frame in ((own or foreign or frames)[-1], frames[-1]))
    return ", inside ".join(
        f"{path.rpartition('/')[2]}:{number} in {function}" for path, number, function in locations
    )


def _called(traceback: str) -> list[Frame]:
    return [frame for frame in frames_of(traceback) if frame.function]
