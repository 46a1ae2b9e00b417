"""The SSH addresses of the hosts that `flowctl host` installed from here."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec
from msgspec import Struct

from flowctl import decoding
from flowctl.config.settings import Settings
from flowctl.errors import InvalidInput
from flowctl.system.files import write_atomically

FILE = "hosts.json"


class HostAddress(Struct, frozen=True, kw_only=True):
    """The SSH address of a host."""

    address: str
    """`host`, `user@host` or `user@host:port`; a name of `~/.ssh/config` is a host."""
    path: str = ""
    """The installation directory; empty for the default."""
    key: str = ""
    python: str = "python3"
    agent: str = ""
    """The name of its agent; empty if an earlier version installed it."""

    @property
    def name(self) -> str:
        """The address without the user.

        >>> HostAddress(address="root@h1:2222").name
        'h1:2222'
        """
        return self.address.rpartition("@")[2]

    @property
    def bare(self) -> str:
        """The name without a port."""
        return self.name.partition(":")[0]


def known_addresses(settings: Settings) -> list[HostAddress]:
    """Return the hosts of this context that were installed from here."""
    return _read(settings).get(settings.context, [])


def resolve_addresses(settings: Settings, words: Sequence[str]) -> list[HostAddress]:
    """Return the addresses of hosts: the recorded ones, else as given.

    Raises:
        InvalidInput: one is given twice, or looks like an SSH option.
    """
    on_record = known_addresses(settings)
    found = [resolve(word, on_record) for word in words]
    names = [address.name for address in found]
    for address in found:
        name = address.name
        if not name or any(text.lstrip("[").startswith("-") for text in (name, address.address)):
            raise InvalidInput(f'invalid host "{address.address}"', remedy="write USER@HOST")
        if names.count(name) > 1:
            raise InvalidInput(f"{name} is given twice")
    return found


def resolve(word: str, on_record: Iterable[HostAddress]) -> HostAddress:
    """Return the recorded address that a word means, else the word as an address."""
    for address in on_record:
        if word in (address.address, address.name, address.bare):
            return address
    return HostAddress(address=word)


def note(settings: Settings, hosts: Iterable[HostAddress], *, gone: Iterable[str] = ()) -> None:
    """Record hosts, and remove those with the names in `gone`."""
    every = _read(settings)
    kept = {address.name: address for address in every.get(settings.context, [])}
    kept |= {host.name: host for host in hosts}
    every[settings.context] = [kept[name] for name in sorted(kept.keys() - set(gone))]
    settings.paths.make()
    write_atomically(settings.paths.data / FILE, msgspec.json.encode(every), is_durable=False)


def _read(settings: Settings) -> dict[str, list[HostAddress]]:
    try:
        return decoding.decode(
            (settings.paths.data / FILE).read_bytes(), dict[str, list[HostAddress]]
        )
    except (OSError, msgspec.MsgspecError):
        return {}
