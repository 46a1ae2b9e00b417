"""What waits in the queue of a plug that gets another name goes along, whatever else changes."""

import pytest

from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes
from flowctl.services.queues import queues
from tests.support.stores import apply, outgoing, processor, shop

MANY = 250


def network(name: str, others: int) -> NetworkSpec:
    """A plug of this name, and so many others."""
    names = [f"s{number}" for number in range(others)]
    more = [PlugSpec(source="parse.rows", target=f"wide.{name}") for name in names]
    plug = PlugSpec(source="parse.rows", target="store.save", name=name)
    wide = processor("wide", "first", *names)
    return shop(processors=(*shop().processors, wide), plugs=(plug, *more))


@pytest.mark.slow
def test_messages_follow_when_many_plugs_are_new(control: Control) -> None:
    apply(control.store, network("old", 0))
    queues.ensure(control, ["shop.old"])
    control.broker.publish([outgoing("a", "shop.old")])
    recipes.apply(control, recipes.plan(control, recipe_reading.from_spec(network("new", MANY))))
    assert [message.id for message in queues.peek(control, "shop.new")] == ["a"]
