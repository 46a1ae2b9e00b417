"""`add`: add one object, with the checks of a recipe."""

from pathlib import Path
from typing import Annotated, Any
lazy import shlex

import typer
from msgspec.structs import replace

from flowctl.cli.commands.recipe import warn
from flowctl.cli.frame.completion import complete_agent, complete_processor, complete_socket
from flowctl.cli.frame.effects import Changes, Names, Purpose, UnusedWith, UnusedWithout, argument
from flowctl.cli.frame.kinds import KindGroup
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.options import (
    ByRun,
    CodeFile,
    Cron,
    Interval,
    JoinRule,
    Module,
    Schemas,
    canvas_of,
    field_options,
    schedule_of,
    schemas_of,
    with_given,
    with_join,
    with_plug_options,
)
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.session import Session, read_code, session_of
from flowctl.errors import Conflict, InvalidInput
from flowctl.model.addresses import (
    SocketReference,
    address_of,
    has_network,
    reference_to,
    socket_name,
)
from flowctl.model.calls.canvas import CanvasKeys
from flowctl.model.networks.flow import (
    DeploymentSpec,
    PlugKind,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.networks.naming import plug_name
from flowctl.model.networks.nodes import SOURCELESS, ProcessorType
from flowctl.model.states import GONE
from flowctl.model.synonyms import option
from flowctl.recipe.load.build import default_module
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control
from flowctl.services.object_names import the_network
lazy from flowctl.services.cluster import fleet, processors
lazy from flowctl.services.networks import network_edits
lazy from flowctl.services.networks import sockets as socket_records

app = command_app(cls=KindGroup)

Type = Annotated[
    ProcessorType,
    typer.Option("--type", help="See `flowctl explain processors.type`."),
    Purpose.NARROWS,
]
Folder = Annotated[
    str,
    typer.Option("--path", help="Folder that contains the module (default: the current one)."),
    UnusedWith("--code"),
    UnusedWithout("--module", "--git", "--command"),
]
Repository = Annotated[
    str, typer.Option("-g", "--git", help="URL of the git repository that contains the module.")
]
Program = Annotated[
    str,
    typer.Option(
        "--command",
        help="Program to run instead of Python; reads and writes one JSON line per call.",
    ),
]
First = Annotated[
    list[str] | None,
    typer.Option("--socket", help="Socket to add, as NAME or NAME=TASK (repeatable)."),
    Purpose.NARROWS,
]


@app.command(
    "processor",
    Changes.NEW,
    epilog=(
        "flowctl add processor price --module shop.price --socket total\n"
        "flowctl add processor parse --git https://git.example.org/shop.git --module shop.parse"
    ),
)
@field_options(
    ProcessorSpec,
    "concurrency retry_max retry_backoff retry_on timeout requirements env host "
    "description socket type_ steps final size errors",
    CanvasKeys,
    is_new=True,
)
def processor(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.OBJECT, "NAME", "Name of the new processor.")],
    module: Annotated[Module, UnusedWith("--command")] = "",
    path: Folder = "",
    git: Repository = "",
    ref: Annotated[
        str,
        typer.Option("--ref", help="Branch, tag or commit of the repository."),
        UnusedWithout("--git"),
    ] = "",
    code: CodeFile = "",
    command: Program = "",
    socket: First = None,
    type_: Type = ProcessorType.TASK,
    **given: Any,
) -> None:
    """Add a processor."""
    session = session_of(ctx)
    spec = ProcessorSpec(
        name=name,
        type=type_,
        source=_source(
            name, type_, module or "", path=path, git=git, ref=ref, code=code, command=command
        ),
    )

    spec = with_given(spec, given, is_new=True)
    sockets = sorted(map(_socket, socket or []), key=lambda socket_spec: socket_spec.name)
    spec = replace(
        spec,
        sockets=tuple(sockets),
        canvas=canvas_of(spec, given),
    )

    with session.control() as control:
        network = the_network(control)
        _apply(session, control, network, network_edits.with_processor(spec), "processor", name)


def _source(
    name: str,
    type_: ProcessorType,
    module: str,
    *,
    path: str,
    git: str,
    ref: str,
    code: str,
    command: str,
) -> Source:
    options = {"--git": git, "--code": code, "--command": command}
    given = [flag for flag, value in options.items() if value]
    if len(given) > 1:
        raise InvalidInput(f"give one of {' and '.join(given)}")
    if git:
        return Source(kind=SourceKind.GIT, url=git, ref=ref, path=path, module=module)
    if code:
        return Source(
            kind=SourceKind.CODE, code=read_code(code), module=module or default_module(name)
        )
    if command:
        folder = str(Path(path).absolute()) if path else ""
        return Source(kind=SourceKind.COMMAND, command=tuple(shlex.split(command)), path=folder)
    if not module and type_ in SOURCELESS:
        return no_source(name)
    if not module:
        raise InvalidInput("no code given", remedy="add --module, --git, --code or --command")
    return Source(kind=SourceKind.PATH, path=str(Path(path or ".").absolute()), module=module)


def _socket(text: str) -> SocketSpec:
    """Parse `NAME` or `NAME=TASK`."""
    name, _, task = text.partition("=")
    return SocketSpec(name=name, task=task)


@app.command(
    "socket",
    Changes.NEW,
    epilog=(
        "flowctl add socket price.total --task compute_total\n"
        "flowctl add socket price.refresh --interval 5m"
    ),
)
@field_options(
    SocketSpec,
    "cron interval payload routes schema wait_all join_mode by_run join_field join_timeout",
)
def socket(
    ctx: typer.Context,
    name: Annotated[
        str,
        argument(Names.OBJECT, "PROCESSOR.SOCKET", "Name of the new socket.", complete_processor),
    ],
    cron: Cron = "",
    interval: Interval = "",
    payload: Annotated[
        str, typer.Option("--payload", help="JSON that the schedule sends (default: null).")
    ] = "",
    schema: Schemas = None,
    join_mode: JoinRule = None,
    by_run: ByRun = None,
    **given: Any,
) -> None:
    """Add a socket to a processor."""
    session = session_of(ctx)
    owner, dot, short_name = name.rpartition(".")
    if not dot:
        raise InvalidInput(f'invalid socket "{name}"', remedy="write PROCESSOR.SOCKET")
    schedule = schedule_of(cron, interval, payload)
    spec = SocketSpec(name=short_name, schedule=schedule, schemas=schemas_of(schema or []))
    spec = with_join(with_given(spec, given, is_new=True), join_mode, by_run, given)
    with session.control() as control:
        record = processors.find(control, owner)
        change = network_edits.with_socket(record.name, spec)
        _apply(
            session, control, record.network, change, "socket", socket_name(record.name, short_name)
        )


@app.command(
    "plug",
    Changes.NEW,
    epilog=(
        "flowctl add plug parse.order price.total\n"
        "flowctl add plug price.total report.failure --on-error"
    ),
)
@field_options(PlugSpec, "on_error on_reject on_request route gather on_failure name allow_cycle")
def plug(
    ctx: typer.Context,
    source: Annotated[str, argument(Names.OBJECT, "SOURCE", "Socket that sends.", complete_socket)],
    target: Annotated[
        str, argument(Names.DESTINATION, "TARGET", "Socket that receives.", complete_socket)
    ],
    on_error: Annotated[
        bool, typer.Option("--on-error", help="Forward failures instead of results.")
    ] = False,
    on_reject: Annotated[
        bool, typer.Option("--on-reject", help="Forward values that a gate or approval rejects.")
    ] = False,
    on_request: Annotated[
        bool, typer.Option("--on-request", help="Report each call that waits at an approval.")
    ] = False,
    **given: Any,
) -> None:
    """Connect a socket to another: its results become the input of the target."""
    session = session_of(ctx)
    chosen = {PlugKind.ERROR: on_error, PlugKind.REJECT: on_reject, PlugKind.REQUEST: on_request}
    kind, *others = [kind for kind, is_chosen in chosen.items() if is_chosen] or [PlugKind.RESULT]
    if others:
        raise InvalidInput(f"give --on-{kind} or --on-{others[0]}, not both")
    with session.control() as control:
        network = the_network(control)
        start, end = (_end_of_plug(control, network, name) for name in (source, target))
        spec = with_plug_options(PlugSpec(source=start, target=end, kind=kind), given)
        _apply(session, control, network, network_edits.with_plug(spec), "plug", plug_name(spec))


def _end_of_plug(control: Control, network: str, name: str) -> SocketReference:
    task = socket_records.as_task(control, name if has_network(name) else address_of(network, name))
    if task is None:
        return reference_to(name)
    return task.name if task.network == network else task.address


@app.command(
    "deployment", Changes.NEW, epilog="flowctl add deployment price --agent host1 --concurrency 2"
)
def deployment(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.OBJECT, "PROCESSOR", "Processor to pin.", complete_processor)
    ],
    agent: Annotated[
        str, typer.Option("--agent", help="Agent to run on.", autocompletion=complete_agent)
    ],
    concurrency: Annotated[
        int, typer.Option("-c", *option("concurrency"), min=1, help="Concurrency on this agent.")
    ] = 1,
    own_name: Annotated[
        str, typer.Option("-d", "--name", help="Name of the deployment (default: PROCESSOR.AGENT).")
    ] = "",
) -> None:
    """Pin part of the concurrency of a processor to an agent."""
    session = session_of(ctx)

    with session.control() as control:
        record = processors.find(control, name)
        host = fleet.agent(control, agent)
        deployment_name = own_name or f"{record.name}.{agent}"
        spec = DeploymentSpec(
            name=deployment_name, processor=record.name, agent=agent, concurrency=concurrency
        )

        _apply(
            session,
            control,
            record.network,
            network_edits.with_deployment(spec),
            "deployment",
            deployment_name,
        )

        if host.status in GONE:
            print_message(session.flags, f"not running yet: {fleet.describe_effect(host)}")


@app.command("network", Changes.NEW, epilog="flowctl add network shop")
def network(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.NETWORK, "NAME", "Name of the new network.")],
) -> None:
    """Add an empty network."""
    session = session_of(ctx)
    with session.control() as control:
        planned = network_edits.edit(control, name, lambda spec: spec, may_create=True)
        if not planned.changes.new:
            raise Conflict(
                f'network "{name}" already exists', remedy="use `flowctl apply` to change it"
            )
        network_edits.carry_out(control, planned)
    _show_added(session, "network", name, {})


def _apply(
    session: Session,
    control: Control,
    network: str,
    change: network_edits.Edit,
    kind: str,
    name: str,
) -> None:
    """Carry out an edit of a network, which may be new, and report the added object."""
    planned = network_edits.carry_out(
        control, network_edits.edit(control, network, change, may_create=True)
    )
    warn(session, [planned])
    if planned.changes.new:
        print_message(session.flags, f"network {network} created")
    _show_added(session, kind, name, {"network": network})


def _show_added(session: Session, kind: str, name: str, document: dict[str, Any]) -> None:
    show_done(session.flags, kind, name, f"{kind} {name} added", document)
