"""The input that a user gives to a retry or replay in place of the recorded one."""

import json
from collections.abc import Sequence

from msgspec import structs

from flowctl.errors import InvalidInput
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.flow import Socket, Task
from flowctl.portable.formats.unset_marks import UNSET_MARK, without_marks
from flowctl.services.calls.calls import sendable
from flowctl.services.control import Control
from flowctl.services.values.edited_inputs import with_marks
lazy from flowctl.model.calls.secret_parameters import hidden_names
lazy from flowctl.services.calls.argument_checks import check as check_arguments
lazy from flowctl.services.networks import renamed_queues


def prepare(control: Control, calls: Sequence[Call], edited: Payload) -> Payload:
    """Return a new input for calls.

    If it is a copy with marks of unset fields, the changed ones are set.

    Raises:
        InvalidArguments: the annotations of a task refuse it.
        InvalidInput: it has the stand-in of a secret.
    """
    first = calls[0]
    if stand_in := control.store.traffic.calls.stand_in(first.id):
        _refuse_stand_ins(stand_in, edited)
    if UNSET_MARK in edited.body and (before := control.store.traffic.calls.input(first.id)):
        edited = structs.replace(edited, body=with_marks(before.body, edited.body))
    network, _ = renamed_queues.present_sockets(control, [first])[first.id]
    edited = sendable(control, network, [edited])[0]
    for call in calls:
        _check(control, call, edited)
    return edited


def _refuse_stand_ins(stand_in: Value, edited: Payload) -> None:
    """Refuse a copy of the record, which would give the task `(hidden)` or `***` as its secret."""
    given = hidden_names(Value(edited.body)) or ()
    if copied := [name for name in hidden_names(stand_in) or () if name in given]:
        raise InvalidInput(
            f"the new input has only the stand-in of the record in {', '.join(copied)}",
            remedy="write the secret in its place",
        )


def content_type(control: Control, call: Call, edited: Payload) -> str:
    """Return the content type of an edited input.

    It names arguments if the recorded one did. A typed task also takes its first argument alone, as
    from `send`.
    """
    before = control.store.traffic.calls.input(call.id)
    if before is None and control.store.traffic.calls.stand_in(call.id):
        # A stand-in has no type, and an optional secret must not end up in the first argument.
        task = _socket_of(control, call).task
        is_named = (
            task and task.result and len(task.arguments) > 1 and _names_arguments(task, edited)
        )
        return ARGUMENTS if is_named else edited.content_type
    if before is None or before.content_type != ARGUMENTS:
        return edited.content_type
    task = _socket_of(control, call).task
    if task and task.result and not _names_arguments(task, edited):
        return edited.content_type
    return ARGUMENTS


def _names_arguments(task: Task, edited: Payload) -> bool:
    if edited.content_type not in (JSON, ARGUMENTS):
        return False
    value = json.loads(without_marks(edited.body))
    if not isinstance(value, dict):
        return False
    takes_any = any(argument.kind == "VAR_KEYWORD" for argument in task.arguments)
    return takes_any or value.keys() <= {argument.name for argument in task.arguments}


def _check(control: Control, call: Call, edited: Payload) -> None:
    """Check a whole input; what a value of a join has to be, only the worker knows."""
    socket = _socket_of(control, call)
    if call.argument or socket.spec.join.field or not (socket.task and socket.task.result):
        return

    given = Payload(edited.body, content_type(control, call, edited))
    check_arguments(control, socket, [given], is_delivery=socket.spec.webhook is not None)


def _socket_of(control: Control, call: Call) -> Socket:
    network, name = renamed_queues.present_sockets(control, [call])[call.id]
    return control.store.flows.socket(name, network)
