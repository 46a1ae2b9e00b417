"""What policies of RabbitMQ do to the messages of a queue. Pure.

See https://www.rabbitmq.com/docs/policies.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import Struct

from flowctl.broker.rabbit.arguments import OVERFLOW, REJECT


class QueuePolicy(Struct, frozen=True, kw_only=True):
    """The policies that apply to one queue."""

    queue: str
    names: tuple[str, ...]
    definition: dict[str, Any]
    """The keys of these policies; of two numbers the lower one."""
    arguments: dict[str, Any]
    """The arguments with which the queue was declared."""


class Effect(Struct, frozen=True):
    """What one key of a policy does."""

    key: str
    text: str
    loses_messages: bool = True


def policy_of(
    queue: str, arguments: dict[str, Any], *kinds: Sequence[dict[str, Any]]
) -> QueuePolicy:
    """Return what applies to a quorum queue: of each kind, the match with the highest priority."""
    names: list[str] = []
    definition: dict[str, Any] = {}
    for policies in kinds:
        if matching := [policy for policy in policies if _applies(policy, queue)]:
            chosen = max(matching, key=lambda policy: policy["priority"])
            names.append(chosen["name"])
            for key, value in chosen["definition"].items():
                other = definition.get(key, -1)
                definition[key] = (
                    min(value, other) if isinstance(other, int) and other >= 0 else value
                )
    return QueuePolicy(queue=queue, names=tuple(names), definition=definition, arguments=arguments)


def _applies(policy: dict[str, Any], queue: str) -> bool:
    if policy["apply-to"] not in ("all", "queues", "quorum_queues"):
        return False
    try:
        return re.search(policy["pattern"], queue) is not None
    except re.error:  # a pattern of Erlang that Python cannot read may match
        return True


def effects(policy: QueuePolicy) -> Iterator[Effect]:
    """Yield how a policy limits a queue."""
    definition = policy.definition
    # The overflow of a policy takes precedence over that of the queue.
    refuses = definition.get("overflow", policy.arguments.get(OVERFLOW)) == REJECT
    for key in ("max-length", "max-length-bytes"):
        if key in definition and refuses:
            yield Effect(key, "further messages are refused", loses_messages=False)
        elif key in definition:
            yield Effect(key, "the oldest messages are dropped")
    if "overflow" in definition and not refuses and "x-max-length" in policy.arguments:
        yield Effect("overflow", "the oldest messages are dropped")

    is_kept = "x-dead-letter-routing-key" in policy.arguments
    consequence = "become dead letters" if is_kept else "are dropped"
    if "message-ttl" in definition:
        yield Effect("message-ttl", f"older messages {consequence}", not is_kept)
    if definition.get("delivery-limit", -1) >= 0:
        yield Effect(
            "delivery-limit",
            f"messages that were often read or returned {consequence}",
            not is_kept,
        )

    if "expires" in definition:
        yield Effect("expires", "unused queues are deleted with their messages")
