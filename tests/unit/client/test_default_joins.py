"""Without a rule, a gather waits for failed items, and a join pairs only what belongs together."""

import pytest
from msgspec import structs

from flowctl import LocalFlow
from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Payload
from flowctl.services.calls import calls
from flowctl.services.repairs import failed_calls, retrying
from tests.unit.client.local_recipes import failure_types, waiting, write

CODE = """
import os
from flowctl import Route
def same(x): return x
def each(xs): yield from xs
def pair(a, b): return [a, b]
def locate(who):
    assert who != "ann" or os.environ.get("REPAIRED")
    return who
def read(names, routes):
    for who in names:
        yield Route(who, plugs=["p.pack"])
        yield Route(who, plugs=["p.locate"])
def read_then_fail(names):
    for who in names: yield Route(who, plugs=["p.pack"])
    assert os.environ.get("REPAIRED")
    for who in names: yield Route(who, plugs=["p.locate"])
def known_only(who): return Route(who, plugs=["p.label"] if who != "cem" else [])
def choose(who): return Route(who, plugs=["p.pack" if who == "bob" else "p.locate"])
"""
LABEL = ["read pack", "read locate", "pack label argument=a", "locate label argument=b"]
LABELS = [["ann", "ann"], ["bob", "bob"]]


@pytest.fixture
def flow(monkeypatch):
    monkeypatch.delenv("REPAIRED", raising=False)
    with LocalFlow() as flow:
        yield flow
        flow.failures()


@pytest.fixture
def load(flow, tmp_path):
    def loaded(read, plugs=LABEL, locate="locate"):
        sockets = {"read": read, "pack": "same", "locate": locate, "each": "each"}
        flow.load(write(tmp_path, CODE, sockets | {"label": "pair"}, plugs))

    return loaded


@pytest.fixture
def repair(flow, monkeypatch):
    def repaired():
        monkeypatch.setenv("REPAIRED", "1")
        control = flow._control
        retrying.retry(control, failed_calls.failures(control, failed_calls.Choice()))
        flow.resume()

    return repaired


def test_a_retry_completes_the_list_of_a_gather(flow, load, repair):
    load("each", ["read locate", "locate pack gather=p.read"])
    flow.send("p.read", ["bob", "ann", "cem"])
    assert flow.results("p.pack") == []
    repair()
    assert flow.results("p.pack") == [["bob", "ann", "cem"]]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("sends", [[["ann"], ["bob"]], [["ann", "bob"]]], ids=["runs", "call"])
@pytest.mark.slow
def test_a_failed_branch_of_a_choice_shifts_no_pair(flow, load, repair, stream, sends):
    load({"task": "read", "stream": stream})
    for names in sends:
        flow.send("p.read", names)
    repair()
    assert (sorted(flow.results("p.label")), waiting(flow)) == (LABELS, [])


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.slow
def test_a_value_that_is_stopped_on_its_branch_shifts_no_pair(flow, load, stream):
    load({"task": "read", "stream": stream}, locate="known_only")
    flow.send("p.read", ["cem", "bob"])
    assert (flow.results("p.label"), waiting(flow)) == ([["bob", "bob"]], [])


def test_a_retried_stream_continues_its_pairs(flow, load, repair):
    load({"task": "read_then_fail", "stream": True})
    flow.send("p.read", ["ann", "bob"])
    repair()
    assert (sorted(flow.results("p.label")), waiting(flow)) == (LABELS, [])


@pytest.mark.slow
def test_calls_that_choose_different_branches_are_not_paired(flow, load):
    load("choose", ["each read", *LABEL])
    flow.send("p.each", ["bob", "cem"])
    assert (flow.results("p.label"), failure_types(flow), waiting(flow)) == ([], [], [])


def test_sends_into_the_branches_are_not_paired(flow, load):
    load("same")
    flow.send("p.pack", "bob")
    flow.send("p.locate", "cem")
    assert (flow.results("p.label"), waiting(flow)) == ([], ["slot"])


@pytest.mark.parametrize("plugs", [LABEL, []], ids=["join", "no plugs"])
def test_a_send_of_one_argument_needs_a_rule(flow, load, plugs):
    load("same", plugs)
    with pytest.raises(InvalidInput, match=r"this call of p\.label lacks b"):
        flow.send("p.label", "bob", argument="a")
    assert waiting(flow) == []


def test_a_worker_refuses_one_argument_that_the_sender_could_not_check(flow, load):
    load("same", [])
    control = flow._control
    known = flow._socket("p.label")
    unknown = structs.replace(known, task=None, processor="unreadable")
    for name, who in (("a", b'"bob"'), ("b", b'"cem"')):
        messages = calls.messages(control, unknown, [Payload(who, argument=name)])
        calls.send_messages(control, known, messages)

    flow.advance("1s")
    assert (flow.results("p.label"), failure_types(flow), waiting(flow)) == ([], ["malformed"], [])
