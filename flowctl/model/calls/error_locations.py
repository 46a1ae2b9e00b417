"""The location of an error in its traceback: the user's own line, before that of a library."""

from __future__ import annotations

from flowctl.base.regex import lazy_compile

_FRAME = lazy_compile(r'(?m)^[ |]*File "(.+)", line (\d+), in (.+)')
_START = "Traceback (most recent call last):"
_NOT_OWN = lazy_compile(
    r"/lib(64)?/python3[^/]*/(?!(site|dist)-packages/)|^<(frozen |string>)"
    r"|/(agentd/(runtime|local)|flowctl/portable)/"
)
"""Matches the files of the standard library and of flowctl."""


def location_of(traceback: str) -> str:
    r"""Return the innermost line of the user's code, and then that of the library which raised.

    If the user's code is an installed package, the innermost line of any package stands for it. The
    text is empty for a traceback without frames.

    >>> location_of('  File "/srv/shop.py", line 7, in load\n'
    ...          '  File "/usr/lib/python3.11/json/decoder.py", line 355, in raw_decode\n')
    'shop.py:7 in load, inside decoder.py:355 in raw_decode'
    """
    # The frames of causes come first; they count only if the last exception has none.
    frames = _FRAME.findall(traceback.rpartition(_START)[2]) or _FRAME.findall(traceback)
    if not frames:
        return ""
    foreign = [frame for frame in frames if not _NOT_OWN.search(frame[0])]
    own = [frame for frame in foreign if "-packages/" not in frame[0]]
    locations = dict.fromkeys([(own or foreign or frames)[-1], frames[-1]])
    return ", inside ".join(
        f"{path.rpartition('/')[2]}:{number} in {function}" for path, number, function in locations
    )
