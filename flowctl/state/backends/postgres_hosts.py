"""Options and messages of libpq for a URL that lists a primary and its standbys. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

_LISTS = ("host", "hostaddr", "port")
_ATTEMPT = re.compile(r'connection to server at "(.+?)".*?, port (\d+) failed: ')
_HINT = " Is the server running on that host and accepting TCP/IP connections?"


def with_defaults(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options that select the primary of several hosts; libpq would accept a standby.

    >>> with_defaults({"host": "db1,db2"}), with_defaults({"host": "db"})
    ({'target_session_attrs': 'read-write', 'host': 'db1,db2'}, {'host': 'db'})
    """
    is_list = any("," in options.get(name, "") for name in _LISTS)
    if is_list:
        return {"target_session_attrs": "read-write", **options}
    return dict(options)


def prefer_host(options: dict[str, Any], host: str, port: int) -> dict[str, Any]:
    """Return options that try this server first: a silent one before it costs a timeout each time.

    >>> prefer_host({"host": "a,b,c", "port": "1,,3"}, "b", 5432)
    {'host': 'b,c,a', 'port': ',3,1'}
    """
    lists = {name: options[name].split(",") for name in _LISTS if "," in options.get(name, "")}
    hosts = lists.get("host") or lists.get("hostaddr", [])
    ports = lists.get("port") or [""] * len(hosts)
    for at, (name, number) in enumerate(zip(hosts, ports, strict=False)):
        if name == host and number in ("", str(port)):
            return options | {key: ",".join(all_[at:] + all_[:at]) for key, all_ in lists.items()}
    return options


def reasons(message: str) -> str:
    """Return why each host failed, from an error of libpq; empty unless it tried several.

    >>> reasons('connection to server at "a", port 1 failed: timeout expired '
    ...         'connection to server at "b" (::1), port 2 failed: session is read-only')
    'a:1: timeout expired; b:2: session is read-only'
    """
    parts = _ATTEMPT.split(message.replace(_HINT, ""))[1:]
    by_host = {
        f"{host}:{port}": why.strip()
        for host, port, why in zip(parts[::3], parts[1::3], parts[2::3], strict=True)
    }
    return (
        "; ".join(f"{place}: {why}" for place, why in by_host.items()) if len(by_host) > 1 else ""
    )
