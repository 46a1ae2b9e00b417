"""Finds what accounts can use of other applications in the same virtual host of RabbitMQ."""

from collections.abc import Sequence

from flowctl.base.text.formatting import plural
from flowctl.model.cluster.access import Account
from flowctl.services.control import Control
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.broker.rabbit.management.permissions import permissions_of, usable

REMEDY = (
    "move flowctl to a separate virtual host: "
    'see "A separate virtual host" in docs/guides/accounts.md'
)
_TIMEOUT = 10.0
_MOST_NAMED = 3


def exposure(control: Control, accounts: Sequence[Account], management: str = "") -> str:
    """Return a sentence about the queues and exchanges of others that accounts can use.

    It is empty if there are none.

    Administrators of RabbitMQ do not count: they can give themselves access to every virtual host.

    Raises:
        Unavailable: the management API does not answer, or refuses this user.
    """
    queues, exchanges = RabbitAccounts(control.settings.broker, management, _TIMEOUT).foreign()
    exposed = {}
    for account in accounts:
        granted = permissions_of(account)
        if not granted.is_administrator and (reachable := usable(granted, queues, exchanges)):
            exposed[account.name] = reachable
    if not exposed:
        return ""
    who = f"{'account' if len(exposed) == 1 else 'accounts'} {_short_list(sorted(exposed))}"
    what = _short_list(sorted({name for names in exposed.values() for name in names}))
    return (
        f"the virtual host is shared: {who} can use queues or exchanges of other applications: "
        f"{what}"
    )


def _short_list(names: Sequence[str]) -> str:
    rest = len(names) - _MOST_NAMED
    return ", ".join(names[:_MOST_NAMED]) + (f" and {plural(rest, 'other')}" if rest > 0 else "")
