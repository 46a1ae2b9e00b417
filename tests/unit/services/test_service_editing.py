"""Live objects as text: what is edited, what is complained about, what is refused."""

import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.errors import Conflict, InvalidInput, RecipeError, Refused
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.services import deletions
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.editing import editing
from flowctl.services.networks import network_edits, recipe_reading, recipes, undo
from flowctl.services.queues import queues
from tests.support import screen, stores


@pytest.fixture
def control(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Control]:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        yield made.control.for_user("test", "flowctl edit proc/parse")


def edit(draft: editing.TextDraft, before: str, after: str) -> editing.TextDraft:
    assert before in draft.page
    return draft.with_page(draft.page.replace(before, after))


def test_a_processor_is_edited_alone_and_undone(control: Control) -> None:
    draft = editing.draft(control, "socket", "shop/parse.do")
    assert draft.page.startswith("#: processor parse: save and close")
    assert "store" not in draft.page
    planned = editing.plan_edit(control, edit(draft, "concurrency: 2", "concurrency: 5"))
    assert [change.name for change in planned.changes.changes] == ["parse"]
    assert editing.apply(control, planned).startswith("network shop edited: 0 added, 1 changed")
    assert processors.find(control, "shop/parse").spec.concurrency == 5
    (entry,) = undo.undo(control)
    assert entry.action == "edit"
    assert processors.find(control, "shop/parse").spec.concurrency == 2


def test_a_plug_is_edited_within_its_network_and_messages_are_counted(control: Control) -> None:
    draft = editing.draft(control, "plug", "shop/parse.do-store.do")
    assert draft.name == "network shop"
    queues.ensure(control, ["shop.parse.do-store.do"])
    waits = stores.outgoing("a", "shop.parse.do-store.do", origin="")
    control.broker.publish([waits])
    planned = editing.plan_edit(control, edit(draft, "- parse.do -> store.do\n", ""))
    assert planned.waiting == {"shop.parse.do-store.do": 1}


@pytest.mark.parametrize("socket", ["both.start", "both.complete"])
def test_a_socket_of_a_canvas_cannot_be_deleted(control: Control, socket: str) -> None:
    named = {"work": {"source": {"code": "def do(x): ..."}, "sockets": {"do": {}}}}
    named["both"] = {"type": "pipeline", "steps": ["work.do", "work.do"]}
    recipe = recipe_reading.from_values({"network": "mill", "processors": named}, "mill")
    recipes.apply(control, recipes.plan(control, recipe))
    with pytest.raises(Refused, match=f"socket {socket} cannot be deleted: each pipeline has it"):
        deletions.prepare(control, "socket", f"mill/{socket}")


def test_errors_name_the_lines_of_the_edited_text(control: Control) -> None:
    draft = edit(
        editing.draft(control, "processor", "shop/parse"), "concurrency: 2", "concurency: 2"
    )
    with pytest.raises(RecipeError) as caught:
        editing.plan_edit(control, draft)
    wrong = replace(draft, problems=caught.value.problems)
    (complaint,) = wrong.complaints
    number = int(complaint.partition(":")[0])
    assert "concurency: 2" in wrong.page.splitlines()[number - 1]
    assert 'did you mean "concurrency"?' in complaint
    planned = editing.plan_edit(control, edit(wrong, "concurency: 2", "concurrency: 3"))
    assert len(planned.changes.changes) == 1


def test_concurrent_change_is_not_overwritten(control: Control) -> None:
    draft = edit(
        editing.draft(control, "processor", "shop/parse"), "concurrency: 2", "concurrency: 5"
    )
    processors.scale(control, "shop/store", "9")
    planned = editing.plan_edit(control, draft)  # another processor is no matter
    processors.scale(control, "shop/parse", "7")
    with pytest.raises(Conflict, match="another user changed") as late:
        editing.plan_edit(control, draft)
    assert Path(late.value.remedy.split()[-1]).read_text() == draft.text
    with pytest.raises(Conflict) as later:
        editing.apply(control, planned)
    assert "concurrency: 5" in Path(later.value.remedy.split()[-1]).read_text()
    assert processors.find(control, "shop/parse").spec.concurrency == 7


def test_change_based_on_a_stale_read_is_rejected(control: Control) -> None:
    old = processors.find(control, "shop/parse").spec
    (socket,) = old.sockets
    late = network_edits.with_processor_changed(old, structs.replace(old, timeout=9.0))
    timed = structs.replace(socket, schedule=Schedule(every=60.0))
    network_edits.carry_out(
        control,
        network_edits.edit(
            control,
            "shop",
            network_edits.with_processor_changed(old, structs.replace(old, concurrency=5)),
        ),
    )
    network_edits.carry_out(
        control,
        network_edits.edit(control, "shop", network_edits.with_socket("parse", timed, was=socket)),
    )
    for change in (late, network_edits.with_socket("parse", socket, was=socket)):
        with pytest.raises(Conflict, match="another user changed"):
            network_edits.edit(control, "shop", change)
    present = processors.find(control, "shop/parse").spec
    assert (present.concurrency, present.sockets) == (5, (timed,))


def test_changes_by_others_during_an_edit_are_not_reverted(control: Control) -> None:
    def change(network: NetworkSpec) -> NetworkSpec:
        processors.scale(control, "shop/store", "9")
        return structs.replace(network, strategy="EFFICIENT")

    planned = network_edits.edit(control, "shop", change)
    with pytest.raises(Conflict):
        network_edits.carry_out(control, planned)
    assert processors.find(control, "shop/store").spec.concurrency == 9


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("network: shop", "network: other", 'cannot rename network "shop"'),
        ("  parse:", "  other:", "can only contain processor parse"),
    ],
)
def test_edited_text_may_change_only_its_object(
    control: Control, before: str, after: str, expected: str
) -> None:
    draft = edit(editing.draft(control, "processor", "shop/parse"), before, after)
    with pytest.raises(RecipeError) as caught:
        editing.plan_edit(control, draft)
    assert expected in caught.value.problems[0].message


def test_equivalent_text_changes_nothing(control: Control) -> None:
    draft = editing.draft(control, "network", "shop")
    with pytest.raises(Refused, match="nothing was changed"):
        editing.plan_edit(control, draft.with_page(f"{draft.page}\n\n"))


def test_object_outside_any_recipe_cannot_be_edited(control: Control) -> None:
    with pytest.raises(InvalidInput, match="cannot edit a"):
        editing.draft(control, "agent", "h1")
