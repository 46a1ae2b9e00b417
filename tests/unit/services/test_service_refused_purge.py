"""A network that others need is not deleted, and keeps its messages."""

from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.model.calls.messages import Payload
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.services.networks import networks, recipe_reading, recipes, sockets
from flowctl.services.queues import queues

CODE = "{source: {code: 'def f(n): return n'}, sockets: {do: f}}"
USERS = {
    "uses it as a processor": "processors: {pay: {network: billing}}",
    "connects billing/till.do": f"processors: {{a: {CODE}}}\nplugs: [a.do -> billing/till.do]",
}


@pytest.mark.parametrize("reason", USERS)
def test_a_refused_purge_leaves_the_messages(control: Control, reason: str) -> None:
    billing = f"network: billing\nprocessors: {{till: {CODE}}}\n"
    for text in (billing, f"network: shop\n{USERS[reason]}\n"):
        recipes.apply(control, recipes.plan(control, recipe_reading.parse_recipe(text, "", Path())))
    target = sockets.find(control, "billing/till.do")
    calls.send(control, target, [Payload(body=b"1")] * 3)
    with pytest.raises(Refused, match=reason):
        networks.delete(control, "billing", purge=True)
    assert queues.count_waiting(control, [target.queue]) == {target.queue: 3}
