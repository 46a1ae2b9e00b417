import pytest

from flowctl.broker.base import Depth, QueueSpec
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.limits import Rate, Scale
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import Desired
from flowctl.services.leader.flow_cache import FlowCache
from schedulerd.fleet.autoscale import Autoscaler, _within_rate

QUEUE = "shop.parse.rows"
SCALE = Scale(min=0, max=3, queue=10, cooldown=60)


@pytest.fixture
def fill(control):
    def send(count):
        control.broker.declare([QueueSpec(name=QUEUE)])
        control.broker.publish(
            [
                Outgoing(
                    queue=QUEUE, message=Message(id=CallId(f"c{n}"), run_id=RunId("r"), body=b"1")
                )
                for n in range(count)
            ]
        )

    return send


def concurrency(control):
    return control.store.flows.processor("parse", "shop").spec.concurrency


def test_up_from_zero_with_the_queue_and_down_after_the_cool_down(control, clock, declare, fill):
    declare(parse={"concurrency": 0, "scale": SCALE})
    scaler = Autoscaler(control, FlowCache(control))
    assert scaler.run() == 0
    fill(25)
    assert scaler.run() == 1
    assert concurrency(control) == 3
    assert scaler.run() == 0
    control.broker.purge(QUEUE)
    clock.pass_(59)
    assert scaler.run() == 0
    clock.pass_(62)
    assert scaler.run() == 1
    assert concurrency(control) == 0


def test_only_processors_that_run_and_have_bounds_are_scaled(control, declare, fill):
    fill(25)
    declare(parse={"concurrency": 1})
    scaler = Autoscaler(control, FlowCache(control))
    assert scaler.run() == 0
    declare(parse={"concurrency": 1, "scale": SCALE})
    control.store.flows.request("shop", "parse", Desired.PAUSED)
    assert scaler.run() == 0
    control.store.flows.request("shop", "parse", Desired.RUNNING)
    assert scaler.run() == 1
    assert concurrency(control) == 3


def test_backlog_at_a_closed_gate_causes_no_scale_up(control, declare, fill):
    declare(parse={"concurrency": 0, "scale": SCALE, "type": ProcessorType.GATE})
    control.store.flows.set_gate("shop", "parse", closed=True)
    scaler = Autoscaler(control, FlowCache(control))
    fill(25)
    assert scaler.run() == 0
    control.store.flows.set_gate("shop", "parse", closed=False)
    assert scaler.run() == 1
    assert concurrency(control) == 3


def test_backlog_of_a_paused_socket_causes_no_scale_up(control, declare, fill):
    declare(parse={"concurrency": 0, "scale": SCALE})
    control.store.flows.pause_socket("shop", "parse.rows", paused=True)
    scaler = Autoscaler(control, FlowCache(control))
    fill(25)
    assert scaler.run() == 0
    control.store.flows.pause_socket("shop", "parse.rows", paused=False)
    assert scaler.run() == 1


def test_rate_limited_backlog_needs_a_concurrency_of_one(control, declare, fill):
    declare(parse={"concurrency": 0, "scale": SCALE, "rate": Rate(calls=1)})
    scaler = Autoscaler(control, FlowCache(control))
    fill(25)
    scaler.run()
    scaler.run()
    assert concurrency(control) == 1


def test_calls_that_a_rate_keeps_for_long_are_no_backlog(control, declare):
    hourly = SocketSpec(name="rows", task="rows", rate=Rate(calls=1, per=3600))
    declare(parse={"sockets": (hourly, SocketSpec(name="other", task="other"))})
    processor = control.store.flows.processor("parse", "shop")

    depths = [
        _within_rate(processor, f"parse.{name}", Depth(ready=500)) for name in ("rows", "other")
    ]
    assert [depth.ready for depth in depths] == [1, 500]
