"""A command group whose commands are kinds: every word for a kind works, and `KIND/NAME` too."""

from typing import Any

from flowctl.cli.frame.lazy import HelpGroup
from flowctl.output.render.basics.kinds import is_kind, kind_of


class KindGroup(HelpGroup):
    """`VERB KIND NAME` and `VERB KIND/NAME`, singular, plural or short."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find the command of the kind that the first word names."""
        head, slash, rest = args[0].partition("/")
        if is_kind(head):
            names = [rest] if slash else []
            args = [kind_of(head), *names, *args[1:]]
        return super().resolve_command(ctx, args)
