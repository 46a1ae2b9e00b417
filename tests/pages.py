"""Pages of the documents whose examples are run."""

from __future__ import annotations

import re


def with_long_timeouts(page: str) -> str:
    """Return a page whose examples wait for longer: the machine that tries them may be slow.

    >>> with_long_timeouts("handle.result(timeout=30), handle.result(timeout=0)")
    'handle.result(timeout=300), handle.result(timeout=0)'
    """
    return re.sub(r"\btimeout=(30|60)\b", "timeout=300", page)
