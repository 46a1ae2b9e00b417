"""A simulated payment provider. Replace it with the client of yours."""

import logging
import os
from datetime import date
from decimal import Decimal
from uuid import UUID

log = logging.getLogger(__name__)
_interrupted: set[UUID] = set()


def is_live() -> bool:
    """Return whether payments are real, which depends on the key."""
    return os.environ.get("BANK_KEY", "").startswith("live-")


def charge(card: str, amount: Decimal, idempotency_key: UUID) -> bool:
    """Return whether the card was accepted. With the card `flaky`, the first request fails."""
    if card == "flaky" and idempotency_key not in _interrupted:
        _interrupted.add(idempotency_key)
        raise ConnectionError("the bank does not respond")
    if card == "declined":
        return False
    log.info("charged %s EUR%s", amount, "" if is_live() else " in the sandbox")
    return True


def pay_out(day: date) -> None:
    """Transfer the payments of a day to the shop."""
    log.info("paid out the orders of %s", day)
