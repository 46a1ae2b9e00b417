"""Decides which later steps of a pipeline are cancelled with a tagged one.

`planning/passed_tags.py` has the rule. These steps count as tagged, so a cancellation is refused if
other work would end with them.
"""

from collections.abc import Iterable, Mapping, Sequence, Set

from flowctl.errors import StateDenied
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, node_id, positioned_steps
from flowctl.model.calls.tags import Selector, Tag
from flowctl.services.control import Control
lazy from flowctl.planning import passed_tags, tagged_calls
lazy from flowctl.planning.descent import OF_TAGS
lazy from flowctl.services.records import call_descent
lazy from flowctl.services.runs import queued_item_tags, sibling_steps


def find(
    control: Control,
    traced: Sequence[Call],
    receivers: Sequence[tuple[Tag, str]],
    keyed_calls: Mapping[str, Set[str]],
    tagged: frozenset[str],
) -> frozenset[str]:
    """Return the steps after the `tagged` calls that do not end with these anyway."""
    try:
        layout = sibling_steps.read_layout(control, traced, tagged)
    except StateDenied:  # such an account is refused if a tagged call is a step
        return frozenset()

    if not (passed := passed_tags.passed(traced, receivers, layout.canvases.values())):
        return frozenset()

    covered = tagged | layout.following(tagged)

    def added_by(steps: Iterable[tuple[Tag, str]]) -> frozenset[str]:
        with_steps = call_descent.find_tagged(control, traced, [*receivers, *steps], keyed_calls)
        return (with_steps or frozenset()) - covered

    selector = tuple(keyed_calls)
    other_receivers = tagged_calls.other_receivers(receivers, selector)
    of_others = call_descent.of_calls(control, traced).followers(other_receivers, OF_TAGS)
    unfinished = layout.unfinished() | {call.id for call in traced if tagged_calls.may_run(call)}
    with_result = added_by((one.tag, one.step) for one in passed if one.gets_result)
    own = added_by(passed_tags.certain(passed)) | (with_result & unfinished) - of_others

    # A step that takes the tag from the result before it may get another value; its worker decides.
    known = {call_id for _, call_id in receivers} | {call.id for call in traced}
    unread = own & _tagging_steps(control, layout.canvases.values(), selector) - known
    return own - unread - layout.following(unread | other_receivers)


def _tagging_steps(control: Control, canvases: Iterable[Canvas], selector: Selector) -> set[str]:
    """Return the steps whose tasks take one of the tags of a selector from their inputs."""
    queues = {socket.queue for socket in queued_item_tags.tagging_sockets(control, selector)}
    return {
        node_id(canvas.id, path)
        for canvas in canvases
        for path, step in positioned_steps(canvas.program)
        if canvas.queue_of(step) in queues
    }
