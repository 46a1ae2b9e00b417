"""Finds the policies of RabbitMQ that limit the queues of flowctl, or drop their messages."""

from collections import defaultdict
from urllib.parse import urlsplit

from msgspec import DecodeError, Struct

from flowctl.base.config.addresses import nodes_of
from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.services.control import Control
lazy from flowctl.broker.rabbit.management.management import RabbitAccounts
lazy from flowctl.broker.rabbit.management.policies import effects
lazy from flowctl.services.queues import queues

REMEDY = (
    "exclude the queues of flowctl from the policy: "
    'see "Policies of RabbitMQ" in docs/guides/servers.md'
)
_TIMEOUT = 5.0
_AMQP_PORTS = (None, 5671, 5672)


class PolicyLimit(Struct, frozen=True):
    """One limit that applies to some queues."""

    sentence: str
    loses_messages: bool


def is_checkable(control: Control, management: str) -> bool:
    """Return whether the management API is known.

    Its default port goes with the default port of AMQP.
    """
    if control.settings.broker.startswith("embedded:"):
        return False
    return bool(management) or urlsplit(nodes_of(control.settings.broker)[0]).port in _AMQP_PORTS


def limits(control: Control, management: str = "", timeout: float = _TIMEOUT) -> list[PolicyLimit]:
    """Return the limits that policies set for queues of flowctl.

    Raises:
        Unavailable: the management API does not answer, or refuses this user.
    """
    policies = RabbitAccounts(control.settings.broker, management, timeout).policies()
    of_flowctl = queues.model_queue_names(control)
    limited: dict[tuple[str, str, bool], list[str]] = defaultdict(list)
    for policy in policies:
        if policy.queue not in of_flowctl:
            continue
        for effect in effects(policy):
            setting = (
                f"policy {' and '.join(policy.names)} sets {effect.key} to "
                f"{policy.definition[effect.key]}"
            )
            limited[setting, effect.text, effect.loses_messages].append(policy.queue)
    return [
        PolicyLimit(
            f"{setting} for {plural(len(names), 'queue')}, such as {min(names)}: {text}", loses
        )
        for (setting, text, loses), names in sorted(limited.items())
    ]


def dropping(control: Control, management: str, timeout: float) -> list[str] | None:
    """Describe the limits that drop messages; None if the policies cannot be read in time."""
    if not is_checkable(control, management):
        return []

    try:
        all_limits = limits(control, management, timeout)
    except FlowError, DecodeError:
        return None
    return [limit.sentence for limit in all_limits if limit.loses_messages]
