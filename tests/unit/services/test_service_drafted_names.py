"""Processors of a network are renamed in a draft, together with other edits."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.editing.draft_store import DraftStore
from flowctl.services.networks import recipes, renaming, undo
from flowctl.services.networks.network_edits import without_plug
from flowctl.services.queues import queues
from tests.support import screen
from tests.support.stores import outgoing


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        found = made.control.store.flows.topology("shop")
        queues.declare(made.control, queues.specs_of(found.sockets, found.plugs))
        yield made.control.for_user("test", "flowctl apply -")


def begin_draft(control: Control) -> Draft:
    return drafted.begin(*recipes.present(control, "shop"))


def rename_in(draft: Draft, old: str, new: str) -> Draft:
    return drafted.rename_processor(draft, old, new, f"rename {old} to {new}")


def add_depot_plug(network: NetworkSpec) -> NetworkSpec:
    plug = PlugSpec(source="depot.do", target="parse.do", allow_cycle=True)
    return replace(network, plugs=(*network.plugs, plug))


def test_messages_follow_and_the_other_edits_are_applied(control: Control) -> None:
    queue = next(p.queue for p in control.store.flows.plugs("shop") if "store.do-" in p.name)
    control.broker.publish([outgoing("m1", queue)])
    before = recipes.present(control, "shop")[0]
    draft = rename_in(begin_draft(control), "store", "depot")
    draft = drafts.edit(draft, "connect", add_depot_plug)
    draft = drafts.edit(draft, "disconnect", without_plug("parse.do-store.do"))
    assert draft.changes.summary() == {"add": 1, "update": 0, "remove": 1, "restart": 0}
    planned = drafts.plan(control, draft)
    assert planned.changes.summary() == draft.changes.summary()

    message = drafts.apply(control, planned)
    assert message == "network shop applied: 1 added, 0 changed, 1 removed, store renamed to depot"
    after = recipes.present(control, "shop")[0]
    assert after == draft.spec
    assert [item.name for item in after.processors] == ["depot", "mail", "parse"]
    plug = next(item for item in control.store.flows.plugs("shop") if item.spec.target == "mail.do")
    assert control.broker.depth([plug.queue])[plug.queue].ready == 1

    undo.undo(control)
    assert recipes.present(control, "shop")[0] == before


def test_only_a_new_name_is_a_change(control: Control) -> None:
    draft = rename_in(begin_draft(control), "store", "depot")
    assert not draft.is_empty
    planned = drafts.plan(control, draft)
    assert drafts.apply(control, planned) == "network shop applied: store renamed to depot"
    assert processors.find(control, "shop/depot").spec == next(
        item for item in draft.spec.processors if item.name == "depot"
    )


def test_new_names_are_stepped_back_and_chained(control: Control) -> None:
    first = rename_in(rename_in(begin_draft(control), "store", "depot"), "depot", "shelf")
    assert first.names == {"store": "shelf"}
    assert drafted.undo_edit(first).names == {"store": "depot"}
    assert drafted.undo_edit(drafted.undo_edit(first)).spec == first.base
    back = rename_in(first, "shelf", "store")
    assert (back.names, back.is_empty) == ({}, True)


def test_another_change_in_the_meantime_is_kept(control: Control, tmp_path: Path) -> None:
    kept = DraftStore(tmp_path / "drafts")
    kept.keep(rename_in(begin_draft(control), "store", "depot"))
    processors.scale(control, "shop/store", "7")
    draft = drafts.follow(kept, *recipes.present(control, "shop"))
    assert draft is not None
    assert {item.name: item.concurrency for item in draft.spec.processors}["depot"] == 7
    renaming.rename_processor(control, "shop/store", "depot")
    assert drafts.follow(kept, *recipes.present(control, "shop")) is None


def test_functions_send_to_plugs_by_their_former_names(control: Control) -> None:
    draft = drafts.edit(
        rename_in(begin_draft(control), "store", "depot"), "connect", add_depot_plug
    )
    names = {plug_name(plug) for plug in draft.spec.plugs}
    assert names == {"parse.do-store.do", "depot.do-mail.do", "depot.do-parse.do"}
