"""Find and list sockets and their tasks, and replace the code of tasks."""

from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec.structs import replace

from flowctl.base.text.environments import original_of
from flowctl.errors import Denied, InvalidInput, NotFound
from flowctl.model.addresses import (
    QueueName,
    address_of,
    address_of_queue,
    has_socket,
    name_in_prefix,
    named_queue,
    network_of,
    queue_prefix,
    socket_name,
    socket_of,
    socket_prefix,
    split_name,
)
from flowctl.model.calls.canvas import START
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Socket, Task
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
from flowctl.services.object_names import scope, split
lazy from flowctl.services import change_log, task_lookup
lazy from flowctl.services.networks.embedded import entry as embedded_entry

if TYPE_CHECKING:
    from flowctl.model.calls.call_queries import CallFilter


def find(control: Control, address: str) -> Socket:
    """Return the socket that a user names.

    A name without a dot is a processor with one socket, or else a task: `price` for `tasks.price`.
    If the processor stands for a network, this is the copied socket that values enter by.

    Raises:
        NotFound: there is none; the message offers the nearest name.
        InvalidInput: the name fits several.
    """
    try:
        return _find_by_processor(control, address)
    except NotFound as error:
        network, name = split(control, address)
        task = None if has_socket(name) else task_lookup.named(control, network, name)
        if task is None or _led_elsewhere(control, address, task):
            raise task_lookup.missing_task(control, network, name, error) from None
        return task


def as_task(control: Control, address: str) -> Socket | None:
    """Return the task with this short name, for a command that also takes processors.

    None if it is the name of a processor, or of nothing.

    Raises:
        InvalidInput: several tasks have the name.
    """
    network, name = split(control, address)
    if has_socket(name) or control.store.sockets.matching(network=network, processor=name):
        return None
    try:
        socket = find(control, address)
    except NotFound:
        return None
    return socket if socket.spec.name == name and not _is_network(control, network, name) else None


def _is_network(control: Control, network: str, name: str) -> bool:
    """Return whether a processor of this name stands for a network; it has no sockets."""
    return any(processor.name == name for processor in control.store.flows.processors(network))


def in_filter(control: Control, call_filter: CallFilter) -> CallFilter:
    """Return a filter in which the socket has the name of its records, and the network is separate.

    An unknown name stays, since the records of removed sockets and of patterns have such names.

    Raises:
        InvalidInput: several tasks have the name.
    """
    if not call_filter.socket:
        return call_filter
    network, name = split_name(call_filter.socket)
    network = network or call_filter.network
    reader = control.store.sockets
    if not has_socket(name) and not reader.matching(network=network, name=socket_name(name, START)):
        with suppress(NotFound):
            name = find(control, address_of(network, name) if network else name).name
    return replace(call_filter, network=network, socket=name)


def _led_elsewhere(control: Control, address: str, task: Socket) -> bool:
    """Return whether the name of a task is also the former name of another socket's processor."""
    try:
        return _find_by_processor(control, present_address(control, address)).id != task.id
    except NotFound:
        return False


def _find_by_processor(control: Control, address: str) -> Socket:
    network, name = split(control, address)
    if not has_socket(name):
        of_processor = control.store.sockets.matching(network=network, processor=name)
        of_processor = control.store.environments.originals_first(
            of_processor, attrgetter("network")
        )
        if len(of_processor) == 1:
            return of_processor[0]
        if of_processor:
            first = socket_name(name, of_processor[0].spec.name)
            raise NotFound(
                "socket", name, near=first, remedy=f"{name} has {len(of_processor)} sockets"
            )
    elif len(named := control.store.sockets.matching(network=network, name=name)) == 1:
        return named[0]
    try:
        return control.store.flows.socket(name, network)  # its errors say what is wrong
    except NotFound:
        if entry := embedded_entry(control, network, name):
            return entry
        raise


def find_target(control: Control, address: str) -> Socket:
    """Return the socket for a send, as `find` does; a former address leads to the present one."""
    try:
        return _refuse_unnamed_copy(control, address, find(control, address))
    except NotFound as error:
        if (present := present_address(control, address)) == address:
            raise
        with suppress(NotFound):
            return find(control, present)
        raise error from None


def _refuse_unnamed_copy(control: Control, address: str, socket: Socket) -> Socket:
    """Return a socket, unless a sender of production would reach a copy by a short name."""
    environment = control.store.environments.of(socket.network)
    if not environment or control.networks or split(control, address).network:
        return socket
    if not control.store.sockets.matching(network=original_of(socket.network)):
        return socket
    message = f'"{address}" exists only in environment {environment}'
    raise NotFound("socket", address, message=message, remedy=f"add --environment {environment}")


def present_address(control: Control, address: str) -> str:
    """Return the present address of a socket or processor that was renamed or moved.

    Any other address is returned unchanged.
    """
    network, name = split(control, address)
    history = control.store.renaming.history()
    networks = (
        {network} if network else {network_of(renaming.old) for renaming in history.renamings}
    )
    inner = name if has_socket(name) else socket_prefix(name)
    former = {named_queue(home, inner) for home in networks}
    candidates = {history.present(old) for old in former} - former
    if network and not candidates:  # it may have been renamed before its network was
        spans = history.spans(queue_prefix(network))
        earlier = {history.present(QueueName(span.name + inner), span.until) for span in spans}
        candidates = {new for new in earlier if new.startswith(queue_prefix(network))} - former
    # An address without a network stays valid if only its network was renamed.
    candidates = {new for new in candidates if network or socket_of(new) != inner}
    return name_in_prefix(address_of_queue(candidates.pop())) if len(candidates) == 1 else address


def as_shown(control: Control, socket: Socket) -> Socket:
    """Return a socket without its ID if that would let the user call it without the right.

    A webhook from before 0.7.0 has the ID as its address until that is replaced.
    """
    if socket.spec.webhook is None or socket.spec.webhook.secrets():
        return socket
    try:
        control.may_send(socket.network, socket.name)
    except Denied:
        return replace(socket, id="")
    return socket


def of_function(control: Control, module: str, task: str, network: str = "") -> Socket:
    """Return the socket that runs the function `task` of `module` or `module:Class`.

    If several do, the first by name is returned, since all run the same code.

    Raises:
        NotFound: no socket runs it; the message offers the nearest function.
    """
    named = scope(control, network)
    modules = {
        (processor.network, processor.name): processor.spec.source.module
        for processor in control.store.flows.processors(named)
    }

    known = []
    sockets = control.store.environments.originals_first(
        control.store.flows.sockets(named), attrgetter("network")
    )
    for socket in sorted(sockets, key=attrgetter("network", "name")):
        other, _, function = socket.spec.task.rpartition(":")
        module_path = other or modules.get((socket.network, socket.processor), "")
        if function == task and module in (module_path, module_path.partition(":")[0]):
            return socket
        known.append(f"{module_path}.{function}")

    name = f"{module}.{task}"
    raise NotFound("function", name, near=nearest(name, known), remedy="flowctl ls sockets")


def list_sockets(control: Control, network: str = "", processor: str = "") -> list[Socket]:
    """Return sockets: all, or those of a network, a processor."""
    return control.store.sockets.matching(network=scope(control, network), processor=processor)


def of_applications(control: Control, framework: str) -> dict[str, dict[str, Socket]]:
    """Return the sockets of the processors whose source has the key `framework`.

    They are keyed by network and name.
    """
    reader = control.store.sockets
    processors = reader.application_processors(framework)
    return {
        network: {
            socket.name: socket
            for socket in reader.matching(network=network)
            if (network, socket.processor) in processors
        }
        for network in {network for network, _ in processors}
    }


def task(control: Control, address: str) -> tuple[Task, list[Socket]]:
    """Return the task `processor.function` (or `function`) and the sockets that use it.

    Raises:
        NotFound: no worker has loaded such a task.
        InvalidInput: several processors have a task of this name.
    """
    network, name = split(control, address)
    users = [
        socket
        for socket in list_sockets(control, network)
        if socket.task and name in (socket.task.name, f"{socket.processor}.{socket.task.name}")
    ]
    if not users and has_socket(name):  # its function has another name, or is not loaded
        users = control.store.sockets.matching(network=network, name=name)

    users = control.store.environments.originals_first(users, attrgetter("network"))
    owners = sorted({address_of(user.network, user.processor) for user in users})
    if len(owners) > 1:
        raise InvalidInput(
            f"{len(owners)} processors have a task {name}: {', '.join(owners)}",
            remedy=f"name one, such as {owners[0]}.{name.rpartition('.')[2]}",
        )

    if not users and (named := as_task(control, address)):
        users = [named]
    if not users:
        known = [socket.task.name for socket in list_sockets(control, "") if socket.task]
        raise NotFound("task", name, near=nearest(name, known), remedy="flowctl ls tasks")

    if users[0].task is None and not users[0].spec.task:  # such as an approval
        remedy = f"flowctl show processor {address_of(users[0].network, users[0].processor)}"
        raise NotFound("task", name, message=f"{name} has no function", remedy=remedy)
    if users[0].task is None:
        message = f"no worker has loaded the code of task {name}"
        raise NotFound("task", name, message=message, remedy=f"flowctl why {address}")

    return users[0].task, users


def override(control: Control, name: str, code: str) -> Task:
    """Replace the code of a task; empty code restores the original."""
    control.refuse_readonly()
    loaded, users = task(control, name)
    network = users[0].network
    name = socket_name(loaded.processor, loaded.name)
    control.may_write(Right.DEVELOP, network)

    change_log.record_network_change(
        control,
        network,
        "update",
        f"flowctl update task {name}" + ("" if code else " --reset"),
        lambda: control.store.flows.override_code(network, loaded.processor, loaded.name, code),
        changes=[loaded.processor],
        restarted=loaded.processor
        if code == loaded.code
        else "",  # otherwise a difference shows it
        everything=True,
    )
    return loaded
