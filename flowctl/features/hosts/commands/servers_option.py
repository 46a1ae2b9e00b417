"""Reads `--servers`, which takes one host or three, between the hosts of its command.

Commas always join servers. A space does so only where the further names cannot be meant as hosts.
"""

from collections.abc import Sequence
from itertools import takewhile
from typing import Any

import typer

from flowctl.cli.frame.lazy import CheckedCommand
from flowctl.errors import InvalidInput
from flowctl.features.hosts.rules.servers import members

_OPTION = "--servers"
_FOLLOWING = "words after --servers"


class ServersCommand(CheckedCommand):
    """A command that remembers which of its arguments directly follow the value of `--servers`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the words after the name of the command."""
        ctx.meta[_FOLLOWING] = following_words(args)
        return super().parse_args(ctx, args)


def following_words(args: Sequence[str]) -> list[str]:
    """Return the words between each value of `--servers` and the next option.

    >>> following_words(["h1", "--servers", "h1", "h2", "h3", "-y", "h4"])
    ['h2', 'h3']
    """
    words: list[str] = []
    for index, word in enumerate(args):
        if word.partition("=")[0] == _OPTION:
            rest = args[index + (2 if word == _OPTION else 1) :]
            words += takewhile(lambda other: not other.startswith("-"), rest)
    return words


def split_hosts(ctx: typer.Context, hosts: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the arguments that do not follow `--servers`, and those that do."""
    following: list[str] = ctx.meta.get(_FOLLOWING, [])
    others = list(reversed(hosts))
    for word in following:
        others.remove(word)
    return others[::-1], following


def refuse_ambiguous(ctx: typer.Context, servers: Sequence[str]) -> None:
    """Refuse three names in a row that have been read as one of `servers` and two hosts.

    Only a recovery could replicate such servers later.
    """
    in_a_row = [*servers, *ctx.meta.get(_FOLLOWING, [])]
    if len(servers) == 1 and len(in_a_row) == len(set(in_a_row)) == members.COUNT:
        raise InvalidInput(
            f"{_OPTION} {' '.join(in_a_row)} can mean servers on one host or on three",
            remedy=f"for three, write {_OPTION} {','.join(in_a_row)}; "
            f"for one, name the other hosts before {_OPTION}",
        )


def read_names(values: Sequence[str]) -> list[str]:
    """Return the hosts of the servers.

    Raises:
        InvalidInput: one is a group or empty, or there are neither one nor three.
    """
    names = [name.strip() for value in values for name in value.split(",")]
    for name in names:
        if not name or name.startswith("@"):
            given = f"the group {name}" if name else "an empty name"
            raise InvalidInput(f"{_OPTION} {' '.join(values)}: expected hosts, got {given}")
    members.check_count(names)
    return names
