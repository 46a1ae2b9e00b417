"""Processors, tasks and plugs may have names like the suffixes of derived queues."""

from contextlib import closing, nullcontext

import pytest

from flowctl.errors import Refused
from flowctl.model.addresses import is_dead, is_trash, live_queue, trashed_queue
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.name_history import covers
from flowctl.recipe.changes.diff import diff
from flowctl.services.control import Control
from flowctl.services.networks import applying, release_checks, reserved_names
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe, from_values
from flowctl.services.queues import queues
from flowctl.services.sources.planned_code import Origin
from flowctl.state.requests.message_spool import MessageSpool
from tests.support import stores

TASK = "shop.links.dead"
LETTERS = "shop.links.dead.dead"
PROCESSORS = (
    stores.processor("links", "dead", "find", "moving"),
    stores.processor("trash", "save"),
)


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
        ({"target": "trash.save", "name": "links"}, "messages of a queue that is being replaced"),
    ],
)
def test_a_plug_whose_queue_is_ambiguous_is_refused_unless_it_is_stored(
    keys: dict[str, str], mistaken_for: str
) -> None:
    spec = stores.shop(processors=PROCESSORS, plugs=(PlugSpec(source="links.find", **keys),))
    reserved_names.check(plan(spec, spec, Origin.EDIT))

    for stable, origin in (None, Origin.EDIT), (spec, Origin.RECIPE):
        with pytest.raises(Refused, match=mistaken_for) if mistaken_for else nullcontext():
            reserved_names.check(plan(spec, stable, origin))


def plan(spec: NetworkSpec, stable: NetworkSpec | None, origin: Origin) -> Plan:
    return Plan(
        recipe=Recipe(spec=spec, source=""),
        revision=None,
        changes=diff(stable, spec),
        waiting={},
        stable=stable,
        origin=origin,
    )


@pytest.mark.parametrize(
    ("name", "keys", "message"),
    [
        ("flowctl", {}, "flowctl.delay.f, a name that flowctl uses for its own work"),
        ("shop", {"python": "3.10"}, "processor delay needs Python 3.10, which is too old"),
    ],
)
def test_plan_names_the_refusal(
    control: Control, name: str, keys: dict[str, str], message: str
) -> None:
    processor = {"source": {"code": "def f(x): ..."}, "sockets": {"f": "f"}, **keys}
    recipe = from_values({"network": name, "processors": {"delay": processor}}, "shop.yaml")
    plans = applying.plan(control, [recipe])

    (planned,) = release_checks.review(control, plans, release_checks.Request())
    (refusal,) = planned.refusals
    assert message in refusal.message
