"""Which policies apply to a queue, and whether they lose messages."""

from typing import Any

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.arguments import queue_arguments
from flowctl.broker.rabbit.management.policies import effects, policy_of


def policy(name: str, definition: dict[str, Any], **fields: Any) -> dict[str, Any]:
    defaults = {"pattern": "^shop", "priority": 0, "apply-to": "queues"}
    return {"name": name, "definition": definition} | defaults | fields


def test_the_highest_priority_of_each_kind_applies_with_the_lower_limit() -> None:
    plain = [
        policy("low", {"expires": 1}),
        policy("high", {"max-length": 5}, priority=2),
        policy("other", {"expires": 1}, priority=3, pattern="^bills"),
        policy("classic", {"expires": 1}, priority=4, **{"apply-to": "classic_queues"}),
    ]
    found = policy_of("shop.a.b", {}, plain, [policy("cap", {"max-length": 9})])
    assert (found.names, found.definition) == (("high", "cap"), {"max-length": 5})


@pytest.mark.parametrize(
    ("definition", "dead_letter", "expected"),
    [
        ({"max-length-bytes": 5}, "", [False]),
        ({"max-length": 5, "overflow": "drop-head"}, "", [True]),
        ({"message-ttl": 5}, "", [True]),
        ({"message-ttl": 5}, "shop.a.b.dead", [False]),
        ({"delivery-limit": 20}, "", [True]),
        ({"delivery-limit": -1}, "", []),
        ({"expires": 5}, "shop.a.b.dead", [True]),
        ({"queue-leader-locator": "balanced"}, "", []),
    ],
)
def test_a_limit_loses_messages(
    definition: dict[str, Any], dead_letter: str, expected: list[bool]
) -> None:
    arguments = queue_arguments(QueueSpec(name="shop.a.b", dead_letter=dead_letter))
    found = policy_of("shop.a.b", arguments, [policy("p", definition)])
    assert [effect.loses_messages for effect in effects(found)] == expected
