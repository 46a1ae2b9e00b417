"""The parameters of the tasks of an `App`, as its workers will report them."""

from inspect import Parameter

from flowctl.model.networks.flow import Argument
from flowctl.portable.tasks.app import App
from flowctl.portable.tasks.signatures import Signature, schema_text

_MANY = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def parameters_of(app: App) -> dict[str, tuple[Argument, ...]]:
    """Return the parameters of each task, by its socket."""
    return {socket: _arguments(task.signature) for socket, task in app.tasks.items()}


def _arguments(signature: Signature) -> tuple[Argument, ...]:
    return tuple(
        Argument(
            name=parameter.name,
            position=position,
            kind=parameter.kind.name,
            has_default=parameter.kind in _MANY or parameter.default is not Parameter.empty,
            schema=schema_text(signature.converters[parameter.name]),
        )
        for position, parameter in enumerate(signature.parameters)
    )
