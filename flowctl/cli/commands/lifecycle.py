"""`start`, `stop`, `pause`, `resume`, `restart` and `scale` for processors, `kill` for workers.

`pause` and `resume` also take single sockets. Whole networks are in `networks`.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.base.text.formatting import first_of
from flowctl.cli.commands.agents import request_agents_and_wait
from flowctl.cli.commands.networks import request_networks
from flowctl.cli.frame.batch import existing_names, for_each
from flowctl.cli.frame.completion import (
    complete_processor,
    complete_task_or_processor,
    complete_worker,
)
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Interrupt, Processors, Timeout, Wait, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import has_socket
from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor, Socket
from flowctl.output.render.basics.kinds import address, is_kind, kind_of
from flowctl.output.render.basics.table import builtin, to_document
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
from flowctl.services.object_names import split
lazy from flowctl.cli.frame import given_network
lazy from flowctl.planning import socket_state
lazy from flowctl.services import operations
lazy from flowctl.services.cluster import (
    fleet,
    health,
    locks,
    processors,
    running_calls,
    socket_pauses,
)
lazy from flowctl.services.networks import networks, sockets

Done = Callable[[Processor, str], str]
"""Return the message for a changed processor; the second argument describes its state."""
_Pausable = Annotated[
    list[str],
    argument(
        Names.PROCESSORS,
        "NAME...",
        "Tasks or processors; or `app` (also `network`) and the names of whole apps.",
        complete_task_or_processor,
    ),
]
_PAUSING = ("pause", "resume")
"""The operations that also apply to single sockets."""
_SOCKET_KINDS = ("socket", "sockets", "task", "tasks")


def _resume_message(processor: Processor, now: str) -> str:
    return (
        f"{now}; still paused: {first_of(processor.paused_sockets)}"
        if processor.paused_sockets
        else now
    )


def _state(_processor: Processor, now: str) -> str:
    return now


def _restart_message(processor: Processor, now: str) -> str:
    commit = (
        f" with commit {processor.spec.source.commit[:12]}" if processor.spec.source.commit else ""
    )
    return f"{processor.name} is restarting{commit}" if _keeps_workers(processor) else now


def _verb(verb: str, example: str, text: str, done: Done = _state) -> typer.Typer:
    """Return the command of an operation that has no arguments but the processors."""
    app = command_app()
    is_for_agents = any(
        verb in operation.verbs and "agent" in operation.kinds
        for operation in operations.OPERATIONS
    )

    def request(
        ctx: typer.Context, names: list[str], wait: bool, timeout: str, force: bool
    ) -> None:
        if is_for_agents and (agents := _agents(names)):
            _ignore_network(session_of(ctx))
            request_agents_and_wait(ctx, agents, verb, wait=wait, timeout=timeout, force=force)
        elif _are_networks(ctx, names):
            request_networks(ctx, names[1:], verb, wait=wait, timeout=timeout, force=force)
        else:
            _act(ctx, names, verb, done, wait=wait, timeout=timeout, force=force)

    def run(
        ctx: typer.Context, names: Processors, wait: Wait = False, timeout: Timeout = ""
    ) -> None:
        request(ctx, names, wait, timeout, False)

    def run_ending(
        ctx: typer.Context,
        names: Processors,
        wait: Wait = False,
        timeout: Timeout = "",
        force: Interrupt = False,
    ) -> None:
        request(ctx, names, wait, timeout, force)

    def run_pausing(
        ctx: typer.Context, names: _Pausable, wait: Wait = False, timeout: Timeout = ""
    ) -> None:
        request(ctx, names, wait, timeout, False)

    # Typer derives the options from the signature, so each set of options has a function.
    command: Callable[..., None] = run_pausing if verb in _PAUSING else run
    if verb in running_calls.ENDING:
        command = run_ending
    app.command(verb, Changes.SELECTED, epilog=example, help=text)(command)
    return app


start_app = _verb(
    "start",
    "flowctl start app shop\nflowctl start tasks --wait",
    "Start apps or processors.",
    _resume_message,
)
stop_app = _verb(
    "stop",
    "flowctl stop app shop --wait\nflowctl stop tasks",
    "Stop apps or processors.\n\n"
    "Running calls finish first, however long they take; queues keep incoming messages.",
)
pause_app = _verb(
    "pause",
    "flowctl pause charge\nflowctl pause app shop",
    "Pause tasks, processors or apps: their workers keep running but start no new calls of them.\n"
    "\n"
    "Running calls finish, and all others wait. "
    "A task stays paused until it is resumed by its own name.",
)
resume_app = _verb(
    "resume",
    "flowctl resume charge\nflowctl resume app shop",
    "Resume paused tasks, processors or apps.",
    _resume_message,
)
restart_app = _verb(
    "restart",
    "flowctl restart app shop\nflowctl restart tasks --wait --timeout 5m",
    "Restart the workers of apps or processors after their running calls.\n\n"
    "A processor with a git branch as its source also gets the latest commit, "
    "if you may change code.",
    _restart_message,
)
scale_app = command_app()
kill_app = command_app()


@scale_app.command(
    "scale",
    Changes.SELECTED,
    epilog="flowctl scale tasks=4\nflowctl scale tasks=+2 pages=-1 --wait",
)
def scale(
    ctx: typer.Context,
    amounts: Annotated[
        list[str],
        argument(
            Names.OBJECT,
            "PROCESSOR=N...",
            "New concurrency, absolute (tasks=4) or relative (tasks=+2, tasks=-1).",
            complete_processor,
        ),
    ],
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Set the concurrency of processors: the maximum number of calls at the same time on all hosts.

    The tasks of an app share the processor `tasks`, unless they name another. The next
    `flowctl apply` sets the concurrency of the app or recipe again.
    """
    targets = dict(_amount(text) for text in amounts)
    if len(targets) < len(amounts):
        raise InvalidInput("a processor is given twice", remedy="give each processor once")

    def describe_result(processor: Processor, now: str) -> str:
        message = f"{processor.name} scaled to concurrency {processor.spec.concurrency}"
        return message if _keeps_workers(processor) else f"{message}; {now}"

    _act(ctx, list(targets), "scale", describe_result, wait=wait, timeout=timeout, amounts=targets)


@kill_app.command("kill", Changes.SELECTED, epilog="flowctl kill host1.shop.price.worker.1 --yes")
def kill(
    ctx: typer.Context,
    names: Annotated[
        list[str], argument(Names.OBJECT, "WORKER...", "Names of workers.", complete_worker)
    ],
    yes: Yes = False,
) -> None:
    """Kill workers with SIGKILL.

    Their agents start replacements immediately, which run the interrupted calls again. A worker
    that waits for its calls in order to stop or restart first gives them five seconds to clean up.
    """
    session = session_of(ctx)
    operation = operations.find("kill", "worker")
    names = [name.removeprefix("worker/") for name in names]
    with session.control() as control:
        if existing := existing_names(names, partial(fleet.worker, control)):
            question = (
                f"Kill {', '.join(existing)}? Their running calls start again on other workers."
            )
            session.confirm(question, yes=yes)

        def kill_worker(name: str) -> None:
            worker: Worker = operation.run(control, name, "")
            message = f"worker {name}: requested agent {worker.agent} to kill process {worker.pid}"
            show_done(session.flags, "worker", name, message, builtin(worker))

        for_each(names, kill_worker)


def _amount(text: str) -> tuple[str, str]:
    """Parse `PROCESSOR=N`."""
    name, equals, amount = text.partition("=")
    if not equals or not name or not amount:
        raise InvalidInput(
            f'expected PROCESSOR=N, got "{text}"',
            remedy="write tasks=4, tasks=+2 or tasks=-1; the tasks of an app share `tasks`",
        )
    return _bare(name), amount


def _keeps_workers(processor: Processor) -> bool:
    return not socket_state.find_obstacles(processor, among=socket_state.STOPS)


def _act(
    ctx: typer.Context,
    names: list[str],
    verb: str,
    done: Done,
    *,
    wait: bool,
    timeout: str,
    force: bool = False,
    amounts: Mapping[str, str] = {},
) -> None:
    """Apply an operation to processors or sockets, report each, and wait if requested."""
    operation = operations.find(verb, "processor")
    session = session_of(ctx)
    names = _without_kind(verb, names)
    limit = seconds(timeout)
    with session.control(timeout=limit) as control:
        changed: list[Processor] = []
        sockets: list[Socket] = []
        since = health.before(control) if wait else health.NOTHING_BEFORE

        def change(name: str) -> None:
            if verb in _PAUSING and (socket := _socket_address(control, verb, _bare(name))):
                sockets.append(_request_socket(session, control, verb, socket))
                return

            run = partial(operation.run, control, _bare(name), amounts.get(name, ""))
            processor: Processor = (
                running_calls.run_and_interrupt(control, "processor", _bare(name), run)
                if force
                else run()
            )
            changed.append(processor)

            now = health.check_progress(control, processor.network, processor.name).sentence
            sentence = f"processor {done(processor, now)}"
            (shown,) = locks.with_locks(control, [processor])
            show_done(session.flags, "processor", processor.name, sentence, to_document(shown))

            if awaited := running_calls.describe_awaited(
                control, verb, "processor", _bare(name), force=force
            ):
                print_message(session.flags, awaited)

        try:
            for_each(names, change)
        finally:
            # Also if some names have failed: the others were changed.
            if wait and changed:
                _wait(session, control, changed, since, limit)
            if wait and sockets:
                _wait_for_sockets(session, control, sockets, limit)


def _are_networks(ctx: typer.Context, names: list[str]) -> bool:
    """Return whether the names are `network NAME...` or `app NAME...`.

    `network/price` is a processor, and so is `app` if one has that name.
    """
    if len(names) < 2 or names[0] not in ("network", "app"):
        return False
    if names[0] == "network":
        return True
    with session_of(ctx).control() as control:
        return all(processor.name != "app" for processor in processors.list_processors(control))


def _without_kind(verb: str, names: list[str]) -> list[str]:
    """Return the names in `processor NAME...`; those in `socket NAME...` as addresses."""
    kind = kind_of(names[0]) if len(names) > 1 and is_kind(names[0]) else ""
    if kind == "processor":
        return names[1:]
    # An App's processor is called `tasks`.
    if verb in _PAUSING and kind in ("socket", "task") and names[0] != "tasks":
        return [f"socket/{name}" for name in names[1:]]
    return names


def _wait(
    session: Session, control: Control, changed: list[Processor], since: health.Before, limit: float
) -> None:
    outcome = health.await_processors(
        control,
        [(processor.network, processor.name) for processor in changed],
        since=since,
        timeout=limit,
        on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
    )
    print_message(session.flags, outcome)


def _agents(names: list[str]) -> list[str]:
    """Return the names in `agent NAME...` or `agent/NAME...`, or an empty list for processors."""
    head = names[0].partition("/")[0]
    if not is_kind(head) or kind_of(head) != "agent" or names == [head]:
        return []
    targets = address(names)
    if any(kind != "agent" for kind, _ in targets):
        raise InvalidInput(
            "agents cannot be combined with others", remedy="use one command for each"
        )
    return [name for _, name in targets]


def _ignore_network(session: Session) -> None:
    if session.flags.network:
        given_network.ignore(session, "on agents")


def _bare(name: str) -> str:
    """Return the address of a processor without a leading kind."""
    head, slash, rest = name.partition("/")
    return rest if slash and head in ("processor", "processors", "proc", "procs") else name


def _socket_address(control: Control, verb: str, word: str) -> str:
    """Return the address of the socket that a word names; empty if it may name a processor.

    Raises:
        NotFound: it is the name that Celery has for a task.
    """
    head, slash, rest = word.partition("/")
    # `tasks/price` is a processor of the network `tasks`.
    if (
        slash
        and head in _SOCKET_KINDS
        and head not in [record.name for record in networks.list_networks(control)]
    ):
        return rest

    if task := sockets.as_task(control, word):
        return task.address

    try:
        (sockets.find if has_socket(word) else processors.find)(control, word)
    except NotFound as error:
        network, name = split(control, word)
        if meant := [
            socket.address
            for socket in sockets.list_sockets(control, network)
            if name == socket.spec.task
        ]:
            remedy = f"for the task: flowctl {verb} {' '.join(meant)}"
            raise NotFound(error.kind, name, remedy=remedy) from error

    return word if has_socket(word) else ""


def _request_socket(session: Session, control: Control, verb: str, address: str) -> Socket:
    """Pause or resume a socket, and print its state."""
    socket: Socket = operations.find(verb, "socket").run(control, address, "")
    document = builtin(sockets.as_shown(control, socket))
    show_done(
        session.flags, "socket", socket.name, socket_pauses.describe(control, socket), document
    )
    return socket


def _wait_for_sockets(
    session: Session, control: Control, changed: Sequence[Socket], limit: float
) -> None:
    """Wait until the workers of these sockets have read the change."""
    outcome = socket_pauses.await_workers(
        control,
        changed,
        limit,
        lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
    )
    print_message(session.flags, outcome)
