"""Processors, tasks and plugs may have names like the suffixes of derived queues."""

from contextlib import closing

import pytest

from flowctl.model.addresses import is_dead, is_trash, live_queue, trashed_queue
from flowctl.model.networks.flow import PlugSpec
from flowctl.model.networks.name_history import covers
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading
from flowctl.services.queues import queues
from flowctl.state.requests.message_spool import MessageSpool
from tests.support import stores

TASK = "shop.links.dead"
LETTERS = "shop.links.dead.dead"
PROCESSORS = (stores.processor("links", "dead", "find"), stores.processor("trash", "save"))


@pytest.mark.parametrize(
    "queue", [TASK, "shop.dead", "shop.a.x-b.y.dead", "shop.trash.deadbeef", "dead.trash.dead"]
)
def test_the_queue_of_a_task_or_plug_is_not_a_derived_one(queue: str) -> None:
    assert (is_dead(queue), is_trash(queue)) == (False, False)
    assert (live_queue(queue), trashed_queue(queue)) == (queue, queue)


def test_a_plug_does_not_cover_a_task_of_the_processor_with_its_name() -> None:
    assert (covers("shop.links", TASK), covers(TASK, LETTERS)) == (False, True)


def test_commands_tell_a_task_named_dead_from_dead_letters(control: Control) -> None:
    stores.apply(control.store, stores.shop(processors=PROCESSORS, plugs=()))
    queues.ensure(control, [TASK, "shop.links.find"])
    for word in ("links.dead", "shop/links.dead", TASK):
        assert queues.find(control, word) == TASK
        assert queues.find(control, word, dead=True) == LETTERS
        assert queues.find(control, f"{word}.dead") == LETTERS
        assert queues.find(control, f"{word}.dead", dead=True) == LETTERS
    assert queues.find(control, "shop.links.find", dead=True) == "shop.links.find.dead"


def test_a_backup_knows_the_calls_of_a_task_named_dead() -> None:
    with closing(MessageSpool(stores.NOON)) as messages:
        messages.take([stores.outgoing("waits", TASK), stores.outgoing("failed", LETTERS)])
        assert (messages.contains("waits"), messages.contains("failed")) == (True, False)


@pytest.mark.parametrize(
    ("keys", "mistaken_for"),
    [
        ({"target": "links.dead"}, "dead letters"),
        ({"target": "links.dead", "name": "broken"}, ""),
        ({"target": "trash.save", "name": "dead"}, ""),
        ({"target": "trash.save", "name": "unroutable"}, "messages of removed plugs"),
        ({"target": "trash.save", "name": "a.b-c.trash.deadbeef"}, "the trash"),
    ],
)
def test_a_plan_warns_of_a_plug_whose_queue_is_ambiguous(
    keys: dict[str, str], mistaken_for: str
) -> None:
    spec = stores.shop(processors=PROCESSORS, plugs=(PlugSpec(source="links.find", **keys),))
    warnings = [text for text in recipe_reading.warnings(spec) if "a different `name`" in text]
    assert len(warnings) == bool(mistaken_for)
    assert all(mistaken_for in text for text in warnings)
