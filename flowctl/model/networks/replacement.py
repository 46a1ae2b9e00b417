"""When an executor is replaced between calls."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import RecipeKey


class Replacement(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The limits after which an executor takes no further call; 0 is none."""

    calls: Annotated[
        int, RecipeKey("Number of calls that an executor runs.", default="no limit")
    ] = 0
    memory: Annotated[
        int, RecipeKey("Peak of resident memory that an executor may reach.", "size", "no limit")
    ] = 0

    def __bool__(self) -> bool:
        """Return whether there is a limit."""
        return bool(self.calls or self.memory)
