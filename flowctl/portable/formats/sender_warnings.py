"""Warnings about a send, which name the line of the program that sends."""

from __future__ import annotations

import os
import sys
import warnings

_OWN_FOLDER = os.path.abspath(os.path.join(__file__, "..", "..", "..")) + os.sep
_JSON_FOLDER = os.path.join(os.path.dirname(os.__file__), "json", "")


def warn_sender(message: str) -> None:
    """Issue a `UserWarning` at the innermost frame outside of flowctl.

    Frames of `json` are skipped too, since it calls back into flowctl.
    """
    frame = sys._getframe()  # noqa: SLF001
    level = 1
    while frame.f_back and frame.f_code.co_filename.startswith((_OWN_FOLDER, _JSON_FOLDER)):
        frame = frame.f_back
        level += 1
    warnings.warn(message, stacklevel=level)
