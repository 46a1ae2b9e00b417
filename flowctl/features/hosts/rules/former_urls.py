"""What is left to do for clients whose URLs name the hosts of servers that were replaced. Pure."""

import shlex
from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import first_of

_MOST_NAMED = 20


def describe(
    former: Sequence[str], new: Sequence[str], *, address: str, accounts: Sequence[str]
) -> Iterator[str]:
    """Yield a warning and its remedies if URLs with the `former` hosts lack one of the `new` ones.

    `address` is that of the first new host, and `accounts` are those of people and applications.
    """
    if set(new) <= set(former):
        return
    named = f"the accounts {first_of(accounts, _MOST_NAMED)}, and " if accounts else ""
    clients = f"{named}whoever has a copy of the owner's URLs"
    command = f'{replacement(former, new)} "$(flowctl config path)"'
    edit = f"change the URLs in their contexts, and likewise in other files: {command}"
    if len(new) == 1:
        yield f"warning: {clients} cannot connect yet: their URLs name {', '.join(former)}"
        yield f"try: point {former[0]} at {address} in DNS; no client then needs a change"
        yield f"or: {edit}"
    else:
        names = ", ".join(former)
        yield f"warning: {clients} cannot follow a failover: their URLs name only {names}"
        yield f"try: {edit}"


def replacement(former: Sequence[str], new: Sequence[str]) -> str:
    """Return the command that gives the URLs in a file the new hosts; passwords stay valid."""
    patterns = (_in_url(name).replace(".", r"\.").replace("[", r"\[") for name in former)
    hosts = ",".join(rf"{_in_url(name)}:\2" for name in new)
    script = f"s#@({'|'.join(patterns)}):([0-9]+)[^/]*/#@{hosts}/#g"
    return f"sed -i -E {shlex.quote(script)}"


def _in_url(name: str) -> str:
    return f"[{name}]" if ":" in name else name
