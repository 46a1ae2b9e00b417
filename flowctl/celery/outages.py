"""Reports an outage of the broker or the database as kombu does.

Applications and `retry_policy` expect its error class.
"""

from typing import NoReturn

from kombu.exceptions import OperationalError

from flowctl.errors import Denied, Misconfigured, Unavailable


class Outage(Unavailable, OperationalError):  # type: ignore[misc]
    """The broker or the database cannot be reached."""


class Unconfirmed(Outage):
    """An outage after which kombu sends the message again, as its `retry_policy` allows."""


def raise_outage(error: Unavailable, kind: type[Outage] = Outage) -> NoReturn:
    """Raise an error as an outage, unless waiting cannot cure it."""
    if isinstance(error, Denied | Misconfigured | Outage):
        raise error
    outage = kind(error.message)
    outage.__dict__.update(error.__dict__)  # the remedy, and what became of a send
    raise outage from error
