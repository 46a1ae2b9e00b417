"""Retention and changed rules leave open work intact."""

from contextlib import nullcontext
from datetime import timedelta
from functools import partial

import pytest
from msgspec import structs

from agentd.local import local_control
from flowctl import LocalFlow
from flowctl.errors import KeyConflict, Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Pipeline, Step
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.cluster.retention import Age
from flowctl.model.networks.waits import Delay
from flowctl.services import deletions
from flowctl.services.calls import canvases
from flowctl.services.calls.calls import CancelledKey
from flowctl.services.networks import undo
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.services.repairs import failed_calls, removed_failures, replays
from tests.simulation.histories import AdministeredBroker
from tests.support import stores
from tests.unit.client.local_recipes import failure_types, waiting, write

CODE = """
def same(x): return x
def pair(a, b): return [a, b]
def each(count): yield from range(count)
"""
PIPELINE = """
network: n
processors:
  p: {source: {code: "def charge(x): return x"}, sockets: {charge: charge}}
  ok: {type: approval, sockets: {ask: {}}}
  order: {type: pipeline, steps: [p.charge, ok.ask]}
"""
WEEKS = timedelta(weeks=2)


@pytest.fixture
def flow(monkeypatch):
    monkeypatch.setattr(local_control, "MemoryBroker", AdministeredBroker)
    with LocalFlow() as opened:
        yield opened


def collect(flow):
    """Delete expired records as the scheduler does, and return the sockets of the other calls."""
    control = flow._control
    retention.collect(control, [age for age in retention.ages(control) if age.kind == "calls"])
    return sorted(call.socket for call in control.store.traffic.calls.page(CallFilter())[0])


def test_retention_keeps_the_values_of_a_latest_join(flow, tmp_path):
    sockets = {"take": "same", "prices": "same", "bill": {"task": "pair", "join": "latest"}}
    flow.load(write(tmp_path, CODE, sockets, ["take bill argument=a", "prices bill argument=b"]))
    flow.send("p.prices", "list")
    flow.send("p.take", 1)
    flow.send("p.take", 2)
    flow.advance(WEEKS)
    assert collect(flow) == ["p.bill", "p.bill"]
    flow.send("p.take", 3)
    assert flow.results("p.bill") == [[2, "list"], [3, "list"]]


def test_retention_keeps_the_first_call_of_a_run_until_it_ends(flow, tmp_path):
    sockets = dict.fromkeys(("first", "second", "last"), "same")
    flow.load(write(tmp_path, CODE, sockets, ["first second", "second last delay=20d"]))
    flow.send("p.first", 1)
    flow.advance(WEEKS)
    assert collect(flow) == ["p.first", "p.last"]
    flow.advance(WEEKS)
    assert collect(flow) == []


def test_a_changed_delay_does_not_concern_messages_that_wait(flow, tmp_path):
    flow.load(write(tmp_path, CODE, {"take": "same", "mail": "same"}, ["take mail delay=1h"]))
    flow.send("p.take", 1)
    store = flow._control.store
    spec = store.flows.spec("n")
    plugs = tuple(structs.replace(plug, delay=Delay(until="at")) for plug in spec.plugs)
    stores.apply(store, structs.replace(spec, plugs=plugs))
    flow._flow.load("n")
    flow.advance(WEEKS)
    assert flow.results("p.mail") == [1]


def test_a_purge_deletes_the_values_that_a_latest_join_would_use_again(flow, tmp_path):
    flow.load(write(tmp_path, CODE, {"bill": {"task": "pair", "join": "latest"}}, []))
    flow.send("p.bill", "list", argument="b")
    flow.send("p.bill", 1, argument="a")
    assert waiting(flow) == ["slot"]
    list(deletions.prepare(flow._control, "processor", "n/p", purge=True).carry_out())
    assert waiting(flow) == []


def test_the_key_of_a_cancelled_canvas_whose_steps_ran_stays_used(flow, tmp_path):
    (tmp_path / "n.yaml").write_text(PIPELINE)
    flow.load(tmp_path / "n.yaml")
    socket = flow._socket("order.start")
    send = partial(flow._send, socket, Payload(body=b"1"), SendOptions(key="order-1"))
    send().cancel(run=True)
    with pytest.raises(CancelledKey):
        send()
    assert flow.results("p.charge") == [1]


def purge_and_undo(flow):
    user = flow._control.for_user("cli", "flowctl")
    list(deletions.prepare(user, "processor", "n/p", purge=True).carry_out())
    undo.undo(user)
    flow._flow.load("n")


def test_the_values_of_a_gather_return_from_the_trash_to_their_list(flow, tmp_path):
    sockets = {"each": "each", "now": "same", "later": "same", "merge": "same", "all": "same"}
    plugs = [
        "each now",
        "each later delay=1h",
        "now merge",
        "later merge",
        "merge all gather=p.each",
    ]
    flow.load(write(tmp_path, CODE, sockets, plugs))
    flow.send("p.each", 2)
    assert waiting(flow) == ["slot", "gathering"]
    purge_and_undo(flow)
    flow.advance(WEEKS)
    assert flow.results("p.all") == [[0, 0, 1, 1]]


def test_a_value_that_waits_for_all_plugs_returns_from_the_trash_to_its_place(flow, tmp_path):
    sockets = {
        "left": "same",
        "right": "same",
        "both": {"task": "pair", "wait": "all", "join": "zip"},
    }
    flow.load(write(tmp_path, CODE, sockets, ["left both", "right both"]))
    flow.send("p.left", 1)
    purge_and_undo(flow)
    flow.send("p.right", 2)
    assert flow.results("p.both") == [[1, 2]]


def test_one_value_of_a_gather_is_never_the_input_of_a_function(flow, tmp_path):
    sockets = {"each": "each", "all": "same", "other": "same"}
    flow.load(write(tmp_path, CODE, sockets, ["each all gather=p.each delay=1h name=list"]))
    flow.send("p.each", 1)
    queues.move(flow._control, "n.list", "n.p.other", ())
    flow.advance(WEEKS)
    assert (failure_types(flow), flow.results("p.other")) == (["incomplete", "malformed"], [])


def test_retention_keeps_the_record_of_a_message_in_the_trash(flow, tmp_path):
    flow.load(
        write(tmp_path, CODE, {"take": "same", "mail": "same"}, ["take mail delay=30d name=later"])
    )
    flow.send("p.take", 1)
    queues.purge(flow._control, "n.later")
    flow.advance(WEEKS)
    assert "p.mail" in collect(flow)


STEPS = """
network: n
processors:
  p: {source: {code: "def step(x): return x + 1"}, sockets: {first: step, last: step}}
  order: {type: pipeline, steps: [p.first, p.last]}
"""


def start_steps(flow, tmp_path):
    """Leave the first step of a pipeline in its queue, and return the `Control` of a user."""
    (tmp_path / "n.yaml").write_text(STEPS)
    flow.load(tmp_path / "n.yaml")
    user = flow._control.for_user("cli", "flowctl")
    flow.pause()
    program = Pipeline(steps=(Step(socket="p.first"), Step(socket="p.last")))
    canvases.send(user, program, [Payload(body=b"1")], SendOptions())
    return user


def test_retention_keeps_a_canvas_whose_step_is_in_the_trash(flow, tmp_path):
    user = start_steps(flow, tmp_path)
    queues.purge(user, "n.p.first")
    retention.collect(user, [Age(kind="calls", seconds=0)])
    undo.undo(user)
    flow.resume()
    assert flow.results("p.last") == [3]


@pytest.mark.parametrize("is_purged", [False, True])
@pytest.mark.slow
def test_a_name_is_not_reused_while_a_canvas_has_it(flow, tmp_path, is_purged):
    user = start_steps(flow, tmp_path)
    if is_purged:
        queues.purge(user, "n.p.first")
    spec = user.store.flows.spec("n")
    user.store.renaming.processor("n", "p", "q")
    both = (
        *user.store.flows.spec("n").processors,
        *(own for own in spec.processors if own.name == "p"),
    )
    with pytest.raises(Refused, match="may still send a step"):
        stores.apply(user.store, structs.replace(spec, processors=both))
    user.store.renaming.processor("n", "q", "p")
    flow.resume()
    flow.failures()


def send_with_key(flow, socket, key, body=b"1", argument="", delay=0.0):
    payload = Payload(body=body, argument=argument)
    return flow._send(flow._socket(socket), payload, SendOptions(key=key, delay=delay))


def test_retention_keeps_a_key_whose_purged_message_can_return(flow, tmp_path):
    flow.load(write(tmp_path, CODE, {"charge": "same", "mail": "same"}, []))
    user = flow._control.for_user("cli", "flowctl")
    send_with_key(flow, "p.charge", "order-1", delay=60.0)
    queues.purge(user, "n.p.charge")
    flow.advance("1s")
    send_with_key(flow, "p.charge", "order-1")
    send_with_key(flow, "p.mail", "order-1")
    flow.advance(WEEKS)
    assert collect(flow) == ["p.charge"]
    undo.undo(user)
    flow.advance("1h")
    assert flow.results("p.charge") == [1]
    assert collect(flow) == []


@pytest.mark.parametrize(("join", "results"), [("zip", [2]), ("latest", [])])
def test_the_keys_of_a_removed_join_are_free_if_it_used_its_values_up(
    flow, tmp_path, join, results
):
    code = "def ratio(a, b): return b // a"
    flow.load(write(tmp_path, code, {"bill": {"task": "ratio", "join": join}}, []))
    send_with_key(flow, "p.bill", "a", b"0", "a")
    send_with_key(flow, "p.bill", "b", b"4", "b")
    removed_failures.remove(
        flow._control, failed_calls.failures(flow._control, failed_calls.Choice())
    )
    with nullcontext() if results else pytest.raises(KeyConflict):
        send_with_key(flow, "p.bill", "a", b"2", "a")
    send_with_key(flow, "p.bill", "b", b"4", "b")
    flow.failures()
    assert flow.results("p.bill") == results


def test_the_replay_of_a_step_would_lack_the_rest_of_its_canvas(flow, tmp_path):
    (tmp_path / "n.yaml").write_text(PIPELINE.replace("ok.ask]", "p.charge]"))
    flow.load(tmp_path / "n.yaml")
    run = flow.send("order.start", 1).id
    direct = flow.send("p.charge", 1).id
    recorded = flow._control.store.traffic.calls.run(run)
    steps = [call.id for call in recorded if call.socket == "p.charge"]
    calls = flow._control.store.traffic.calls
    left_out = [replays.left_out(flow._control, calls.get(id_)) for id_ in (*steps, run, direct)]
    assert left_out == ["the rest of its composition"] * 2 + ["", ""]
