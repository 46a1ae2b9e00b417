"""Refuses a change that removes a socket or plug for which work still waits.

Such work is a message in any storage, a later step of an open run, or a run-time schedule. Dead
letters are none: their calls have failed, and stay in `flowctl errors`.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import Denied, Refused
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_of,
    is_dead,
    network_of,
    processor_of,
    queue_of,
    short_name_of,
    socket_of,
)
from flowctl.model.networks.naming import plug_queue
from flowctl.model.networks.stored_schedules import ALL_KEYS
from flowctl.model.networks.words import OF_APPS
from flowctl.recipe.changes.diff import Changes
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.services.networks import affected, affected_schedules, risky_changes
lazy from flowctl.services.networks.networks import waiting_text
lazy from flowctl.services.queues import backlog, needed_steps

_MOST_NAMED = 3


class _Work(NamedTuple):
    """What waits for the consumer of a queue."""

    queue: QueueName
    sentence: str
    remedy: str


def check(control: Control, planned: Plan) -> None:
    """Raise `Refused` if a plan leaves work behind, unless it is forced."""
    if planned.is_forced:
        return

    found = [*_messages(control, planned), *_stored_work(control, planned, planned.changes)]
    found += _in_users(control, planned)
    found += _in_leftovers(control, planned)
    if not found:
        return

    queue = found[0].queue
    remedies = dict.fromkeys(work.remedy for work in found[:_MOST_NAMED])
    sentences = [work.sentence for work in found]
    raise Refused(
        f"this change would leave work behind: {first_of(sentences, _MOST_NAMED)}",
        remedy="; ".join([*_keeping_name(planned, queue), *remedies, _forcing(planned, queue)]),
    )


def forced(control: Control, planned: Plan) -> Plan:
    """Return a plan that may leave work behind, with a notice of that work and of other risks."""
    risks = [sentence for sentence, _ in risky_changes.risks(control, planned)]
    for text in (*warnings(control, planned, planned.changes), *risks):
        planned = planned.with_notice(text)
    return replace(planned, is_forced=True)


def warnings(control: Control, planned: Plan, changes: Changes) -> list[str]:
    """Return the open runs and schedules that some changes leave behind."""
    return [
        f"this change leaves work behind: {work.sentence}"
        for work in _stored_work(control, planned, changes)
    ]


def _messages(control: Control, planned: Plan) -> Iterator[_Work]:
    if not planned.waiting:
        return

    spec = planned.recipe.spec
    redirected = {plug_queue(spec.name, plug) for plug in spec.plugs}  # by the recipe itself
    other = planned.words.socket.upper()

    # `waiting` also has the queues of a canary that the plan withdraws, which nothing may block.
    for queue in affected.unconsumed_queues(control, planned.changes, spec):
        if queue in planned.waiting and not (is_dead(queue) or queue in redirected):
            yield _Work(
                queue,
                f"{waiting_text(planned.waiting[queue])} in {queue}",
                f"let the calls run, give them to another {planned.words.socket} with "
                f"`flowctl queue move {queue} {other}`, "
                f"or discard them with `flowctl queue purge {queue}`",
            )


def _stored_work(control: Control, planned: Plan, changes: Changes) -> Iterator[_Work]:
    """Yield the steps of open runs, and the run-time schedules."""
    if not (changes.of("socket", "remove") or changes.of("processor", "remove")):
        return

    queues = affected.unconsumed_queues(control, changes, planned.recipe.spec)
    for queue, runs in needed_steps.runs_by_queue(control, queues).items():
        remedy = "let the runs end, or end them with `flowctl cancel --run RUN`"
        yield _Work(queue, needed_steps.sentence(queue, runs), remedy)

    for queue, sentence in affected_schedules.stranded_by(control, changes):
        every = f"{address_of(changes.network, socket_of(queue))}:{ALL_KEYS}"
        yield _Work(queue, sentence, f"delete the schedules with `flowctl schedule rm '{every}'`")


def _in_leftovers(control: Control, planned: Plan) -> Iterator[_Work]:
    """Yield the work for what withdrawn canaries have left in the processors that are removed."""
    network = planned.changes.network
    removed = {change.name for change in planned.changes.of("processor", "remove")}
    leftovers = control.store.rollouts.leftovers(network) if removed else []
    sockets = (SocketName(name) for left in leftovers for name in left.sockets)
    queues = [queue_of(network, name) for name in sockets if processor_of(name) in removed]
    if not queues:
        return

    for queue, count in backlog.count_left_by_removal(control, queues).items():
        remedy = f"let the calls run, or discard them with `flowctl queue purge {queue}`"
        yield _Work(queue, f"{waiting_text(count)} in {queue}", remedy)

    for queue, runs in needed_steps.runs_by_queue(control, queues).items():
        remedy = "let the runs end, or end them with `flowctl cancel --run RUN`"
        yield _Work(queue, needed_steps.sentence(queue, runs), remedy)


def _in_users(control: Control, planned: Plan) -> Iterator[_Work]:
    """Yield the messages in the copies of other networks, which use this one as a processor."""
    if not any(change.action == "remove" for change in planned.changes.changes):
        return

    with suppress(Refused, Denied):  # the transaction refuses it, or these queues are hidden
        for changes, spec in control.store.flows.changes_of_users(planned.recipe.spec):
            queues = [
                name for name in affected.abandoned_queues(changes, spec) if not is_dead(name)
            ]
            for queue, count in backlog.count_left_by_removal(control, queues).items():
                remedy = f"let the calls run, or discard them with `flowctl queue purge {queue}`"
                yield _Work(queue, f"{waiting_text(count)} in {queue}", remedy)


def _keeping_name(planned: Plan, queue: QueueName) -> Iterator[str]:
    """Yield the remedy for a function of an App that may only have been renamed."""
    is_task = _is_socket(planned, queue) and planned.words is OF_APPS
    if is_task and planned.origin is Origin.RECIPE and planned.changes.of("socket", "add"):
        name = short_name_of(socket_of(queue))
        yield f'if you have renamed the function, keep its name with @app.task(name="{name}")'


def _forcing(planned: Plan, queue: QueueName) -> str:
    """Return how to make the change anyway; editors have no option for it."""
    if planned.origin is not Origin.EDIT:
        return "to leave the work waiting and move it afterwards, add --force"

    if network_of(queue) != planned.changes.network:
        return "to leave the work waiting, apply a recipe with --force"

    name: str = socket_of(queue)
    kind = planned.words.socket if _is_socket(planned, queue) else "plug"
    if not any(change.name == name for change in planned.changes.changes):  # it is a leftover
        kind, name = "processor", processor_of(socket_of(queue))
    address = address_of(planned.changes.network, name)
    return f"to leave the work waiting: flowctl delete {kind} {address} --force"


def _is_socket(planned: Plan, queue: QueueName) -> bool:
    return any(change.name == socket_of(queue) for change in planned.changes.of("socket"))
