"""A retry of a failure that only reports others runs the failed steps once, and closes the reports."""

from pathlib import Path

import pytest

from agentd.execution.identity import Identity
from agentd.worker.call.canvas_steps import finish_call
from agentd.worker.call.routing import CallEnd
from agentd.worker.intake.triage import Triage
from flowctl.errors import Refused
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.joining import answered_argument
from flowctl.model.calls.messages import INCOMPLETE, Failure, Outgoing, Payload
from flowctl.model.calls.values import Value
from flowctl.model.cluster.placement import Create
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls, removed_failures, retrying
from flowctl.services.repairs.failed_calls import Choice
from tests.support import stores

RECIPE = """\
network: shop
processors:
  p:
    source: {code: 'def f(x, y=0): return x'}
    sockets: {charge: f, mail: f, log: f, ship: {task: f, join: {by: id}}}
  inner: {type: pipeline, steps: [p.charge, p.mail]}
  outer: {type: pipeline, steps: [inner.start, p.log]}
  chunks: {type: segment, steps: [p.log], size: 2}
"""


class Shop:
    """Commits the calls of the recipe as its workers do; the functions return their inputs."""

    def __init__(self, control: Control) -> None:
        self.control = control
        self.broken = {"p.mail"}
        self.succeeded: list[str] = []
        apply(control, RECIPE)
        stores.beat(control.store, "host", slots=8)
        places = [
            Create(network="shop", processor=name, agent="host", deployment=name, concurrency=1)
            for name in ("p", "inner", "outer", "chunks")
        ]
        control.store.fleet.place(places, term=None)
        self.assign()

    def assign(self) -> None:
        identity = Identity(
            worker="w", deployment="d", network="shop", agent="host", python="", status=""
        )
        triage = Triage(identity, self.control.clock)
        self.routes = triage.routes
        for assignment in self.control.store.fleet.assignments("host"):
            triage.assign(assignment)
            self.routes |= triage.routes

    def send(self, socket: str) -> None:
        message = stores.message("first", body=b"1")
        self._run(Outgoing(queue=f"shop.{socket}", message=message))

    def retry(self, calls: list[Call], edited: Payload | None = None) -> None:
        for repeat in retrying.retry(self.control, calls, edited):
            queue = f"shop.{repeat.old.socket}"
            (message,) = queues.peek(self.control, queue)
            self.control.broker.remove(queue, message.id)
            self._run(Outgoing(queue=queue, message=message))

    def failed(self, socket: str = "") -> list[Call]:
        return failed_calls.failures(self.control, Choice(socket=socket))

    def _run(self, sent: Outgoing) -> None:
        message, traffic, now = sent.message, self.control.store.traffic, self.control.clock.now()
        if sent.queue.endswith(".dead"):
            return
        route = self.routes[sent.queue]
        end = CallEnd(now, now, 0.0, Value(message.body))
        if route.socket.name in self.broken:
            end.failure = Failure(type="OSError", message="down")
        elif route.processor.name == "p":
            self.succeeded.append(route.socket.name)
        finished = finish_call(route, message, end, now, 0.0)
        finished.given = keep(message)
        committed = traffic.recorder.commit([finished])
        assert committed.won, "its ID was used before"
        further = [*finished.outgoing, *committed.next_steps.get(message.id, ())]
        traffic.outbox.mark_sent(further)
        for outgoing in further:
            self._run(outgoing)


def apply(control: Control, text: str) -> None:
    recipes.apply(
        control, recipes.plan(control, recipe_reading.parse_recipe(text, "recipe", Path()))
    )


@pytest.fixture
def shop(control: Control) -> Shop:
    return Shop(control)


@pytest.mark.slow
@pytest.mark.parametrize("socket", ["", "p.mail", "inner.complete", "outer.start"])
def test_each_step_succeeds_once_whichever_failure_is_retried(shop: Shop, socket: str) -> None:
    shop.send("outer.start")
    assert len(shop.failed()) == 5
    shop.retry(shop.failed(socket))
    assert len(shop.failed()) == 5, "the next failure is reported, too"
    shop.broken.clear()
    shop.retry(shop.failed(socket))
    assert shop.succeeded == ["p.charge", "p.mail", "p.log"]
    assert shop.failed() == []
    assert shop.control.store.traffic.calls.get("first").status is CallStatus.FINISHED


def test_a_step_without_its_dead_letter_continues_its_canvas(shop: Shop) -> None:
    shop.send("outer.start")
    shop.control.store.traffic.parked.delete_letters([shop.failed("p.mail")[0].id])
    shop.broken.clear()
    shop.retry(shop.failed())
    assert (shop.succeeded, shop.failed()) == (["p.charge", "p.mail", "p.log"], [])


def test_a_canvas_is_not_started_again_after_its_failed_step_was_deleted(shop: Shop) -> None:
    shop.send("outer.start")
    removed_failures.remove(shop.control, shop.failed("p.mail"))
    assert retrying.retry(shop.control, shop.failed()) == []
    with pytest.raises(Refused, match="no failed step"):
        retrying.retry(shop.control, shop.failed("outer.start"), named=True)


def test_an_edited_input_needs_the_step(shop: Shop) -> None:
    shop.send("outer.start")
    with pytest.raises(Refused, match=r"only reports the failure of p\.mail"):
        retrying.retry(shop.control, shop.failed("outer.start"), Payload(body=b"2"), named=True)


def test_a_canvas_that_could_not_use_its_input_starts_again(shop: Shop) -> None:
    shop.send("chunks.start")
    shop.retry(shop.failed(), Payload(body=b"[1]"))
    assert (shop.succeeded, shop.failed()) == (["p.log"], [])


def test_an_incomplete_gather_is_skipped_or_refused(shop: Shop) -> None:
    failure = Failure(type=INCOMPLETE, message="a value has failed")
    gather = stores.finished_commit(
        "g", socket="p.log", status=CallStatus.FAILED, failure=failure, result=None
    )
    shop.control.store.traffic.recorder.commit([gather])
    assert retrying.retry(shop.control, shop.failed()) == []
    with pytest.raises(Refused, match="a value is missing"):
        retrying.retry(shop.control, shop.failed(), named=True)


def test_an_answer_fills_the_argument_that_no_plug_of_any_network_fills(shop: Shop) -> None:
    desk = "network: desk\nprocessors: {d: {source: {code: 'def f(x): pass'}, sockets: {f: f}}}\n"
    apply(shop.control, desk + "plugs: [{from: d.f, to: shop/p.ship, argument: x}]")
    shop.assign()
    route = shop.routes["shop.p.ship"]
    assert route.plugged == set()
    assert answered_argument(["x", "y"], route.plugged, route.linked) == "y"
    assert answered_argument(["x", "y"], {"y"}, route.linked) == "x"
