"""The laws for every flow notice a planted fault, also if the interpreter does not compare the flow."""

from dataclasses import replace

import pytest
from msgspec import structs

from agentd.worker.call import joins, routing
from flowctl.errors import FlowError
from flowctl.services.calls import calls
from tests.simulation import report
from tests.simulation.graph import Flow, Node, Plug, Send
from tests.simulation.guarantee_laws import LOST_SEND, MIXED_RUNS
from tests.simulation.interpreter import Interpreter
from tests.simulation.unspecified import Cause, Unspecified

pytestmark = pytest.mark.slow
SENDING = Flow(
    0,
    nodes={name: Node(name, processor="typed") for name in ("s0", "s1")},
    plugs=[Plug("s0", "s1", on="send")],
    sends=[Send("s0", 0, form="twice"), Send("s0", 1)],
)
JOINING = Flow(
    0,
    nodes={
        "s0": Node("s0"),
        "s1": Node("s1", failures=("broken", "")),
        "s2": Node("s2", failures=("", "broken")),
        "s3": Node("s3", parameters=("a", "b")),
    },
    plugs=[
        Plug("s0", "s1"),
        Plug("s0", "s2"),
        Plug("s1", "s3", argument="a"),
        Plug("s2", "s3", argument="b"),
    ],
    sends=[Send("s0", 0), Send("s0", 1)],
)


@pytest.fixture(autouse=True)
def without_comparison(monkeypatch):
    def unspecified(_interpreter, _sends):
        raise Unspecified("the whole flow", Cause.ARRIVAL)

    monkeypatch.setattr(Interpreter, "run", unspecified)


def broken_laws(flow):
    outcome = report.simulate(flow)
    assert outcome.unspecified
    return {violation.law for violation in outcome.violations}


@pytest.mark.parametrize("flow", [SENDING, JOINING], ids=["sends", "join"])
def test_the_engine_keeps_both_laws(flow):
    assert broken_laws(flow) == set()


def test_a_send_that_is_not_published_is_noticed(monkeypatch):
    send = calls.send

    def only_with_key(control, socket, bodies, options):
        return send(control, socket, bodies, options) if options.key else ["0" * 32]

    monkeypatch.setattr(calls, "send", only_with_key)
    assert LOST_SEND in broken_laws(SENDING)


def test_a_dropped_send_of_a_task_is_noticed(monkeypatch):
    monkeypatch.setattr(routing, "add_sends", lambda *_: None)
    assert broken_laws(SENDING) == {LOST_SEND}


def test_a_key_that_swallows_another_input_is_noticed(monkeypatch):
    send = calls.send
    sent = []

    def without_refusal(control, socket, bodies, options):
        try:
            sent.append(send(control, socket, bodies, options))
        except FlowError:
            return sent[0]
        return sent[-1]

    monkeypatch.setattr(calls, "send", without_refusal)
    assert broken_laws(SENDING) == {LOST_SEND}


def test_a_join_that_pairs_by_arrival_is_noticed_unless_its_rule_asks_for_that(monkeypatch):
    slot = joins._slot
    monkeypatch.setattr(joins, "_own_ticket", lambda *_: None)
    monkeypatch.setattr(joins, "_slot", lambda *given: structs.replace(slot(*given), key=""))
    assert MIXED_RUNS in broken_laws(JOINING)

    zipping = replace(JOINING.nodes["s3"], keys={"join": "zip"})
    assert broken_laws(replace(JOINING, nodes=JOINING.nodes | {"s3": zipping})) == set()
