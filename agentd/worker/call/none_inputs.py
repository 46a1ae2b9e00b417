"""Gives the None of a plug or a user to a task that could also run without any argument. Pure.

A schedule or a command without an input sends `null` too, and the defaults of the task then apply.
So the None of a plug becomes a named argument, as in a chain. Its record and its replays keep that.
"""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.values import NULL, Value
from flowctl.model.networks.flow import Argument
from flowctl.model.networks.nodes import ProcessorType
lazy from flowctl.recipe.load.typed_contracts import contract_of


def has_unnamed_none(call: ActiveCall) -> bool:
    """Return whether a message that `passes_none` is the whole input of a task."""
    is_whole_input = call.input.body == NULL.body and not call.named
    return is_whole_input and call.route.processor.spec.type is ProcessorType.TASK


def name_none(call: ActiveCall, arguments: Sequence[Argument]) -> None:
    """Make that None the first argument, if a default would replace it."""
    if not (arguments and all(argument.has_default for argument in arguments)):
        return

    # Users also write `null` to give no input, so it is a value only if an annotation allows it.
    if call.message.plug or _allows_null(arguments[0].schema):
        call.input = Value(named_arguments(Value(b'{"input":null}', BOUND), arguments).body)
        call.named = True


def _allows_null(schema: str) -> bool:
    try:
        return bool(schema) and not contract_of(schema).violations(None)
    except ValueError:  # such as a pattern that only Python can read: the task decides
        return True
