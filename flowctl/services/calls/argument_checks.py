"""Refuses wrong arguments of a typed task before they are sent, for senders that lack its code.

They are checked against the schemas that its workers derived from the annotations.
"""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from flowctl.base.caller_warnings import warn_caller
from flowctl.errors import InvalidArguments
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.flow import Argument, Socket
from flowctl.portable.converters.record_types import check_names
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.references import MARK
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.tasks.signatures import arguments_of
from flowctl.recipe.load.typed_contracts import first_violation, has_validator
from flowctl.services.control import Control
lazy from flowctl.base.text.secret_forms import MASK, forms_of
lazy from flowctl.model.calls.secret_fields import secret_fields
lazy from flowctl.model.calls.secret_parameters import is_secret_name
lazy from flowctl.services.cluster import health

_CLOSED = '"additionalProperties":false'
_OPEN = '"additionalProperties":true'


def check(
    control: Control, socket: Socket, payloads: Sequence[Payload], *, is_delivery: bool = False
) -> None:
    """Raise `InvalidArguments` if payloads are not complete and valid calls of a typed socket.

    The delivery to a webhook may have fields that the task does not declare.
    """
    if not has_validator():
        warn_caller(
            "a Flow cannot check the types of arguments here, so a wrong type fails the call; "
            "to refuse it at the send, pip install jsonschema-rs"
        )
    if not _problem(socket, payloads, is_delivery):
        return
    # The known function may be that of earlier code: it is cached, and only running workers report
    # a new one.
    socket = control.store.flows.socket(socket.name, socket.network)
    if not health.unserved_reason(control, socket.network, socket.processor):
        check_loaded(socket, payloads, is_delivery=is_delivery)


def check_loaded(socket: Socket, payloads: Sequence[Payload], *, is_delivery: bool) -> None:
    """Do the same as `check`, for a socket whose function is known to be the present one."""
    if problem := _problem(socket, payloads, is_delivery):
        remedy = f"flowctl show task {socket.name}"
        if not is_delivery and any(_has_names_as_keys(socket, payload) for payload in payloads):
            remedy += "; an object is one value: in a shell, name arguments with --arg NAME=JSON"
        raise InvalidArguments(f"nothing was sent to {socket.name}: {problem}", remedy=remedy)


def _has_names_as_keys(socket: Socket, payload: Payload) -> bool:
    """Return whether a single value is an object whose keys are the names of arguments."""
    if payload.argument or payload.content_type != JSON or not (socket.task and _is_json(payload)):
        return False
    with suppress(ValueError):
        value = json.loads(without_marks(payload.body))
        names = {argument.name for argument in socket.task.arguments}
        return isinstance(value, dict) and bool(value) and value.keys() <= names
    return False


def _problem(socket: Socket, payloads: Sequence[Payload], is_delivery: bool) -> str:
    """Return what is wrong with the arguments in payloads; empty if nothing is."""
    if not (socket.task and socket.task.result) or socket.spec.wait_all:
        return ""

    arguments = socket.task.arguments
    named = {declared.name: declared for declared in arguments if declared.kind != "VAR_KEYWORD"}
    catch_all = next((declared for declared in arguments if declared.kind == "VAR_KEYWORD"), None)
    needed = [declared.name for declared in arguments if not declared.has_default]

    if socket.spec.join.field and any(payload.content_type != ARGUMENTS for payload in payloads):
        # The others come from elsewhere, and only the worker knows what a value without a name
        # fills.
        needed = []
        payloads = [payload for payload in payloads if payload.argument]

    try:
        for values in _calls(arguments, payloads):
            check_names(values, values if catch_all or is_delivery else named, needed, "argument")
            for name, value in values.items():
                schema = argument.schema if (argument := named.get(name, catch_all)) else "{}"
                schema = schema.replace(_CLOSED, _OPEN) if is_delivery else schema
                if value is not ... and (violation := first_violation(schema, value, name)):
                    return _without_secrets(violation, name, value)
    except Mismatch as error:
        return str(error)
    except ValueError:  # such as a pattern that only Python can read: the task decides
        pass

    return ""


def _without_secrets(violation: str, name: str, value: Any) -> str:
    """Return a violation for the log of a sender.

    >>> _without_secrets('password: "hush" is not of type "integer"', "password", "hush")
    'password: its value does not fit the type'
    >>> _without_secrets('login: {"token":"hush"} is no list', "login", {"token": "hush"})
    'login: {"token":"***"} is no list'
    """
    if is_secret_name(name):
        return f"{name}: its value does not fit the type"

    for secret in secret_fields(Value(json.dumps(value).encode())):
        for form in sorted(forms_of(secret), key=len, reverse=True):
            violation = violation.replace(form, MASK)
    return violation


def _calls(arguments: Sequence[Argument], payloads: Sequence[Payload]) -> Iterator[dict[str, Any]]:
    """Yield the arguments of each call; `...` stands for a value that is not JSON."""
    values = [
        json.loads(without_marks(payload.body)) if _is_json(payload) else ...
        for payload in payloads
    ]
    if payloads and all(payload.argument for payload in payloads):
        yield {payload.argument: value for payload, value in zip(payloads, values, strict=True)}
        return
    parameters = [(argument.name, argument.kind, argument.has_default) for argument in arguments]
    for payload, value in zip(payloads, values, strict=True):
        is_named = payload.content_type == ARGUMENTS and isinstance(value, dict)
        if MARK in payload.body:
            continue  # the task checks what references stand for
        by_name: Any = value if is_named else arguments_of(value, parameters)
        yield {name: ... if value is ... else part for name, part in by_name.items()}


def _is_json(payload: Payload) -> bool:
    return payload.content_type in (JSON, ARGUMENTS) and MARK not in payload.body
