"""Find a task by its short name, such as `price` for `tasks.price`, and explain a wrong name."""

from collections import Counter
from collections.abc import Sequence

from flowctl.base.text.environments import (
    PRODUCTION,
    apply_command,
    no_copy,
)
from flowctl.base.text.formatting import first_of, with_article
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import (
    Address,
    address_of,
    has_socket,
    network_in,
    socket_name,
    split_address,
    split_name,
)
from flowctl.model.networks.flow import NetworkSpec, Socket
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.words import OF_APPS, OF_RECIPES
from flowctl.services.control import Control
from flowctl.services.object_names import missing_network, words


def named(control: Control, network: str, name: str) -> Socket | None:
    """Return the socket that has this name in its processor; an empty network means any.

    Raises:
        InvalidInput: several have it.
    """
    sockets = control.store.sockets.matching(network=network)
    candidates = [socket for socket in sockets if socket.spec.name == name]

    # A send to a processor with one socket must not reach another task when a second network
    # gets a processor of that name.
    of_processors = [socket for socket in sockets if socket.processor == name]
    sizes = Counter(socket.network for socket in of_processors)
    if candidates:
        candidates += [
            socket
            for socket in of_processors
            if sizes[socket.network] == 1 and socket.spec.name != name
        ]

    candidates = control.store.environments.originals_first(
        candidates, lambda socket: socket.network
    )
    _refuse_several(name, [socket.address for socket in candidates])
    return next(iter(candidates), None)


def in_recipes(specs: Sequence[NetworkSpec], text: str) -> str:
    """Return the full name for a short one, as `sockets.find` reads it, in recipes.

    Any other name is unchanged.

    Raises:
        InvalidInput: several tasks have this short name.
    """
    network, name = split_name(text)
    of_processors = []
    of_tasks = []

    for spec in (spec for spec in specs if network in ("", spec.name)):
        for processor in spec.processors:
            for socket in processor.sockets:
                address = address_of(spec.name, socket_name(processor.name, socket.name))
                if processor.name == name and len(processor.sockets) == 1:
                    of_processors.append(address)
                elif socket.name == name:
                    of_tasks.append(address)

    addresses = of_processors or of_tasks
    _refuse_several(name, addresses)
    if not addresses:
        return text
    return addresses[0] if network else split_address(addresses[0])[1]


def _refuse_several(name: str, addresses: Sequence[Address]) -> None:
    if len(addresses) > 1:
        is_one_network = len({network_in(address) for address in addresses}) == 1
        names = [split_address(address)[1] if is_one_network else address for address in addresses]
        raise InvalidInput(
            f'{len(names)} tasks are named "{name}": {first_of(names, 10)}',
            remedy=f"name one of them, such as {names[0]}",
        )


def missing_task(control: Control, network: str, name: str, error: NotFound) -> NotFound:
    """Return the error for a socket that does not exist, in the words of its user."""
    sockets = control.store.sockets.matching(network=network)
    if not (sockets or network or has_socket(name)):
        remedy = f"apply your app first: {apply_command(control.environment)} MODULE:APP"
        return NotFound("socket", name, noun="task", remedy=remedy)

    if network and not sockets and (control.environment or control.store.environments.of(network)):
        return _without_copy(control, network, name)
    if network and not sockets and words(control) == OF_APPS:
        return _in_unknown_app(control, network, name)
    if error.kind != "socket" or words(control, network) == OF_RECIPES:
        return error

    if inside := [socket for socket in sockets if name in (socket.processor, socket.network)]:
        remedy = f"name one of its tasks: {first_of([socket.spec.name for socket in inside], 10)}"
        return NotFound("socket", name, message=f'"{name}" is not a task', remedy=remedy)

    known = [socket.name if has_socket(name) else socket.spec.name for socket in sockets]
    near = nearest(name, known)
    return NotFound("socket", name, near=near, noun="task", remedy="flowctl ls tasks")


def _without_copy(control: Control, network: str, name: str) -> NotFound:
    """Return the error for a task whose app is not in the selected or named environment."""
    reason, remedy = no_copy(network).message, no_copy(network).remedy
    if control.environment not in ("", other := control.store.environments.of(network)):
        reason = f"environment {control.environment} is selected"
        remedy = f"add --environment {other or PRODUCTION}"
    return NotFound("socket", name, message=f'task "{name}" not found: {reason}', remedy=remedy)


def _in_unknown_app(control: Control, network: str, name: str) -> NotFound:
    known = {socket.network for socket in control.store.sockets.matching()}
    cause = missing_network(control, network, nearest(network, known))
    message = f'task "{name}" not found: {cause.message}'
    return NotFound("socket", name, message=message, remedy=cause.remedy)


def missing_processor(control: Control, network: str, name: str, error: NotFound) -> NotFound:
    """Return the error for a processor that does not exist; the name may be a task or a network."""
    sockets = control.store.sockets.matching(network=network)
    for socket in sockets:
        if name in (socket.name, socket.spec.name):
            noun = words(control, socket.network).socket
            remedy = f'{name} is a {noun}; name its processor, "{socket.processor}"'
            return NotFound("processor", name, near=error.near, remedy=remedy)

    if names := [processor.name for processor in control.store.flows.processors(name)]:
        noun = with_article(words(control, name).network)
        remedy = f"{name} is {noun}; name one of its processors: {first_of(names, 10)}"
        return NotFound("processor", name, near=error.near, remedy=remedy)

    near = "" if error.near else nearest(name, [socket.spec.name for socket in sockets])
    if near and words(control, network) == OF_APPS:
        noun = "task or processor"
        return NotFound("processor", name, near=near, noun=noun, remedy="flowctl ls tasks")
    return error
