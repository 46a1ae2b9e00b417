"""Finds the keys for secrets on the hosts of a cluster, for a user whose machine lacks some."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from flowctl.base.config.credentials import SECRET_KEYS, STORE
from flowctl.errors import FlowError, Malformed
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import Report
from flowctl.services.control import Control
lazy from flowctl.base.config import encryption
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import addresses, host_access, host_install
lazy from flowctl.services.access import secret_values

_SOURCES = 3
"""The hosts that are tried at most; each that does not answer takes some seconds."""
_READ = 'for file; do [ ! -r "$file" ] || cat -- "$file"; done'


def gather(control: Control, report: Callable[[str, str], None]) -> tuple[str, bool]:
    """Return the private keys of the cluster, and whether the newest is among them.

    Those that come from hosts are not stored on this machine.
    """
    keys = _by_id(secret_values.keys_for_hosts(control))
    needed = [key.id for key in control.store.secrets.encryption_keys()]
    newest = needed[0]
    sources = [host for host in addresses.known_addresses(control) if not host.failure]
    for host in sources[:_SOURCES]:
        if newest in keys:
            break
        with suppress(FlowError):
            keys |= _by_id(_read(host, partial(report, host.name)))
    text = "".join(f"{keys[key_id]}\n" for key_id in needed if key_id in keys)
    return text, newest in keys


def _read(host: HostAddress, report: Report) -> str:
    with host_access.connect(host, report) as shell:
        facts = host_install.require_installed(shell, host)
        report("reading the keys for secrets, which this machine lacks")
        agent_file = f"{facts.path}/{plans.HOME}/data/{plans.SECRET_KEYS}"
        return shell.run(
            ["sh", "-c", _READ, "sh", agent_file, str(STORE / f"flowctl.{SECRET_KEYS}")]
        )


def _by_id(text: str) -> dict[str, str]:
    """Return the keys in a text by their IDs.

    Start-up files of a shell may have printed other words.
    """
    keys = {}
    for word in text.split():
        with suppress(Malformed):
            keys[encryption.id_of(encryption.public_key_of(word))] = word
    return keys
