"""Refuses wrong arguments of a typed task before they are sent, for senders that lack its code.

They are checked against the schemas that its workers derived from the annotations.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any
from uuid import UUID

from flowctl.errors import InvalidArguments
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON
from flowctl.model.networks.flow import Argument, Socket
from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.record_types import check_names
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.references import MARK
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.tasks.signatures import arguments_of
from flowctl.recipe.syntax.json_schema import Contract
from flowctl.services.cluster import health
from flowctl.services.control import Control

_FORMATS = {
    "date-time": datetime,
    "date": date,
    "time": time,
    "duration": timedelta,
    "uuid": UUID,
    "decimal": Decimal,
}
_CLOSED = '"additionalProperties":false'
_OPEN = '"additionalProperties":true'


def check(
    control: Control, socket: Socket, payloads: Sequence[Payload], *, is_delivery: bool = False
) -> None:
    """Raise `InvalidArguments` if payloads are not complete and valid calls of a typed socket.

    The delivery to a webhook may have fields that the task does not declare.
    """
    if not _problem(socket, payloads, is_delivery):
        return
    # The known function may be that of earlier code: it is cached, and only running workers report a new one.
    socket = control.store.flows.socket(socket.name, socket.network)
    if not health.unserved_reason(control, socket.network, socket.processor):
        check_loaded(socket, payloads, is_delivery=is_delivery)


def check_loaded(socket: Socket, payloads: Sequence[Payload], *, is_delivery: bool) -> None:
    """Do the same as `check`, for a socket whose function is known to be the present one."""
    if problem := _problem(socket, payloads, is_delivery):
        remedy = f"flowctl describe socket/{socket.name}"
        raise InvalidArguments(f"nothing was sent to {socket.name}: {problem}", remedy=remedy)


def _problem(socket: Socket, payloads: Sequence[Payload], is_delivery: bool) -> str:
    if not (socket.task and socket.task.result) or socket.spec.wait_all:
        return ""
    arguments = socket.task.arguments
    named = {item.name: item for item in arguments if item.kind != "VAR_KEYWORD"}
    other = next((item for item in arguments if item.kind == "VAR_KEYWORD"), None)
    needed = [item.name for item in arguments if not item.has_default]
    if socket.spec.join.field and any(item.content_type != ARGUMENTS for item in payloads):
        # The others come from elsewhere, and only the worker knows what a value without a name fills.
        needed = []
        payloads = [item for item in payloads if item.argument]
    try:
        for values in _calls(arguments, payloads):
            check_names(values, values if other or is_delivery else named, needed, "argument")
            for name, value in values.items():
                schema = argument.schema if (argument := named.get(name, other)) else "{}"
                contract = _contract(schema.replace(_CLOSED, _OPEN) if is_delivery else schema)
                if value is not ... and (found := contract.violations(value, name)):
                    return str(found[0]).removeprefix("/")
    except Mismatch as error:
        return str(error)
    except ValueError:  # such as a pattern that only Python can read: the task decides
        pass
    return ""


def _calls(arguments: Sequence[Argument], payloads: Sequence[Payload]) -> Iterator[dict[str, Any]]:
    """Yield the arguments of each call; `...` stands for a value that is not JSON."""
    values = [json.loads(without_marks(item.body)) if _is_json(item) else ... for item in payloads]
    if payloads and all(item.argument for item in payloads):
        yield {item.argument: value for item, value in zip(payloads, values, strict=True)}
        return
    parameters = [(item.name, item.kind, item.has_default) for item in arguments]
    for item, value in zip(payloads, values, strict=True):
        is_named = item.content_type == ARGUMENTS and isinstance(value, dict)
        if MARK in item.body:
            continue  # the task checks what references stand for
        found: Any = value if is_named else arguments_of(value, parameters)
        yield {name: ... if value is ... else part for name, part in found.items()}


def _is_json(payload: Payload) -> bool:
    return payload.content_type in (JSON, ARGUMENTS) and MARK not in payload.body


@lru_cache(maxsize=1000)
def _contract(schema: str) -> Contract:
    """Return a schema whose formats accept what the task does; those of libraries are left to the task."""
    formats: dict[str, Callable[[str], bool]] = {
        name: partial(_can_load, converter(_FORMATS.get(name, str)).load)
        for name in re.findall(r'"format":"([^"]+)"', schema)
    }
    return Contract(schema, formats)


def _can_load(load: Callable[[str], object], text: str) -> bool:
    try:
        load(text)
    except Mismatch:
        return False
    return True
