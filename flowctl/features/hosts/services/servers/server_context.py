"""The context on this machine for servers that `flowctl host install` has installed."""

import re
from collections.abc import Sequence
from itertools import count

from msgspec.structs import replace

from flowctl.base.config import passwords
from flowctl.base.config.addresses import hosts_of, with_hosts
from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import Settings
from flowctl.base.config.url_files import with_files
from flowctl.errors import FlowError
from flowctl.features.hosts.rules.servers.configuration import (
    AMQP_PORT,
    NAME,
    POSTGRES_PORT,
    Servers,
    hosts_with_port,
)
lazy from flowctl.features.hosts.services import host_logins
lazy from flowctl.features.hosts.services.servers import authority
lazy from flowctl.services.access import account_files, contexts


def find(settings: Settings, hosts: Sequence[str]) -> Context | None:
    """Return the context of the owner of servers on any of these hosts, best the current one."""
    candidates = [
        context
        for context in contexts.list_contexts(settings)
        if not {host.lower() for host in hosts}.isdisjoint(hosts_of(context.state))
        and passwords.user_of(context.state) == NAME
        and not context.readonly
    ]
    return min(candidates, key=lambda context: context.name != settings.context, default=None)


def installed_host(settings: Settings) -> str:
    """Return the servers in use as `--servers` takes them; empty unless flowctl installed them."""
    context = Context(settings.context, state=settings.state)
    if not any(map(authority.is_among, account_files.certificates_of(context).values())):
        return ""
    return ",".join(hosts_of(settings.state))


def free_name(settings: Settings, host: str) -> str:
    """Return a name for a new context: that of the host, with a number if it is taken."""
    base = re.sub(r"[^A-Za-z0-9._-]+", "-", host).strip("._-")[:56] or "cluster"
    taken = contexts.names(settings)
    if base not in taken:
        return base
    return next(name for number in count(2) if (name := f"{base}-{number}") not in taken)


def urls_of(settings: Settings, context: Context | None, hosts: Sequence[str]) -> tuple[str, str]:
    """Return the URLs of a context with its present passwords and these hosts; empty for None."""
    if context is None:
        return "", ""
    state, broker = _present_urls(settings, context)
    if hosts_of(state) == list(hosts):
        return state, broker
    state = with_hosts(state, hosts_with_port(hosts, POSTGRES_PORT))
    return state, with_hosts(broker, hosts_with_port(hosts, AMQP_PORT))


def store(
    settings: Settings, hosts: Sequence[str], servers: Servers, former_hosts: Sequence[str] = ()
) -> str:
    """Write and select the context of the servers on some hosts, and return its name.

    An existing one that works keeps its passwords, which may be newer. The context of
    servers that these replace, on one of `former_hosts`, gets their URLs.

    Raises:
        Unavailable: this machine cannot log in to the servers.
        Misconfigured: a file cannot be written.
    """
    known = find(settings, hosts)
    context = known and _with_hosts(settings, known, hosts)

    if context is None or not _works(settings, context):
        former = (find(settings, [name]) for name in reversed(former_hosts))
        before = context or next(filter(None, former), Context(free_name(settings, hosts[0])))
        file = account_files.store_authority(settings, servers.authority, before.name)
        state, broker = servers.urls(file)
        context = replace(before, state=state, broker=broker)
        _log_in(settings, context)
        contexts.add(settings, context, replace=True)
    else:
        if context != known:
            contexts.add(settings, context, replace=True)
        _follow_authority(settings, context, servers.authority)

    contexts.use(settings, context.name)
    return context.name


def _with_hosts(settings: Settings, context: Context, hosts: Sequence[str]) -> Context:
    if hosts_of(context.state) == list(hosts):
        return context
    state, broker = urls_of(settings, context, hosts)
    return replace(context, state=state, broker=broker)


def _present_urls(settings: Settings, context: Context) -> tuple[str, str]:
    file = settings.paths.passwords
    return passwords.renew_url(file, context.state), passwords.renew_url(file, context.broker)


def _follow_authority(settings: Settings, context: Context, certificate: str) -> None:
    """Let a context trust the present key of the authority; it works with a former key, too."""
    trusted = account_files.certificates_of(context)
    if outdated := [path for path, text in trusted.items() if certificate not in text]:
        file = account_files.store_authority(settings, certificate, context.name)
        paths = dict.fromkeys(outdated, file)
        state = with_files(context.state, paths)
        broker = with_files(context.broker, paths)
        contexts.add(settings, replace(context, state=state, broker=broker), replace=True)


def _log_in(settings: Settings, context: Context) -> None:
    for url in _present_urls(settings, context):
        host_logins.log_in(url)


def _works(settings: Settings, context: Context) -> bool:
    try:
        _log_in(settings, context)
    except FlowError:
        return False
    return True
