"""What a sender can know about the parameters of a function whose code it has not imported."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from flowctl.errors import FlowError
from flowctl.model.calls.joining import needs
from flowctl.model.networks.flow import Argument, Join, Socket
from flowctl.services.control import Control
lazy from flowctl.recipe.load.arguments import function_of
lazy from flowctl.recipe.syntax.functions import OFFERED
lazy from flowctl.services.networks.recipe_reading import source_text


def reported(socket: Socket) -> Sequence[Argument]:
    """Return the parameters that a worker has reported.

    There are none before the first worker has loaded the function.
    """
    return socket.task.arguments if socket.task else ()


def expected(control: Control, socket: Socket) -> Sequence[Argument]:
    """Return the reported parameters, or else those in the source code.

    A decorator may change those in the source code.
    """
    if socket.task:
        return socket.task.arguments
    with suppress(FlowError):  # a sender may reach only the broker, or lack the right
        processor = control.store.flows.processor(socket.processor, socket.network)
        if function := function_of(processor.spec, socket.spec, source_text):
            return [argument for argument in function.arguments if argument.name not in OFFERED]
    return ()


def unfilled(control: Control, socket: Socket, names: Sequence[str]) -> list[str]:
    """Return those of some arguments that neither a plug nor a declared join will provide."""
    if not names or socket.spec.wait_all or socket.spec.join != Join():
        return []
    own_target = (socket.network, socket.name)
    foreign_target = socket.address
    with suppress(FlowError):  # as in `expected`
        plugged = {
            plug.spec.argument
            for plug in control.store.flows.plugs()
            if (plug.network, plug.spec.target) == own_target or plug.spec.target == foreign_target
        }
        return [name for name in names if name not in plugged]
    return list(names)


def incomplete_call_warning(control: Control, socket: Socket, given: Collection[str]) -> str:
    """Return a warning if a call with these arguments waits for others with no known sender."""
    if not given or (socket.task and socket.task.result):  # a typed task refuses such a call
        return ""
    absent = [name for name in needs(expected(control, socket)) if name not in given]
    if not (missing := unfilled(control, socket, absent)):
        return ""
    return (
        f"this call of {socket.name} lacks {', '.join(missing)}, which no plug fills: "
        "it waits in a join, and runs with the values of another call. Give all arguments, "
        "or declare `join: zip` on the socket if that is intended"
    )
