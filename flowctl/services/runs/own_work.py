"""Separates the work of a tag from that of other values which follows from its calls.

A call for `tenant=a` may send a call for `tenant=b`. That call and its followers are the work of
`b`. All other calls that follow from the first one remain the work of `a`.
"""

from collections.abc import Iterator, Sequence, Set

from flowctl.model.addresses import QueueName, queue_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import node_id, positioned_steps
from flowctl.model.calls.tags import Selector
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
lazy from flowctl.planning import tagged_calls
lazy from flowctl.planning.descent import OF_TAGS
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.records import call_descent
lazy from flowctl.services.runs import queued_item_tags


def find(
    control: Control,
    selector: Selector,
    run_calls: Sequence[Call],
    tagged: Set[str],
    other_receivers: Set[str],
) -> set[str]:
    """Return the recorded, queued and future calls of a run that work only for a selector.

    Calls that take the tag from their inputs are left out: their workers see whose they are.
    """
    if not run_calls:
        return set()
    own = tagged - _work_of_others(control, selector, run_calls, other_receivers)

    sockets = renamed_queues.present_sockets(control, run_calls)
    queues: dict[str, QueueName] = {id_: queue_of(*sockets[id_]) for id_ in sockets if id_ in own}
    queues |= dict(unrecorded(control, run_calls, own))

    tagging = {socket.queue for socket in queued_item_tags.tagging_sockets(control, selector)}
    return {id_ for id_, queue in queues.items() if queue not in tagging} - other_receivers


def _work_of_others(
    control: Control, selector: Selector, run_calls: Sequence[Call], other_receivers: Set[str]
) -> set[str]:
    """Return the calls for which the nearest call with a value of the tags has another one."""
    receivers = control.store.tags.receivers(run_calls[0].run_id)
    by_term = [
        {id_ for tag, id_ in receivers if tagged_calls.matches(tag, term)} for term in selector
    ]
    with_value = set.intersection(*by_term) | other_receivers

    descent = call_descent.of_calls(control, run_calls)
    followers = descent.followers(other_receivers, OF_TAGS)
    if followers.isdisjoint(with_value - other_receivers):
        return followers

    def nearest(call_id: str) -> str:
        return next(id_ for id_ in descent.ancestors([call_id], OF_TAGS) if id_ in with_value)

    return {id_ for id_ in followers if nearest(id_) in other_receivers}


def unrecorded(
    control: Control, run_calls: Sequence[Call], senders: Set[str]
) -> Iterator[tuple[str, QueueName]]:
    """Yield what these calls have sent, and the future steps of their compositions."""
    traffic = control.store.traffic
    for sent in traffic.runs.unrecorded(run_calls[0].run_id):
        if sent.parent in senders:
            yield sent.id, sent.queue

    recorded = {call.id for call in run_calls}
    composing = [c.id for c in run_calls if c.id in senders and c.status is CallStatus.WAITING]
    for canvas in traffic.canvases.find(composing):
        for path, step in positioned_steps(canvas.program):
            if (step_id := node_id(canvas.id, path)) not in recorded:
                yield step_id, canvas.queue_of(step)
