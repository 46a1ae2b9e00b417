"""The address of a cluster that is reached over SSH.

Settings hold it as the URL of both state and broker, so it has their precedence.
"""

import re

from flowctl.errors import InvalidInput, Misconfigured

SCHEME = "ssh://"
_ADDRESS = re.compile(
    r"(?P<login>(?:\w[\w.@-]*@)?(?:\w[\w.-]*|\[[0-9A-Fa-f:.]+\])(?::(?P<port>\d{1,5}))?)"
    r"(?P<program>/[^\0\n]*)?"
)


def ssh_url(address: str) -> str:
    """Return an address, with or without its scheme, as a URL.

    >>> ssh_url("deploy@h1:2222"), ssh_url("ssh://h1/srv/bin/flowctl")
    ('ssh://deploy@h1:2222', 'ssh://h1/srv/bin/flowctl')

    Raises:
        InvalidInput: it is invalid.
    """
    return SCHEME + "".join(login_and_program(address))


def login_and_program(address: str) -> tuple[str, str]:
    """Return `[USER@]HOST[:PORT]`, and the path of flowctl on the host; empty if it has none.

    Raises:
        InvalidInput: the address is invalid.
    """
    match = _ADDRESS.fullmatch(address.removeprefix(SCHEME))
    if match is None or not 0 < int(match["port"] or 22) < 1 << 16:
        raise InvalidInput(
            "is not an SSH address", remedy="write [USER@]HOST[:PORT][/PATH/OF/flowctl]"
        )
    return match["login"], (match["program"] or "").rstrip("/")


def only_commands(url: str) -> Misconfigured:
    """Return the error for a program that opens such a cluster itself."""
    return Misconfigured(
        f"the cluster at {url} is reached over SSH, "
        "which Python programs, daemons and this command cannot use",
        remedy="run it on the host, or use a context with the URLs of the servers; "
        "a script can run `flowctl send` or `flowctl call`",
    )
