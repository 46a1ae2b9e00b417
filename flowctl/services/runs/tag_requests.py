"""Stores a cancellation or deletion by tags, so that the scheduler and the workers complete it.

A program then does at once what it can, in order to return a result. `request_passes.py` has the
part of the scheduler.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from flowctl.errors import Refused
from flowctl.model.calls.tag_requests import TagAction, TagRequest, check_selector
from flowctl.model.calls.tags import Selector
from flowctl.model.cluster.access import Right
from flowctl.model.ids import new_id
from flowctl.services.control import Control
from flowctl.services.object_names import present_scope, scope
lazy from flowctl.services import change_log
lazy from flowctl.services.records import send_warnings


def store(
    control: Control,
    action: TagAction,
    selector: Selector,
    *,
    force: bool,
    passes: int = 0,
    spared: Collection[str] = (),
) -> list[str]:
    """Store a request for the selected network, or for each; return the IDs.

    A cancellation leaves the `spared` runs alone.

    Raises:
        InvalidInput: the selector is too vague.
        NotFound: the selected network does not exist.
        Denied: the user may not send.
        Refused: another person has a lock, which daemons would ignore.
    """
    check_selector(action, selector)
    flows = control.store.flows
    selected = scope(control) and present_scope(control)
    networks = [selected] if selected else [network.name for network in flows.networks()]
    control.may_write(Right.SEND if action is TagAction.CANCEL else Right.READ, *networks)

    for lock in flows.locks():
        if lock.network in ("", *networks):
            change_log.check_locks(control, [lock.key], lock.network)

    now = control.clock.now()
    requests = [
        TagRequest(
            id=new_id(),
            network=network,
            action=action,
            selector=selector,
            is_forced=force,
            at=now,
            passes=passes,
        )
        for network in networks
    ]
    control.store.traffic.tag_requests.add(requests, spared)
    return [request.id for request in requests]


@contextmanager
def stored(
    control: Control,
    action: TagAction,
    selector: Selector,
    *,
    force: bool,
    spared: Collection[str] = (),
) -> Iterator[None]:
    """Store a request whose first pass the `with` block makes.

    A refusal is only a warning after that block: a lock may not concern the work on record.
    """
    reason = ""
    try:
        store(control, action, selector, force=force, passes=1, spared=spared)
    except Refused as refusal:
        reason = refusal.message

    yield

    if reason:
        send_warnings.warn(f"the request is not stored, and concerns only recorded work: {reason}")
