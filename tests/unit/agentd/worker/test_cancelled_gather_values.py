"""A gather does not wait for a value that was cancelled in its queue."""

from agentd.worker.call.routing import route_outcome
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.messages import Gather
from flowctl.model.calls.tickets import ABSENT
from tests.support import flows
from tests.support.stores import NOON


def test_an_absence_takes_the_position_of_a_cancelled_value_once() -> None:
    route = flows.route(inbound=flows.plug("a.work", "parse.rows", gather="a.split"))
    value = flows.message(gathers=(Gather("a.split", "s", 1, 2),))
    (sent,) = route_outcome(route, value, flows.outcome(failure=BY_USER), NOON, 0.0).outgoing
    assert (sent.queue, sent.message.content_type) == (route.queue, ABSENT)
    assert [(own.call_id, own.index, own.total) for own in sent.message.gathers] == [("s", 1, 2)]
    # In a cancelled run the absence is cancelled, too.
    assert (
        route_outcome(route, sent.message, flows.outcome(failure=BY_USER), NOON, 0.0).outgoing == ()
    )
