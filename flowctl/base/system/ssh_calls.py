"""Functions that run at a fixed end of an SSH connection.

Over SSH, a command runs on the host. The functions that read or write the user's files and
variables are marked `on_client`, and run on the client, where the command was typed. These reach
the cluster through functions that are marked `on_host`. Without SSH, the marks have no effect.

Arguments and results travel as JSON, by their annotations. A parameter `session` or `control` does
not travel: each end passes its own. `flowctl/cli/ssh/` has the connection.

The host chooses the arguments, but must not choose which files of the user are read or written. So
the client acts only on what is named on its command line, or in a recipe that it has read.
"""

from collections.abc import Callable, Hashable
from functools import wraps
from typing import Any, Protocol, cast

from flowctl.errors import Refused

OPTION = "--ssh-session"
"""The first argument of flowctl on the host."""


class Peer(Protocol):
    """The other end of the connection."""

    def call(self, function: Callable[..., Any], arguments: Any, options: Any) -> Any:
        """Run a marked function there, and return its result or raise its error."""
        ...


ON_CLIENT: dict[str, Callable[..., Any]] = {}
"""The marked functions of the imported modules, by `name_of`."""
ON_HOST: dict[str, Callable[..., Any]] = {}
peers: dict[str, Peer] = {}
"""While a command runs over SSH: the `client` on the host, and the `host` on the client."""
named: set[Hashable] = set()
"""On the client: what `require_named` accepts."""


def is_host() -> bool:
    """Return whether this process runs a command that was typed on another machine."""
    return "client" in peers


def is_client() -> bool:
    """Return whether the command of this process runs on another machine."""
    return "host" in peers


def name_of(function: Callable[..., Any]) -> str:
    """Return `MODULE:FUNCTION`."""
    return f"{function.__module__}:{function.__qualname__}"


def on_client[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Mark a function that uses the machine of the user; it must call `require_named`."""
    ON_CLIENT[name_of(function)] = function
    return _forwarding(function, "client")


def on_host[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Mark a function that uses the cluster, and that one `on_client` calls."""
    ON_HOST[name_of(function)] = function
    return _forwarding(function, "host")


def _forwarding[**P, T](function: Callable[P, T], place: str) -> Callable[P, T]:
    @wraps(function)
    def forward(*arguments: P.args, **options: P.kwargs) -> T:
        if peer := peers.get(place):
            return cast("T", peer.call(function, arguments, options))
        return function(*arguments, **options)

    return forward


def require_named(*names: str | tuple[Hashable, ...]) -> None:
    """On the client, refuse what the user has not named; a tuple begins with its path.

    Raises:
        Refused: one of them is neither empty nor named.
    """
    for name in names if is_client() else ():
        if name and name not in named:
            path = name if isinstance(name, str) else name[0]
            raise Refused(
                f'the host requests "{path}" from this machine, but the command does not name it',
                remedy="apply an app or a recipe that has it",
            )
