"""Regular expressions compiled at their first use, for modules that every command imports."""

import re
from typing import Any, cast


class _LazyPattern:
    """Takes over each attribute of the compiled pattern when it is first requested."""

    def __init__(self, pattern: str, flags: int) -> None:
        self.pattern = pattern
        self._flags = flags

    def __getattr__(self, name: str) -> Any:
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)
        return value


def lazy_compile(pattern: str, flags: int = 0) -> re.Pattern[str]:
    """Return a pattern like `re.compile`; use its methods, as the functions of `re` reject it.

    >>> lazy_compile("a+", re.IGNORECASE).sub("-", "bAab")
    'b-b'
    """
    return cast("re.Pattern[str]", _LazyPattern(pattern, flags))
