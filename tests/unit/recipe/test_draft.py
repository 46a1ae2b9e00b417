"""Drafts: steps back, changes of other users in the meantime, and what is counted."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import Conflict
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, SocketSpec
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.draft_edits import (
    callable_functions,
    with_functions,
    with_new_name,
    with_processor,
)
from tests.support.stores import processor, shop


def with_concurrency(spec: NetworkSpec, name: str, concurrency: int) -> NetworkSpec:
    found = next(processor for processor in spec.processors if processor.name == name)
    return with_sorted(with_processor(spec, replace(found, concurrency=concurrency)))


def with_sorted(spec: NetworkSpec) -> NetworkSpec:
    return replace(spec, processors=tuple(sorted(spec.processors, key=lambda item: item.name)))


def test_each_edit_can_be_undone_after_the_draft_was_saved() -> None:
    draft = drafted.begin(shop(), 3)
    seen = [draft]
    draft = drafted.record_edit(draft, with_concurrency(draft.spec, "parse", 4), "scale parse")
    seen.append(draft)
    without = replace(draft.spec, plugs=(), processors=draft.spec.processors[:1])
    draft = drafted.record_edit(draft, without, "delete store")
    assert drafted.summarize_counts(draft.changes) == "1 changed, 1 processor, 1 plug removed"
    saved = decoding.decode(msgspec.json.encode(draft), Draft)
    assert saved.spec == draft.spec
    for before in reversed(seen):
        saved = drafted.undo_edit(saved)
        assert saved.spec == before.spec
    assert not saved.steps


def test_changes_of_other_users_are_merged() -> None:
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(draft, with_concurrency(draft.spec, "parse", 4), "scale parse")
    present = with_concurrency(shop(), "store", 7)
    merged = drafted.rebase(draft, present, 4)
    assert {item.name: item.concurrency for item in merged.spec.processors} == {
        "parse": 4,
        "store": 7,
    }
    assert [change.name for change in merged.changes.changes] == ["parse"]
    assert drafted.undo_edit(merged).spec == present


def test_a_socket_added_by_another_user_to_a_changed_processor_is_kept() -> None:
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(draft, with_concurrency(draft.spec, "parse", 4), "scale parse")
    present = with_sorted(with_processor(shop(), processor("parse", "extra", "rows", "tick")))
    merged = drafted.rebase(draft, present, 4).spec.processors[0]
    assert (merged.concurrency, [socket.name for socket in merged.sockets]) == (
        4,
        ["extra", "rows", "tick"],
    )


def test_the_same_change_by_another_user_leaves_nothing_to_apply() -> None:
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(draft, with_concurrency(draft.spec, "parse", 4), "scale parse")
    assert drafted.rebase(draft, with_concurrency(shop(), "parse", 4), 4).changes.is_empty


def test_a_different_change_of_the_same_object_is_refused_with_the_difference() -> None:
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(draft, with_concurrency(draft.spec, "parse", 4), "scale parse")
    with pytest.raises(Conflict, match="processor parse concurrency 1 > 9"):
        drafted.rebase(draft, with_concurrency(shop(), "parse", 9), 4)


def with_description(spec: NetworkSpec, name: str, text: str, **others: Any) -> NetworkSpec:
    found = next(processor for processor in spec.processors if processor.name == name)
    return with_sorted(with_processor(spec, replace(found, description=text, **others)))


def test_different_settings_of_one_processor_are_merged_and_undone() -> None:
    draft = drafted.begin(shop(), 3)
    draft = drafted.record_edit(
        draft, with_description(draft.spec, "parse", "Read."), "describe parse"
    )
    merged = drafted.rebase(draft, with_concurrency(shop(), "parse", 9), 4)
    assert (merged.spec.processors[0].description, merged.spec.processors[0].concurrency) == (
        "Read.",
        9,
    )
    assert drafted.undo_edit(merged).spec == with_concurrency(shop(), "parse", 9)


def test_autoscaled_concurrency_is_not_a_conflict() -> None:
    network = with_description(shop(), "parse", "", scale=Scale(min=1, max=10))
    draft = drafted.begin(network, 3)
    higher = drafted.record_edit(draft, with_concurrency(network, "parse", 3), "scale parse")
    merged = drafted.rebase(higher, with_concurrency(network, "parse", 9), 4)
    assert merged.spec.processors[0].concurrency == 3
    without = replace(network, processors=network.processors[1:], plugs=())
    removed = drafted.record_edit(draft, without, "delete parse")
    merged = drafted.rebase(removed, with_concurrency(network, "parse", 9), 4)
    assert [processor.name for processor in merged.spec.processors] == ["store"]


def test_object_changed_by_another_user_is_not_deleted() -> None:
    draft = drafted.begin(shop(), 3)
    without = replace(shop(), processors=shop().processors[1:], plugs=())
    draft = drafted.record_edit(draft, without, "delete parse")
    with pytest.raises(Conflict, match="processor parse concurrency 1 > 9"):
        drafted.rebase(draft, with_concurrency(shop(), "parse", 9), 4)


def test_a_new_socket_of_a_deleted_processor_is_refused() -> None:
    draft = drafted.begin(shop(), 3)
    grown = with_sorted(with_processor(shop(), processor("parse", "extra", "rows", "tick")))
    draft = drafted.record_edit(draft, grown, "add parse.extra")
    with pytest.raises(Conflict, match="processor parse removed"):
        drafted.rebase(draft, replace(shop(), processors=shop().processors[1:], plugs=()), 4)


def test_sockets_follow_the_functions_of_the_code() -> None:
    code = "def total(order): 'Sum.'\ndef _hidden(): pass\nasync def refund(order, why): pass\n"
    found = callable_functions(code)
    assert [(function.name, function.names()) for function in found] == [
        ("total", ("order",)),
        ("refund", ("order", "why")),
    ]
    spec = with_functions(processor("price", "old"), ["total", "refund"])
    assert [socket.name for socket in spec.sockets] == ["total", "refund"]
    kept = replace(spec.sockets[0], wait_all=True)
    spec = with_functions(replace(spec, sockets=(kept,)), ["total", "refund"])
    assert spec.sockets[0] == kept


def test_imported_functions_are_offered_if_there_are_no_others() -> None:
    code = "import os\nfrom shop.price import total, refund as back\n"
    assert [function.name for function in callable_functions(code)] == ["total", "back"]
    assert [function.name for function in callable_functions(f"{code}def own(): pass\n")] == ["own"]


def test_functions_that_choose_routes_get_no_sockets() -> None:
    sockets = (SocketSpec(name="in", routes={"big": "is_big"}),)
    router = replace(processor("pick"), type=ProcessorType.ROUTER, sockets=sockets)
    assert with_functions(router, ["is_big"]).sockets == router.sockets
    (socket,) = with_functions(router, ["is_big", "other"]).sockets
    assert socket.routes == {**router.sockets[0].routes, "other": "other"}
    (socket,) = with_functions(replace(router, sockets=()), ["is_big"]).sockets
    assert socket.routes == {"is_big": "is_big"}


def test_plugs_of_a_lost_socket_are_removed_with_it() -> None:
    plugs = (PlugSpec(source="parse.rows", target="store.save"),)
    network = replace(shop(), plugs=plugs)
    assert with_processor(network, processor("parse", "rows")).plugs == plugs
    assert with_processor(network, processor("parse", "tick")).plugs == ()


def test_a_new_name_is_used_by_plugs() -> None:
    network = replace(shop(), plugs=(PlugSpec(source="parse.rows", target="store.save"),))
    renamed = with_new_name(with_new_name(network, "parse", "read"), "store.save", "keep")
    assert [(plug.source, plug.target) for plug in renamed.plugs] == [("read.rows", "store.keep")]
    assert {item.name for item in renamed.processors} == {"read", "store"}
