"""What a sender can know about the parameters of a function whose code it has not imported."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from flowctl.errors import FlowError, InvalidInput
from flowctl.model.calls.joining import needs
from flowctl.model.networks.flow import Argument, Socket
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
    if not names or socket.spec.wait_all or socket.spec.join.has_rule:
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


def refuse_incomplete(control: Control, socket: Socket, given: Collection[str]) -> None:
    """Refuse some arguments of a call, unless a rule says where the others come from.

    Raises:
        InvalidInput: they would run with the values of another call, or wait forever.
    """
    if socket.spec.join.has_rule or socket.spec.wait_all:
        return

    missing = [name for name in needs(expected(control, socket)) if name not in given]
    if missing and not socket.spec.join.is_default:
        # With plugs, its rule is `fork_or_zip`. Values that wait already were promised a partner.
        missing = unfilled(control, socket, missing)
        with suppress(FlowError):  # as in `expected`
            joins = control.store.traffic.joins
            piles = joins.piles(socket=socket.queue, keys=[""]) if len(given) == 1 else []
            missing = [name for name in missing if all(pile.argument != name for pile in piles)]
    if missing:
        raise InvalidInput(
            f"nothing was sent: this call of {socket.name} lacks {', '.join(missing)}",
            remedy="give all arguments; to combine the values of several sends, "
            "give the socket `join: {by: FIELD}` or `join: zip`",
        )
