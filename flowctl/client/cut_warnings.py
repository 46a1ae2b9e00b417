"""Warns a program that a list which it has read is not complete."""

import logging

from flowctl.model.cuts import Bounded


def warn_if_cut[T](method: str, read: Bounded[T]) -> list[T]:
    """Return the rows of a read, and log a warning for each cut.

    Not `warnings.warn`: where warnings are errors, a program would fail once its data has grown.
    """
    for cut in read.cuts:
        sentence = cut.sentence("a higher `limit` returns more")
        logging.getLogger("flowctl").warning("%s: %s", method, sentence)
    return read.rows
