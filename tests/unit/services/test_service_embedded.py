"""A network that is used as a processor: what its user can do with it, calls, and pictures."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import NotFound, RecipeError, Refused
from flowctl.features.monitoring.services import flow_graphs, why
from flowctl.features.monitoring.services.flow_graphs import GraphSelection
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.held_calls import superseded_by
from flowctl.model.calls.messages import Failure, Payload
from flowctl.model.ids import CallId, RunId
from flowctl.model.local_run import SocketInputs
from flowctl.model.networks.embedding import EntrySocket, with_totals
from flowctl.model.states import CallStatus, Desired
from flowctl.services import change_log
from flowctl.services.calls import calls
from flowctl.services.cluster import health, processors
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    embedded,
    embedded_recipes,
    network_edits,
    networks,
    recipe_reading,
    recipes,
    restoring,
    sockets,
    undo,
)
from tests.support.stores import finished_commit, outgoing

CODE = "{source: {code: 'def f(n): return n'}, sockets: {%s}}"
BILLING = f"""\
network: billing
processors:
  book: {CODE % "write: f"}
  till: {CODE % "charge: f, refund: f"}
plugs: [till.charge -> book.write]
"""
SHOP = f"""\
network: shop
processors:
  mail: {CODE % "order: f, receipt: f"}
  pay: {{network: billing}}
plugs: [mail.order -> pay.charge, pay.charge -> mail.receipt]
"""


def apply(control: Control, text: str) -> None:
    recipe = recipe_reading.parse_recipe(text, "recipe", Path())
    recipes.apply(control, recipes.plan(control, recipe))


@pytest.fixture
def control(control: Control) -> Control:
    apply(control, BILLING)
    apply(control, SHOP)
    return control.for_user("cli", "")


def requested_statuses(control: Control) -> dict[str, Desired]:
    found = control.store.flows.processors("shop")
    return {item.name: item.requested_status for item in found if item.name != "mail"}


def test_requests_apply_to_all_copies_and_can_be_undone(control: Control) -> None:
    processors.request(control, "shop/pay", Desired.PAUSED)
    assert set(requested_statuses(control).values()) == {Desired.PAUSED}
    undo.undo(control)
    assert set(requested_statuses(control).values()) == {Desired.RUNNING}
    processors.request(control, "shop/pay-till", Desired.STOPPED)
    assert requested_statuses(control)["pay-book"] is Desired.RUNNING
    processors.request(control, "shop/pay", Desired.RUNNING)
    assert set(requested_statuses(control).values()) == {Desired.RUNNING}


def test_requests_apply_to_no_processor_that_mentions_the_name(control: Control) -> None:
    """Environment variables and labels are stored like the name of the processor in a copy."""
    book = CODE % "write: f"
    text = f"""\
network: shop
processors:
  mail: {CODE % "order: f, receipt: f"}
  pay: {{network: billing}}
  price: {book.replace("{source", "{env: {user: pay}, labels: {user: stock}, source", 1)}
  stock: {book.replace("{source", "{labels: {user: price}, source", 1)}
"""
    apply(control, text)
    processors.request(control, "shop/stock", Desired.STOPPED)
    processors.request(control, "shop/pay", Desired.PAUSED)
    assert requested_statuses(control) == {
        "pay": Desired.PAUSED,
        "pay-book": Desired.PAUSED,
        "pay-till": Desired.PAUSED,
        "price": Desired.RUNNING,
        "stock": Desired.STOPPED,
    }


def test_copies_are_scaled_one_by_one(control: Control) -> None:
    with pytest.raises(Refused, match="pay is network billing") as caught:
        processors.scale(control, "shop/pay", "3")
    assert caught.value.remedy == "flowctl scale shop/pay-book=N"
    processors.scale(control, "shop/pay-till", "3")
    newest, *_ = change_log.history(control)
    assert (newest.objects, newest.can_be_undone) == (("processor/pay-till",), False)
    (pay,) = with_totals(
        [processors.find(control, "shop/pay")], control.store.flows.processors("shop")
    )
    assert pay.spec.concurrency == 4
    # The recipe has not changed, so applying it changes nothing.
    assert recipes.plan(control, recipe_reading.parse_recipe(SHOP, "", Path())).changes.is_empty


def test_undo_and_restore_bring_back_the_copies(control: Control) -> None:
    def names() -> list[str]:
        return [item.name for item in control.store.flows.processors("shop")]

    every, recipe = names(), recipes.export(control, "shop")
    apply(control, f"network: shop\nprocessors:\n  mail: {CODE % 'order: f, receipt: f'}\n")
    assert names() == ["mail"]
    undo.undo(control)
    assert (names(), recipes.export(control, "shop")) == (every, recipe)
    apply(control, f"network: shop\nprocessors:\n  mail: {CODE % 'order: f'}\n")
    assert restoring.restore(control, "shop@2").changes.summary()["add"]
    assert (names(), recipes.export(control, "shop")) == (every, recipe)


def test_embedded_network_does_not_delay_others(control: Control) -> None:
    assert health.check_desired(processors.find(control, "shop/pay")).done
    _, reasons = why.why(control, "shop/pay")
    assert {reason.text.partition(":")[0] for reason in reasons} == {"pay-book", "pay-till"}


def test_sockets_of_an_embedded_network_can_be_called(control: Control) -> None:
    found = sockets.find(control, "shop/pay.charge")
    assert isinstance(found, EntrySocket)
    assert (found.name, found.exits) == ("pay-till.charge", ("pay-book.write",))
    alone = sockets.find(control, "shop/pay.refund")
    assert (alone.name, isinstance(alone, EntrySocket)) == ("pay-till.refund", False)
    with pytest.raises(NotFound) as caught:
        sockets.find(control, "shop/pay.nothing")
    assert (
        caught.value.remedy == "open sockets of network billing: pay.charge, pay.refund, pay.write"
    )


def test_a_call_returns_the_first_result_that_leaves(control: Control) -> None:
    found = sockets.find(control, "shop/pay.charge")
    assert isinstance(found, EntrySocket)
    traffic = control.store.traffic

    def end(id_: str, socket: str, result: bytes, output: str) -> None:
        sent = outgoing(output, run_id="one")
        done = finished_commit(id_, sent, socket=socket, run_id=RunId("one"), result=result)
        traffic.recorder.commit([done])

    def outcome() -> Answer | None:
        return embedded.outcome(control, found, [CallId("one")])

    assert outcome() is None
    end("one", "pay-till.charge", b"1", "two")
    assert outcome() is None
    end("two", "pay-book.write", b"2", "three")
    answer = outcome()
    assert answer
    assert (answer.id, answer.status, answer.result.body) == ("two", CallStatus.FINISHED, b"2")


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_superseded_call_gets_the_outcome_that_follows_from_its_successor(
    control: Control, has_failed: bool
) -> None:
    entry = sockets.find(control, "shop/pay.charge")
    assert isinstance(entry, EntrySocket)

    def end(id_: str, socket: str, run: str, *outputs: str, **fields: Any) -> None:
        sent = [outgoing(output, run_id=run, parent=id_) for output in outputs]
        done = finished_commit(id_, *sent, socket=socket, run_id=RunId(run), **fields)
        control.store.traffic.recorder.commit([done])

    def outcome() -> Answer | None:
        return embedded.outcome(control, entry, [CallId("old")])

    superseded = {"status": CallStatus.SUPERSEDED, "failure": superseded_by("new"), "result": None}
    end("old", "pay-till.charge", "old", **superseded)
    assert outcome() is None
    # The run of the successor has another value, too.
    end("many", "mail.order", "many", "other", "new")
    end("other", "pay-book.write", "many", parent="many", result=b"7")
    end("new", "pay-till.charge", "many", "last", parent="many")
    assert outcome() is None
    failed = {"status": CallStatus.FAILED, "failure": Failure(type="E", message=""), "result": None}
    end("last", "pay-book.write", "many", parent="new", **(failed if has_failed else {}))
    answer = outcome()
    assert answer
    assert (answer.id, answer.failure is not None) == ("last", has_failed)


@pytest.mark.parametrize(
    ("receivers", "expected"),
    [
        ({"of other": "other", "of new": "new"}, "of new"),
        ({"of other": "other"}, "of other"),
        ({"first": "other", "second": "other"}, "AmbiguousResult"),
    ],
)
def test_a_joined_value_never_gets_the_result_of_another_join(
    control: Control, receivers: dict[str, str], expected: str
) -> None:
    """`receivers` are the calls of the join, with the call that has sent the last value of each."""
    entry = sockets.find(control, "shop/pay.charge")
    assert isinstance(entry, EntrySocket)
    parents = {"many": "", "other": "many", "new": "many", "value": "new", **receivers}
    joined = {"status": CallStatus.JOINED, "result": None}
    superseded = {"status": CallStatus.SUPERSEDED, "failure": superseded_by("new"), "result": None}
    commits = [finished_commit("old", socket="pay-till.charge", run_id=RunId("old"), **superseded)]
    for call_id, parent in parents.items():
        socket = "pay-book.write" if call_id in ("value", *receivers) else "pay-till.charge"
        fields: dict[str, Any] = joined if call_id == "value" else {}
        commits.append(
            finished_commit(call_id, socket=socket, run_id=RunId("many"), parent=parent, **fields)
        )
    for done in commits:
        started_at = None if done.call.id == "value" else done.call.started_at
        outputs = list(parents.values()).count(done.call.id)
        done.call = structs.replace(done.call, outputs=outputs, started_at=started_at)
    control.store.traffic.recorder.commit(commits)
    answer = embedded.outcome(control, entry, [CallId("old")])
    assert answer
    assert (answer.failure.type if answer.failure else answer.id) == expected


def test_graphs_show_one_card(control: Control) -> None:
    shape = flow_graphs.graph(networks.topology(control, "shop"), GraphSelection())
    assert {(vertex.name, vertex.rows) for vertex in shape.vertices} == {
        ("mail", ()), ("pay", ("billing/",)),
    }  # fmt: skip
    assert [(edge.source, edge.target, edge.title) for edge in shape.edges] == [
        ("mail", "pay", "order>charge"), ("pay", "mail", "charge>receipt"),
    ]  # fmt: skip
    numbers = flow_graphs.measure(control, networks.topology(control, "shop")).overlay
    assert numbers.processors["pay"].desired == 2


def test_problems_name_the_line(control: Control) -> None:
    text = SHOP.replace("mail.order -> pay.charge", "mail.order -> pay.chrge")
    wrong = recipe_reading.parse_recipe(text, "shop.yaml", Path())
    with pytest.raises(RecipeError) as caught:
        embedded_recipes.check(control, [wrong])
    (problem,) = caught.value.problems
    assert problem.line == 5
    assert 'no open socket "chrge"' in problem.message
    # A recipe that is applied together with it counts.
    wider = recipe_reading.parse_recipe(
        BILLING.replace("refund: f", "chrge: f"), "billing.yaml", Path()
    )
    embedded_recipes.check(control, [wider, wrong])


def test_a_folder_is_applied_in_the_order_that_networks_need(control: Control) -> None:
    bank = f"network: bank\nprocessors: {{vault: {CODE % 'take: f'}}}\n"
    store = "network: attic\nprocessors: {bank: {network: bank}}\n"
    found = [recipe_reading.parse_recipe(text, "", Path()) for text in (store, bank)]
    plans = applying.by_dependency(applying.plan(control, found))
    assert [plan.changes.network for plan in plans] == ["bank", "attic"]


def test_messages_in_a_copy_count_when_it_is_deleted(control: Control) -> None:
    target = sockets.find(control, "shop/pay.charge")
    calls.send(control, target, [Payload(body=b"1")] * 3)
    planned = network_edits.edit(control, "shop", network_edits.without_processor("pay"))
    assert planned.waiting == {"shop.pay-till.charge": 3}
    with pytest.raises(Refused, match=r"3 messages wait in shop\.pay-till\.charge"):
        network_edits.carry_out(control, planned)


def test_a_private_run_contains_the_network(control: Control, tmp_path: Path) -> None:
    given = [SocketInputs(socket="pay.charge", payloads=(Payload(body=b"1"),))]

    def names(source: str) -> list[str]:
        recipe = recipe_reading.parse_recipe(SHOP, source, tmp_path)
        found, feeds = embedded_recipes.whole(recipe, given, lambda: nullcontext(control))
        assert [feed.socket for feed in feeds] == ["pay-till.charge"]
        assert not any(item.network or item.original for item in found.spec.processors)
        return [item.name for item in found.spec.processors]

    assert names("") == ["mail", "pay-book", "pay-till"]
    more = BILLING.replace("plugs:", f"  audit: {CODE % 'look: f'}\nplugs:")
    (tmp_path / "billing.yaml").write_text(more)
    assert names(str(tmp_path / "shop.yaml")) == ["mail", "pay-audit", "pay-book", "pay-till"]
