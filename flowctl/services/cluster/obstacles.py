"""Probes whether the database and the broker accept changes now."""

from flowctl.errors import BrokerUnavailable, Denied, StateUnavailable
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.services.control import Control
lazy from flowctl.planning import findings

_FREE_RESOURCES = "free memory or disk space on the broker's host"


def database(control: Control) -> Finding | None:
    """Return why no change can be recorded now; None if changes are accepted."""
    if control.settings.readonly:
        return None
    try:
        control.store.check_writable()
    except Denied:
        return None  # this user may not write; others may
    except StateUnavailable as error:
        text = f"the database accepts no changes: {error.message}"
        return Finding("database", Severity.ERROR, text, error.remedy)
    return None


def broker(control: Control) -> Finding | None:
    """Return why no message can be sent now; None if messages are accepted."""
    try:
        reason = control.broker.block_reason()
    except Denied:
        return None  # this user may not send; others may
    except BrokerUnavailable as error:
        return findings.blocked_broker(error.message, error.remedy)
    return findings.blocked_broker(reason, _FREE_RESOURCES) if reason else None
