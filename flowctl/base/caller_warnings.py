"""Warnings that name the line of the user's program instead of one of flowctl."""

import os
import warnings

_OWN_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep  # noqa: PTH120


def warn_caller(message: str) -> None:
    """Issue a `UserWarning` at the innermost frame outside of flowctl."""
    warnings.warn(message, skip_file_prefixes=(_OWN_FOLDER,))
