"""A plan counts the messages and calls of the processors that it removes or restarts."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import CallStatus
from flowctl.model.summaries import AffectedWork
from flowctl.output.render.networks.changes import plan_text
from flowctl.recipe.editing import draft as drafted
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.networks import recipes
from flowctl.services.networks.network_edits import without_processor
from flowctl.services.queues import queues
from tests.support import screen
from tests.support.stores import call, outgoing


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        found = made.control.store.flows.topology("shop")
        queues.declare(made.control, queues.specs_of(found.sockets, found.plugs))
        yield made.control.for_user("test", "flowctl apply -")


def with_code(name: str, code: str) -> drafts.Edit:
    def change(network: NetworkSpec) -> NetworkSpec:
        processors = [
            replace(item, source=replace(item.source, code=code)) if item.name == name else item
            for item in network.processors
        ]
        return replace(network, processors=tuple(processors))

    return change


def test_direct_and_plugged_messages_of_changed_processors_are_counted(control: Control) -> None:
    control.broker.publish(
        [outgoing("m1", "shop.store.do"), outgoing("m2", "shop.parse.do-store.do")]
    )
    control.broker.publish([outgoing("m3", "shop.mail.do"), outgoing("m4", "shop.parse.do")])
    draft = drafted.begin(*recipes.present(control, "shop"))
    draft = drafts.edit(draft, "code", with_code("store", "def do(x): return 2 * x\n"))
    draft = drafts.edit(draft, "delete mail", without_processor("mail"))
    planned = recipes.with_affected(control, drafts.plan(control, draft))
    assert planned.affected == (
        AffectedWork(processor="mail", action="remove", calls=0, messages=1),
        AffectedWork(processor="store", action="restart", calls=0, messages=2),
    )
    text = plan_text(planned.changes, planned.waiting, planned.affected)
    assert "  ! store is restarted with 2 waiting messages\n" in text
    assert "  ! shop.mail.do will have no consumer and contains 1 message\n" in text


def test_calls_that_run_are_counted(control: Control) -> None:
    running = {"status": CallStatus.RUNNING, "finished_at": None}
    control.store.traffic.recorder.begin(
        [call("c1", socket="store.do", **running), call("c2", socket="mail.do", **running)]
    )
    control.store.traffic.recorder.begin([call("c3", socket="store.do")])
    draft = drafted.begin(*recipes.present(control, "shop"))
    draft = drafts.edit(draft, "code", with_code("store", "def do(x): return 2 * x\n"))
    planned = recipes.with_affected(control, drafts.plan(control, draft))
    text = plan_text(planned.changes, planned.waiting, planned.affected)
    assert "  ! store is restarted with 1 running call\n" in text


def test_the_work_of_a_renamed_processor_is_found_under_its_present_name(control: Control) -> None:
    control.broker.publish([outgoing("m1", "shop.store.do")])
    draft = drafted.begin(*recipes.present(control, "shop"))
    draft = drafted.rename_processor(draft, "store", "depot", "rename store to depot")
    draft = drafts.edit(draft, "delete depot", without_processor("depot"))
    planned = recipes.with_affected(control, drafts.plan(control, draft))
    assert planned.waiting == {"shop.store.do": 1}
    assert planned.affected == (
        AffectedWork(processor="store", action="remove", calls=0, messages=1),
    )


def test_without_changed_processors_nothing_is_affected(control: Control) -> None:
    control.broker.publish([outgoing("m1", "shop.store.do")])
    draft = drafted.rename_processor(
        drafted.begin(*recipes.present(control, "shop")), "store", "depot", "rename"
    )
    assert recipes.with_affected(control, drafts.plan(control, draft)).affected == ()
