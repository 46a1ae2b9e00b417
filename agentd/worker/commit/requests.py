"""Answers the requests of running calls. Executors have no credentials, and reach only their network in this way."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.sent_calls import NoTarget, Send, target_of
from agentd.worker.commit.celery_requests import commit_sends, remote_control
from flowctl import decoding
from flowctl.errors import Denied, FlowError, Refused, Unavailable
from flowctl.model.calls.messages import Outgoing
from flowctl.portable.celery.entries import Entry
from flowctl.services.calls import django_results, task_records
from flowctl.services.control import Control


class CallRequest(NamedTuple):
    """One request of a call."""

    call: ActiveCall
    kind: str
    head: Any
    """Unchecked: the user's code can write any frame."""
    answer: Callable[[dict[str, object]], None]
    """Gets `answer` or `error`; must not block."""


class Serving(NamedTuple):
    """What handlers use."""

    control: Control
    publish: Callable[[list[Outgoing]], None]
    """Publish messages that are in the outbox."""


def serve(serving: Serving, requests: list[CallRequest]) -> None:
    """Answer requests in their order, and remove them from the list, so that an outage repeats only the rest."""
    while requests:
        first, count = requests[0], 1
        while count < len(requests) and first.kind == requests[count].kind == "write":
            count += 1  # they share a transaction
        try:
            if count > 1:
                entries = [entry for request in requests[:count] for entry in request.head]
                first = first._replace(head=entries)
            response = {"answer": _HANDLERS[first.kind](serving, first)}
        except Unavailable:
            raise
        except (FlowError, msgspec.ValidationError, KeyError, TypeError) as error:
            response = {"error": str(error)}
        for request in requests[:count]:
            request.answer(response)
        del requests[:count]


def _write(serving: Serving, request: CallRequest) -> None:
    entries = decoding.convert(request.head, list[Entry])
    serving.control.store.traffic.entries.write(request.call.route.network, entries)


def _read(serving: Serving, request: CallRequest) -> Sequence[object]:
    ids = decoding.convert(request.head, list[str])
    return task_records.read(serving.control, request.call.route.network, ids, is_confined=True)


def _read_django(serving: Serving, request: CallRequest) -> object:
    call_id = decoding.convert(request.head, str)
    return django_results.read(serving.control, request.call.route.network, call_id)


def _members(serving: Serving, request: CallRequest) -> Sequence[object]:
    entries = serving.control.store.traffic.entries
    return entries.members(request.call.route.network, str(request.head))


def _count(serving: Serving, request: CallRequest) -> object:
    from flowctl.services.queues import celery_queues  # few tasks need it

    queue = decoding.convert(request.head, str)
    try:
        return celery_queues.count(serving.control, request.call.route.network, queue)
    except Denied as error:  # it is no outage
        raise Refused(f'the account of this agent may not count the queue "{queue}"') from error


def _check(_serving: Serving, request: CallRequest) -> str:
    """Return why a send has no receiver; an empty text if it has one."""
    route = request.call.route
    try:
        target_of(decoding.convert(request.head, Send), route.network, route.queues)
    except NoTarget as error:
        return error.message
    return ""


def _send(serving: Serving, request: CallRequest) -> None:
    serving.publish(commit_sends(serving.control, request.call, request.head))


_HANDLERS: dict[str, Callable[[Serving, CallRequest], object]] = {
    "write": _write,
    "read": _read,
    "django": _read_django,
    "members": _members,
    "count": _count,
    "check": _check,
    "send": _send,
    "control": lambda serving, request: remote_control(serving.control, request.call, request.head),
}
