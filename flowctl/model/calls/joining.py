"""The values that wait in a join, and the arguments that it waits for."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Message
from flowctl.model.networks.flow import Argument

_WAITED = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
_NAMED = (*_WAITED, "KEYWORD_ONLY")


def needs(arguments: Sequence[Argument]) -> tuple[str, ...]:
    """Return the names of the required arguments, in order."""
    return tuple(
        argument.name
        for argument in sorted(arguments, key=lambda argument: argument.position)
        if argument.kind in _WAITED and not argument.has_default
    )


def takes(arguments: Sequence[Argument]) -> tuple[str, ...]:
    """Return the names of the keyword arguments; empty if any is accepted, or the function is unknown."""
    if any(argument.kind == "VAR_KEYWORD" for argument in arguments):
        return ()
    return tuple(argument.name for argument in arguments if argument.kind in _NAMED)


class Slot(Struct, frozen=True, kw_only=True):
    """A value that waits in a join, or was used by the call that completed it."""

    socket: str
    """`network.processor.socket`."""
    key: str
    """Key that combined values have in common: empty, the ID of a run, or the ID of the call that scattered."""
    argument: str
    """A parameter's name, or the index in a gather."""
    message: Message


class Arrival(Struct, frozen=True, kw_only=True):
    """A value for a join, with the record of its call."""

    slot: Slot
    call: Call
    mode: str
    """`zip`, `latest` or `gather`."""
    needs: tuple[str, ...] = ()
    """zip, latest: the required arguments, in the order of the signature."""
    takes: tuple[str, ...] = ()
    """zip, latest: the arguments that the function accepts; empty for any. Values of others are not used."""
    total: int = 0
    """gather: the number of values."""


class WaitingValues(Struct, frozen=True, kw_only=True):
    """The values that wait for one argument of a join."""

    socket: str
    """`network.processor.socket`."""
    key: str
    argument: str
    count: int
    oldest_at: datetime


class IncompleteJoins(Struct, frozen=True, kw_only=True):
    """The joins and gathers of a socket that wait for a value."""

    socket: str
    """`network.processor.socket`."""
    count: int
    oldest_at: datetime


class Gathering(Struct, frozen=True, kw_only=True):
    """Progress of a gather."""

    socket: str
    """`network.processor.socket`."""
    key: str
    """The plug and the call that scattered, separated by a colon."""
    arrived: int
    total: int
    oldest_at: datetime
