"""Sends the composition of tasks as a canvas."""

from collections.abc import Callable
from typing import Any

from flowctl.base import decoding
from flowctl.client.values import arguments, payload
from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import Composed
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.tasks.compositions import Composition
from flowctl.portable.tasks.steps import Step, describe, steps_of
from flowctl.services.calls.calls import sendable
from flowctl.services.control import Control


def app_of(composition: Composition[Any]) -> Any:
    """Return the app of all steps of a composition.

    Raises:
        InvalidInput: they belong to several, or there is no step.
    """
    if composition.app is None:
        raise InvalidInput(
            "a composition without steps cannot be sent: it belongs to no app",
            remedy="use task.map(values), which takes an empty list",
        )
    names = {composition.app.name, *(step.target.app.name for step in steps_of(composition.tree))}
    if len(names) > 1:
        raise InvalidInput(
            f"a composition has the tasks of one app, not of {' and '.join(sorted(names))}",
            remedy="to reach another app, use `app.plug()`",
        )
    return composition.app


def canvas_of(
    control: Control,
    composition: Composition[Any],
    find: Callable[[Any], Socket],
    *,
    has_key: bool = False,
) -> Composed:
    """Return the canvas of a composition, and store its large arguments.

    `find` returns the socket of a task.

    Raises:
        NotFound: a task is not applied.
    """
    sockets = {step.target: find(step.target) for step in steps_of(composition.tree)}

    def write(step: Step) -> bytes:
        socket = sockets[step.target]
        given = (
            arguments(dict(step.value)) if isinstance(step.value, DICTS) else payload(step.value)
        )
        return sendable(control, socket.network, [given], socket.name, has_key=has_key)[0].body

    described = describe(composition.tree, lambda step: sockets[step.target].name, write)
    return decoding.convert(described, Composed)
