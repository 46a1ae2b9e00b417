"""Networks that are used as processors: the sockets that values enter by, and what the graph shows for copies."""

from flowctl.features.editor.rules.plug_ends import PlugEnds
from flowctl.features.monitoring.rules.folded_graphs import shown_names
from flowctl.recipe.load.embedding import expand_networks
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.diagnostics import Notes

CODE = "{source: {code: 'def f(n): return n'}, sockets: {%s}}"
BILLING = parse(f"""\
network: billing
processors:
  till: {CODE % "charge: f, refund: f"}
  desk: {CODE % "refund: f"}
  book: {CODE % "write: f"}
  post: {CODE % "letter: f"}
plugs:
- till.charge -> book.write
- till.charge -> post.letter
""")
SHOP = parse(f"""\
network: shop
processors:
  order: {CODE % "total: f"}
  mail: {CODE % "receipt: f"}
  pay: {{network: billing}}
plugs: []
""")
PLUGS = parse(
    f"""\
network: shop
processors:
  order: {CODE % "total: f"}
  mail: {CODE % "receipt: f"}
  pay: {{network: billing}}
plugs:
- order.total -> pay.charge
- pay.charge -> mail.receipt
""",
    networks={"billing": BILLING}.get,
)


def test_entries_have_the_names_of_plugs_and_lead_to_copies() -> None:
    ends = PlugEnds(SHOP, {"billing": BILLING}.get)
    assert ends.entries("pay") == {
        "pay.charge": "pay-till.charge",
        "pay.till-refund": "pay-till.refund",
        "pay.desk-refund": "pay-desk.refund",
    }
    assert ends.entries("order") == {}
    assert PlugEnds(SHOP).entries("pay") == {}


def test_the_graph_shows_a_processor_a_socket_or_a_plug_for_each_copy() -> None:
    notes = Notes()
    whole = expand_networks(PLUGS, {"billing": BILLING}.get, notes)
    assert not notes.problems
    found = shown_names(PLUGS, whole)
    assert {name: card for name, card in found.items() if card == "pay"} == {
        f"pay-{name}": "pay" for name in ("till", "desk", "book", "post")
    }
    assert found["pay-till.charge"] == "pay.charge"
    results = [name for name, plug in found.items() if plug == "pay.charge-mail.receipt"]
    assert len(results) == 2  # those of `book` and `post`
    assert "pay-till.charge-book.write" not in found
