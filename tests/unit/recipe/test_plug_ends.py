"""The plugs that the editor offers from and to a network that is used as a processor are those that recipes accept."""

from itertools import product

import pytest
from msgspec import structs

from flowctl.features.editor.rules.connections import add_plug, possible_plugs
from flowctl.features.editor.rules.plug_ends import PlugEnds
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.recipe.editing.draft import begin, rebase, record_edit, undo_edit
from flowctl.recipe.editing.draft_edits import with_processor
from flowctl.recipe.load.embedding import expand_networks
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.diagnostics import Notes

CODE = "{source: {code: 'def f(n): return n'}, sockets: {%s}}"
BILLING = parse(f"""\
network: billing
processors:
  till: {CODE % "charge: f, refund: f"}
  book: {CODE % "write: f"}
  gate: {{type: gate, sockets: {{in: {{}}}}}}
plugs:
- till.charge -> book.write
- book.write -> gate.in
""")
SHOP = parse(f"""\
network: shop
processors:
  mail: {CODE % "send: f"}
  pay: {{network: billing}}
plugs: []
""")
OPEN = ["pay.charge", "pay.refund", "pay.in"]


def offered_plugs(spec: NetworkSpec, source: str, used: NetworkSpec = BILLING) -> list[PlugSpec]:
    return possible_plugs(spec, source, ends=PlugEnds(spec, {used.name: used}.get))


def is_valid(plug: PlugSpec) -> bool:
    notes = Notes()
    expand_networks(structs.replace(SHOP, plugs=(plug,)), {"billing": BILLING}.get, notes)
    return not notes.problems


@pytest.mark.parametrize("source", ["mail.send", *OPEN])
def test_exactly_the_valid_plugs_are_offered(source: str) -> None:
    found = offered_plugs(SHOP, source)
    assert all(map(is_valid, found))
    known = {(plug.target, plug.kind) for plug in found}
    assert known
    for target, kind in product(
        ["mail.send", "pay.write", *OPEN], (PlugKind.RESULT, PlugKind.ERROR)
    ):
        if target != source:
            plug = PlugSpec(source=source, target=target, kind=kind, allow_cycle=True)
            assert is_valid(plug) is ((target, kind) in known), plug


def test_values_enter_by_entries_and_leave_by_all_open_sockets() -> None:
    assert {plug.target for plug in offered_plugs(SHOP, "mail.send")} == {
        "pay.charge",
        "pay.refund",
    }
    assert PlugEnds(SHOP, {"billing": BILLING}.get).of("pay") == OPEN
    (result, error, reject) = [
        plug for plug in offered_plugs(SHOP, "pay.in") if plug.target == "mail.send"
    ]
    assert (result.kind, error.kind, reject.kind) == (
        PlugKind.RESULT,
        PlugKind.ERROR,
        PlugKind.REJECT,
    )


def test_a_cycle_through_the_other_network_is_found() -> None:
    spec = structs.replace(SHOP, plugs=(PlugSpec(source="pay.in", target="mail.send"),))
    cycles = {plug.target: plug.allow_cycle for plug in offered_plugs(spec, "mail.send")}
    assert cycles == {"pay.charge": True, "pay.refund": False}


def test_sockets_with_the_same_name_get_names_in_the_recipe() -> None:
    twice = parse(f"""\
network: billing
processors: {{book: {CODE % "do: f"}, till: {CODE % "do: f"}}}
plugs: [till.do -> book.do]
""")
    ends = PlugEnds(SHOP, {"billing": twice}.get)
    assert ends.of("pay") == ["pay.till-do", "pay.book-do"]
    plug = next(iter(offered_plugs(SHOP, "mail.send", twice)))
    assert plug.target == "pay.till-do"
    found = add_plug(ends.with_names(SHOP, plug), plug)
    (pay,) = (item for item in found.processors if item.network)
    assert pay.open_sockets == {"till-do": "till.do"}
    notes = Notes()
    whole = expand_networks(found, {"billing": twice}.get, notes)
    assert not notes.problems
    assert "pay-till.do" in {wire.target for wire in whole.plugs if wire.source == "mail.send"}


def test_an_unknown_network_offers_nothing() -> None:
    ends = PlugEnds(SHOP)
    assert ends.of("pay") == []
    assert possible_plugs(SHOP, "mail.send", ends=ends) == []


def test_drafts_keep_these_plugs() -> None:
    plugs = (PlugSpec(source="mail.send", target="pay.charge"),)
    draft = record_edit(begin(SHOP), structs.replace(SHOP, plugs=plugs), "connect")
    present = structs.replace(SHOP, description="changed by another user")
    assert rebase(draft, present, 2).spec == structs.replace(present, plugs=plugs)
    (pay,) = (item for item in SHOP.processors if item.network)
    described = with_processor(draft.spec, structs.replace(pay, description="Pays."))
    assert described.plugs == plugs
    both = record_edit(draft, structs.replace(described, plugs=()), "disconnect")
    assert undo_edit(both).spec.plugs == plugs


def test_a_chosen_socket_that_no_longer_exists_is_not_offered() -> None:
    processors = tuple(
        structs.replace(item, open_sockets={"back": "till.gone", "again": "book.write"})
        if item.network
        else item
        for item in SHOP.processors
    )
    spec = structs.replace(SHOP, processors=processors)
    assert {plug.target for plug in offered_plugs(spec, "mail.send")} == {
        "pay.charge",
        "pay.refund",
    }
