"""Networks that are used as processors: keys of recipes, open sockets, copies and their plugs."""

import pytest
from msgspec import structs

from flowctl.errors import NotFound, RecipeError
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec, PlugKind
from flowctl.model.networks.naming import named_target, plug_name
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.embedding import entry, expand_networks, with_copies
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.diagnostics import Notes

CODE = "{source: {code: 'def f(n, m=0): return n'}, sockets: {%s}}"
BILLING = f"""\
network: billing
processors:
  till: {CODE % "charge: f, refund: f, count: {task: f, every: 1h}"}
  book: {CODE % "write: f"}
  desk: {CODE % "sorry: f"}
plugs:
- till.charge -> book.write
- till.charge !> desk.sorry
"""
SHOP = f"""\
network: shop
processors:
  order: {CODE % "total: f"}
  mail: {CODE % "receipt: f, complaint: f"}
  pay: {{network: billing}}
plugs:
"""
PLUGS = """\
- order.total -> pay.charge
- pay.charge -> mail.receipt
- pay.refund !> mail.complaint
"""


def expand_recipe(text: str, *others: str) -> NetworkSpec:
    """Return the network of a recipe with its copies of others."""
    known = {spec.name: spec for spec in map(parse, others or (BILLING,))}
    notes = Notes()
    found = expand_networks(parse(text), with_copies(known.get), notes)
    assert not notes.problems
    return found


def wires(spec: NetworkSpec) -> set[str]:
    arrows = {PlugKind.RESULT: "->", PlugKind.ERROR: "!>"}
    return {f"{plug.source} {arrows[plug.kind]} {plug.target}" for plug in spec.plugs}


def problems(plugs: str, *others: str, shop: str = SHOP) -> list[str]:
    known = {spec.name: spec for spec in map(parse, others or (BILLING,))}
    with pytest.raises(RecipeError) as caught:
        parse(shop + plugs, networks=with_copies(known.get))
    return [f"{item.line}: {item.message} ({item.remedy})" for item in caught.value.problems]


def test_recipe_round_trips() -> None:
    text = "  pay: {network: billing, open_sockets: {back: till.refund}, description: Pays.}\n"
    spec = parse(SHOP.replace("  pay: {network: billing}\n", text) + PLUGS)
    assert parse(dump(spec)) == spec
    (pay,) = (item for item in spec.processors if item.name == "pay")
    assert (pay.network, pay.open_sockets, pay.concurrency) == (
        "billing",
        {"back": "till.refund"},
        0,
    )


def test_plugs_lead_through_the_copies() -> None:
    assert wires(expand_recipe(SHOP + PLUGS)) == {
        "order.total -> pay-till.charge",
        "pay-till.charge -> pay-book.write",
        "pay-till.charge !> pay-desk.sorry",
        # What follows an entry leaves the network at all its ends.
        "pay-book.write -> mail.receipt",
        "pay-desk.sorry -> mail.receipt",
        "pay-till.refund !> mail.complaint",
    }


def test_the_recipe_is_found_again() -> None:
    spec = parse(SHOP + PLUGS)
    assert declared_spec(expand_recipe(SHOP + PLUGS)) == spec
    assert declared_spec(spec) == spec


def test_copies_follow_no_schedule_and_belong_to_their_processor() -> None:
    copies = [item for item in expand_recipe(SHOP + PLUGS).processors if item.original]
    assert [item.name for item in copies] == ["pay-book", "pay-desk", "pay-till"]
    assert {item.group for item in copies} == {"pay"}
    assert not [socket for item in copies for socket in item.sockets if socket.schedule]
    assert {(item.original.network, item.original.user) for item in copies if item.original} == {
        ("billing", "pay")
    }


def test_functions_call_their_plugs_as_in_their_own_network() -> None:
    """`plugs["book"]` of `charge` and `plugs["pay"]` of `total` name targets."""
    targets = {
        plug.source: named_target(plug) for plug in expand_recipe(SHOP + PLUGS).plugs if plug.name
    }
    assert targets["order.total"] == "pay.charge"
    named = BILLING.replace(
        "- till.charge -> book.write", "- {from: till.charge, to: book.write, name: fee}"
    )
    plugs = {plug.target: plug for plug in expand_recipe(SHOP + PLUGS, named).plugs}
    assert named_target(plugs["pay-book.write"]) == "fee"
    assert plug_name(plugs["pay-book.write"]) == "pay-till.charge-fee"


def test_a_copy_keeps_its_concurrency_until_that_of_the_original_changes() -> None:
    first = expand_recipe(SHOP + PLUGS)
    scaled = [
        structs.replace(item, concurrency=5) if item.name == "pay-till" else item
        for item in first.processors
    ]
    present = structs.replace(first, processors=tuple(scaled))

    def concurrencies(billing: str) -> dict[str, int]:
        found = expand_networks(
            parse(SHOP + PLUGS), {"billing": parse(billing)}.get, Notes(), present=present
        )
        return {item.name: item.concurrency for item in found.processors if item.original}

    assert concurrencies(BILLING) == {"pay-book": 1, "pay-desk": 1, "pay-till": 5}
    more = BILLING.replace("  till: {", "  till: {concurrency: 3, ")
    assert concurrencies(more) == {"pay-book": 1, "pay-desk": 1, "pay-till": 3}


def test_networks_can_be_nested() -> None:
    bank = f"network: bank\nprocessors:\n  vault: {CODE % 'take: f'}\n"
    billing = f"{BILLING}- book.write -> bank.take\n".replace(
        "plugs:\n", "  bank: {network: bank}\nplugs:\n"
    )
    found = expand_recipe(SHOP + PLUGS, billing, bank)
    assert wires(found) >= {
        "pay-book.write -> pay-bank-vault.take",
        "pay-bank-vault.take -> mail.receipt",
    }
    assert declared_spec(found) == parse(SHOP + PLUGS)


def test_problems_name_the_line() -> None:
    assert problems("- order.total -> pay.chrge\n") == [
        '7: network billing has no open socket "chrge" (did you mean "charge"?)'
    ]
    (inner,) = problems("- order.total -> pay.write\n")
    assert "book.write of network billing receives values only from its own network" in inner
    assert "its entries are till.charge, till.count, till.refund" in inner
    (missing,) = problems(PLUGS, "network: other\n")
    assert missing.startswith('5: there is no network "billing" (apply network billing first)')


def test_sockets_with_the_same_name_are_chosen() -> None:
    twice = BILLING.replace("desk: {", "old: {").replace("sorry: f", "charge: f, sorry: f")
    twice = twice.replace("desk.sorry", "old.sorry")
    (problem,) = problems("- order.total -> pay.charge\n", twice)
    assert 'several open sockets "charge": old.charge, till.charge' in problem
    chosen = "{network: billing, open_sockets: {charge: till.charge}}"
    text = SHOP.replace("{network: billing}", chosen) + "- order.total -> pay.charge\n"
    assert "order.total -> pay-till.charge" in wires(expand_recipe(text, twice))


def test_a_network_cannot_contain_itself() -> None:
    billing = "network: billing\nprocessors:\n  again: {network: shop}\n"
    (problem,) = problems("", billing, SHOP)
    assert "network shop would contain itself: shop -> billing -> shop" in problem


def test_settings_belong_to_the_network() -> None:
    shop = SHOP.replace("{network: billing}", "{network: billing, concurrency: 2}")
    (problem,) = problems("", shop=shop)
    assert problem.startswith('5: "concurrency" cannot be combined with "network"')


def test_a_copy_needs_a_free_name() -> None:
    shop = SHOP.replace("  order: ", f"  pay-till: {CODE % 'x: f'}\n  order: ")
    (problem,) = problems("", shop=shop)
    assert "the copy of billing/till needs the name pay-till, which is in use" in problem


def test_calls_enter_and_leave_by_open_sockets() -> None:
    found = expand_recipe(SHOP + PLUGS)
    assert entry(found, "pay.charge") == ("pay-till.charge", ("pay-book.write", "pay-desk.sorry"))
    assert entry(found, "pay.refund") == ("pay-till.refund", ("pay-till.refund",))
    assert entry(found, "mail.receipt") is None
    with pytest.raises(NotFound, match=r"pay\.write"):
        entry(found, "pay.write")
