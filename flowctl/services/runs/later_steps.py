"""Decides which later steps of a pipeline are cancelled with a tagged one.

`planning/passed_tags.py` has the rule. These steps never cause a refusal: if they cannot be
cancelled without other work, they continue, and the caller warns of them.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from typing import NamedTuple

from flowctl.errors import StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, node_id, positioned_steps
from flowctl.model.calls.tags import Selector, Tag
from flowctl.services.control import Control
lazy from flowctl.planning import passed_tags, tagged_calls
lazy from flowctl.services.records import call_descent
lazy from flowctl.services.runs import queued_item_tags, sibling_steps


class LaterSteps(NamedTuple):
    """The steps after tagged ones that do not end with these anyway, and their descendants."""

    own: frozenset[str] = frozenset()
    """Those that count as tagged."""
    undecided: frozenset[str] = frozenset()
    """The others that may still run."""


def find(
    control: Control,
    traced: Sequence[Call],
    receivers: Sequence[tuple[Tag, str]],
    keyed_calls: Mapping[str, Set[str]],
    tagged: frozenset[str],
) -> LaterSteps:
    """Return the steps after the `tagged` calls, which `call_descent.find_tagged` has returned."""
    try:
        layout = sibling_steps.read_layout(control, traced, tagged)
    except StateDenied:  # such an account is refused if a tagged call is a step
        return LaterSteps()

    if not (passed := passed_tags.passed(traced, receivers, layout.canvases.values())):
        return LaterSteps()

    covered = tagged | layout.following(tagged)

    def added_by(steps: Iterable[tuple[Tag, str]]) -> frozenset[str]:
        with_steps = call_descent.find_tagged(control, traced, [*receivers, *steps], keyed_calls)
        return (with_steps or frozenset()) - covered

    selector = tuple(keyed_calls)
    other_receivers = tagged_calls.other_receivers(receivers, selector)
    own = added_by(passed_tags.certain(passed))

    # A step that takes the tag from the result before it may get another value.
    known = {call_id for _, call_id in receivers} | {call.id for call in traced}
    unread = own & _tagging_steps(control, layout.canvases.values(), selector) - known
    if unread or (own and _ends_other_work(control, traced, tagged | own, other_receivers)):
        own = frozenset()

    successors = tagged_calls.later_calls(call_descent.links(control, traced))
    of_others = tagged_calls.reachable(other_receivers, successors)
    unfinished = layout.unfinished() | {call.id for call in traced if tagged_calls.may_run(call)}
    possible = added_by((tag, step) for tag, step, _ in passed)
    return LaterSteps(own, (possible & unfinished) - own - of_others)


def _tagging_steps(control: Control, canvases: Iterable[Canvas], selector: Selector) -> set[str]:
    """Return the steps whose tasks take one of the tags of a selector from their inputs."""
    queues = {socket.queue for socket in queued_item_tags.tagging_sockets(control, selector)}
    return {
        node_id(canvas.id, path)
        for canvas in canvases
        for path, step in positioned_steps(canvas.program)
        if canvas.queue_of(step) in queues
    }


def _ends_other_work(
    control: Control, traced: Sequence[Call], cancelled: Set[str], other_receivers: Set[str]
) -> bool:
    layout = sibling_steps.read_layout(control, traced, cancelled)
    return bool(cancelled & other_receivers or layout.ended_with(cancelled, other_receivers))
