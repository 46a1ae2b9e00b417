"""A program that sends a composition, and reads its result."""

from flowctl.client.compositions import canvas_of
from flowctl.client.values import payload, value_of
from flowctl.model.calls.messages import SendOptions
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, canvases, results
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from tests.simulation import values
from tests.simulation.expressions import Steps
from tests.simulation.graph import HOME, Flow, Send
from tests.simulation.recipes import Layout


def send(
    control: Control, flow: Flow, layout: Layout, sent: Send, *, restart_failed: bool = False
) -> str:
    """Do what `Composition.send` does; return the run."""
    node = flow.nodes[sent.target]
    network = layout.network(HOME)
    steps = Steps(network, layout.sockets_of_steps(flow, node))
    composition = steps.compose(node.returns, values.first_value(sent.number, sent.padding))
    composed = canvas_of(
        control, composition, lambda task: sockets.find(control, f"{network}/{task.socket}")
    )
    # All compositions of an app share their keys.
    key = f"{layout.prefix(flow)}{node.name}-{sent.number}" if sent.form == "twice" else ""
    trace = values.trace_of(sent.number) if flow.is_extended else ""
    options = SendOptions(key=key, traceparent=trace, restart_failed=restart_failed)
    begun = canvases.prepare(
        control, composed.program, [payload(None)], options, network=network, composed=composed
    )
    canvases.start(control, begun)
    return begun.ids()[0]


def outcome(control: Control, run: str) -> str:
    """Return the result of a sent composition in short, or else its status."""
    call = calls.find(control, run)
    if call.status is not CallStatus.FINISHED:
        return call.status.value
    answer = results.recorded_outcome(control, call)
    return values.ordered_text(value_of(answer.result, control))
