"""The hosts of a cluster, and how this user reaches them over SSH.

The database has the list. A personal file has the login and the key with which this user has
reached each host. A file of 0.5.0 has the same format, and may have hosts that the database
lacks: these are added to it.
"""

import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from flowctl.base import decoding
from flowctl.base.config.settings import Settings
from flowctl.base.system.files import write_atomically
from flowctl.errors import Denied, FlowError, InvalidInput
from flowctl.model.cluster.hosts import SCHEDULER, Host
from flowctl.services.control import Control

FILE = "hosts.json"
INTERRUPTED = "it was interrupted, or is still running"
_HOSTS_SCHEMA = 43
"""The first schema version with the list.

`flowctl host upgrade` needs the hosts before it migrates.
"""
_changing_file = threading.Lock()


class HostAddress(Host, frozen=True, kw_only=True):
    """A host with the login and the SSH key of this user."""

    key: str = ""
    unconfirmed: tuple[str, ...] = ()
    """The values of `path` and `python` that this user has only from the database.

    Daemons can write there, so `host_access.check_owners` checks these before they are run.
    """


class _Entry(HostAddress, frozen=True, kw_only=True):
    is_shared: bool = False
    """Whether the database has listed it; if it no longer does, another user has removed it."""


def known_addresses(control: Control) -> list[HostAddress]:
    """Return the hosts of the cluster, after adding those that only the personal file lists."""
    personal = {entry.name: entry for entry in _entries(control.settings)}
    by_name = {name: _address(entry) for name, entry in personal.items() if not entry.is_shared}
    if has_list(control):
        shared = control.store.hosts.hosts()
        shared += _import(control, personal.values(), shared)
        by_name |= {host.name: _personal(host, personal.get(host.name)) for host in shared}
    return [by_name[name] for name in sorted(by_name)]


def listed_addresses(control: Control) -> list[HostAddress]:
    """Return the `known_addresses` that the list of the cluster contains, once it has a list.

    That omits hosts that only a personal file of 0.5.0 has.

    A colleague may have removed such a host, and given it to another cluster.
    """
    known = known_addresses(control)
    listed = {host.name for host in control.store.hosts.hosts()} if has_list(control) else set()
    return [host for host in known if host.name in listed] if listed else known


def personal_addresses(settings: Settings) -> list[HostAddress]:
    """Return the logins and folders that this user has used in the current context.

    This needs no database.
    """
    return list(map(_address, _entries(settings)))


def with_logins(settings: Settings, hosts: Sequence[Host]) -> list[HostAddress]:
    """Return hosts of a cluster with the logins and keys that this user has used for them."""
    personal = {entry.name: entry for entry in _entries(settings)}
    return [_personal(host, personal.get(host.name)) for host in hosts]


def resolve_addresses(control: Control, words: Sequence[str]) -> list[HostAddress]:
    """Return the addresses of hosts: the recorded ones, else as given.

    Raises:
        InvalidInput: one is given twice, or looks like an SSH option.
    """
    on_record = [*known_addresses(control), *personal_addresses(control.settings)]
    return resolve_among(words, on_record)


def resolve_among(words: Sequence[str], on_record: Sequence[HostAddress]) -> list[HostAddress]:
    """Return the addresses of hosts without a cluster; raises as `resolve_addresses` does."""
    resolved = [resolve(word, on_record) for word in words]
    names = [address.name for address in resolved]
    for address in resolved:
        name = address.name
        if not name or any(text.lstrip("[").startswith("-") for text in (name, address.address)):
            raise InvalidInput(f'invalid host "{address.address}"', remedy="write USER@HOST")
        if names.count(name) > 1:
            raise InvalidInput(f"{name} is given twice")
    return resolved


def resolve(word: str, on_record: Sequence[HostAddress]) -> HostAddress:
    """Return the recorded host that a word means, with the login of the word if it has one."""
    given = HostAddress(address=word)
    for address in on_record:
        if word in (address.address, address.name):
            return address
        if given.name == address.name:
            return replace(address, address=word, key="")
    return next((address for address in on_record if word == address.bare), given)


def note(control: Control, hosts: Sequence[HostAddress]) -> None:
    """Add hosts to the list of the cluster, or replace them."""
    is_shared = has_list(control)
    if is_shared:
        control.store.hosts.put(hosts)
    _change_file(control.settings, [_entry(host, is_shared=is_shared) for host in hosts])


@contextmanager
def installing(control: Control, host: HostAddress, *, is_last: bool = True) -> Iterator[None]:
    """Run a step of an installation; `is_last` is False if further steps follow.

    A new host is listed with a `failure` until its last step has succeeded.
    """
    complete = {known.name for known in known_addresses(control) if not known.failure}
    if host.name not in complete:
        note(control, [replace(host, failure=INTERRUPTED)])
    try:
        yield
    except FlowError as error:
        if host.name not in complete:
            note(control, [replace(host, failure=error.message.partition("\n")[0])])
        raise
    if not is_last:
        return
    note(control, [replace(host, failure="")])
    if SCHEDULER not in host.roles and has_list(control):
        control.store.schedulers.forget_host(host.agent_name)  # it is not missing


def note_upgraded(control: Control, host: HostAddress, agent: str, *, scheduler: bool) -> None:
    """Record a host that an upgrade has reached; the lists of earlier releases have no roles."""
    roles = {*host.roles, SCHEDULER} if scheduler else {*host.roles} - {SCHEDULER}
    note(control, [replace(host, agent=agent, roles=tuple(sorted(roles)), failure="")])


def remember_logins(control: Control, hosts: Sequence[HostAddress]) -> None:
    """Keep the logins and keys with which this user has reached hosts, for later commands."""
    known = {host.name: host for host in known_addresses(control)}
    shared = {host.name for host in control.store.hosts.hosts()} if has_list(control) else set()
    entries = []
    for host in hosts:
        before = known.get(host.name)
        if before and (host.address, host.key) != (before.address, before.key):
            entries.append(_entry(host, is_shared=host.name in shared))
    if entries:
        _change_file(control.settings, entries)


def forget(control: Control, host: Host) -> None:
    """Remove a host from the list of the cluster, with the record of its scheduler."""
    if has_list(control):
        control.store.hosts.remove(host.name)
        control.store.schedulers.forget_host(host.agent_name)
    _change_file(control.settings, [], gone=host.name)


def has_list(control: Control) -> bool:
    """Return whether the database has the tables of hosts and schedulers."""
    version, _ = control.store.schema()
    return version >= _HOSTS_SCHEMA


def _import(control: Control, personal: Iterable[_Entry], shared: Sequence[Host]) -> list[Host]:
    """Add the personal entries whose agents belong to this cluster, and return them.

    The file has one list for each context, but a context may have stood for other clusters too.
    """
    names = {host.name for host in shared}
    missing = [entry for entry in personal if entry.name not in names]
    if not missing:
        return []
    unlisted = control.store.hosts.agents().keys() - {host.agent_name for host in shared}
    imported = [_address(entry) for entry in missing if entry.agent_name in unlisted]
    if imported:
        with suppress(Denied):  # then only this user sees them
            control.may_write()
            note(control, imported)
    return [*imported]


def _personal(host: Host, entry: HostAddress | None) -> HostAddress:
    login = {"address": entry.address, "key": entry.key} if entry else {}
    used = entry or HostAddress(address=host.address)
    pairs = ((host.path, used.path), (host.python, used.python))
    unconfirmed = tuple(shared for shared, personal in pairs if shared not in (personal, ""))
    fields: dict[str, Any] = {**asdict(host), **login, "unconfirmed": unconfirmed}
    return HostAddress(**fields)


def _address(entry: _Entry) -> HostAddress:
    return HostAddress(**{name: getattr(entry, name) for name in HostAddress.__struct_fields__})


def _entry(host: HostAddress, *, is_shared: bool) -> _Entry:
    return _Entry(**asdict(replace(host, unconfirmed=())), is_shared=is_shared)


def _entries(settings: Settings) -> list[_Entry]:
    return _read(settings).get(settings.context, [])


def _change_file(settings: Settings, entries: Sequence[_Entry], *, gone: str = "") -> None:
    with _changing_file:
        by_context = _read(settings)
        kept = {entry.name: entry for entry in (*by_context.get(settings.context, []), *entries)}
        by_context[settings.context] = [kept[name] for name in sorted(kept.keys() - {gone})]
        settings.paths.make()
        write_atomically(
            settings.paths.data / FILE, msgspec.json.encode(by_context), is_durable=False
        )


def _read(settings: Settings) -> dict[str, list[_Entry]]:
    try:
        return decoding.decode((settings.paths.data / FILE).read_bytes(), dict[str, list[_Entry]])
    except OSError, msgspec.MsgspecError:
        return {}
