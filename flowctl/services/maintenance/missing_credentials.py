"""What a backup does not contain: the passwords of accounts, and the keys of secrets."""

from collections.abc import Collection, Iterator
from contextlib import suppress

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, Misconfigured
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.services.control import Control
lazy from flowctl.services import secret_keys


def warnings(control: Control) -> list[str]:
    """Return what is missing after a restoration, each with its remedy."""
    return [finding.sentence for finding in (*passwords(control), *keys(control))]


def passwords(control: Control) -> Iterator[Finding]:
    """Yield a finding if restored accounts have no password yet."""
    if accounts := control.store.accounts.list_accounts():
        with suppress(Denied):
            lacking = control.store.dumps.accounts_without_password()
            if names := sorted(account.name for account in accounts if account.name in lacking):
                yield Finding(
                    "passwords",
                    Severity.NOTICE,
                    f"no password since the restoration: {first_of(names)}",
                    "for each account: flowctl user passwd NAME",
                )


def keys(control: Control) -> Iterator[Finding]:
    """Yield a finding if this host cannot decrypt some secrets."""
    with suppress(Denied):
        if secrets := control.store.secrets.list_secrets():
            file = control.settings.secret_keys
            known: Collection[str] = ()
            with suppress(Misconfigured):  # an unreadable file has no keys
                known = secret_keys.read(file)
            if count := sum(secret.key_id not in known for secret in secrets):
                yield Finding(
                    "secrets",
                    Severity.NOTICE,
                    f"the key of {plural(count, 'secret')} is missing in {file}",
                    "copy secret.keys to each host with an agent, or: flowctl secret set NAME",
                )
