"""A result for selected plugs."""

from collections.abc import Iterable
from typing import NamedTuple, Protocol


class _Target(Protocol):
    """A task or an approval."""

    socket: str


class Route[T](NamedTuple):
    """The return value of a function (or a yielded one) for selected plugs.

    Its `result` is sent only over these plugs.

    A plug is given by the task or approval that it leads to, or by text: its route, its name, its
    target, or the processor of its target. A typed task declares the type of the value:
    `-> Route[Order]`. Executors provide this class if flowctl is not installed; any object with
    these two attributes is accepted.

    >>> Route({"total": 120}, plugs=["big"]).plugs
    ['big']
    """

    result: T
    plugs: Iterable[str | _Target] = ()
