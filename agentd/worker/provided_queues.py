"""Makes sure that the queues of a worker exist before it uses them."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.broker.base import QueueSpec
from flowctl.errors import BrokerUnavailable
from flowctl.model.cluster.access import Role
from flowctl.services.control import Control
from flowctl.services.queues import queues


def provide(control: Control, specs: Sequence[QueueSpec]) -> str:
    """Declare queues; return a message if one exists with other limits.

    Accounts of agents may not declare queues: the scheduler does it.

    Raises:
        BrokerUnavailable: the scheduler has not declared one of them yet.
    """
    account = control.store.accounts.current()
    if account is None or account.role is not Role.AGENT:
        return queues.declare(control, specs)
    names = {spec.name for spec in specs}
    if missing := names - control.broker.depth(names).keys():
        raise BrokerUnavailable(f"waiting until a scheduler declares queue {min(missing)}")
    return ""
