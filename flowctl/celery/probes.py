"""Checks the servers of the cluster, for health checks and between the attempts of a send."""

import sys
from contextlib import suppress
from itertools import islice
from traceback import walk_stack
from typing import Any

from flowctl.base.clock import OutageWait, during_outage, within
from flowctl.celery.cluster import CLUSTER
from flowctl.celery.outages import Outage, Unconfirmed, raise_outage
from flowctl.errors import BrokerUnavailable, Denied, Unavailable
from flowctl.model.addresses import QueueName
from flowctl.services.control import current_revision

_QUEUE = QueueName("flowctl.probe")
_AFTER_OUTAGE = 1.0
"""Seconds in which a server must answer before a send is repeated."""
_CHECKS = ("connect", "ensure_connection")
_DEPTH = 10
"""Frames between these methods and a transport, at most."""


def is_health_check(connection: Any) -> bool:
    """Return whether the application called `connect` or `ensure_connection` of a connection.

    kombu also connects for each send, which must not wait for a check, and passes its transport no
    reason.
    """
    frames = islice(walk_stack(sys._getframe()), _DEPTH)  # noqa: SLF001
    return any(
        frame.f_code.co_name in _CHECKS and frame.f_locals.get("self") is connection
        for frame, _ in frames
    )


def check_servers(timeout: float | None, kind: type[Outage]) -> None:
    """Raise an outage of this kind unless the database and the broker accept this process."""
    try:
        with within(timeout):
            control = CLUSTER.session.control
            current_revision(control)
            control.broker.check()
            with suppress(Denied):  # an account may not read this queue
                control.broker.depth([_QUEUE])
    except Unavailable as error:
        raise_outage(error, kind)


def check_recovery(failure: Unavailable) -> None:
    """Raise the error of a send as `Unconfirmed`, unless the failed server answers again."""
    try:
        # A refusal is an answer.
        with suppress(Denied), during_outage(OutageWait.NONE), within(_AFTER_OUTAGE):
            control = CLUSTER.session.control
            if isinstance(failure, BrokerUnavailable):
                control.broker.depth([_QUEUE])
            else:
                current_revision(control)
    except Unavailable:
        raise_outage(failure, Unconfirmed)
