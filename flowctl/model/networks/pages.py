"""Named pages of charts, which users pin and which are stored with a network."""

from __future__ import annotations

from msgspec import Struct


class Page(Struct, frozen=True, kw_only=True):
    """A named page of charts."""

    name: str
