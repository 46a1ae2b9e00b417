"""Comments in recipes."""

from msgspec import Struct


class Comment(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A comment of a recipe."""

    path: str
    """What it explains, such as `processors.price.timeout` or `plugs[NAME]`; `end` for the end of
    the recipe.
    """
    text: str
    beside: bool = False
    """Whether it is at the end of the line, and not above it."""
