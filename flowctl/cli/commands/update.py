"""`update`: change single properties of an object."""

from functools import partial
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from flowctl.cli.commands.recipe import warn
from flowctl.cli.frame.completion import complete_processor, complete_socket
from flowctl.cli.frame.effects import Changes, Names, UnusedWithout, argument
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
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, read_code, session_of
from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import CanvasKeys
from flowctl.model.networks.flow import (
    PlugSpec,
    ProcessorSpec,
    Socket,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.output.render.networks.changes import plan_document
from flowctl.recipe.changes.change_text import summary
from flowctl.recipe.load.build import default_module
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
lazy from flowctl.services.cluster import health, processors
lazy from flowctl.services.networks import network_edits, plugs, sockets, tasks, webhook_addresses

app = command_app(cls=KindGroup)

Maybe = str | None
Processor = Annotated[
    str, argument(Names.OBJECT, "NAME", "Name of the processor.", complete_processor)
]


@app.command(
    "processor",
    Changes.SELECTED,
    epilog=(
        "flowctl update processor price --timeout 30s --retries 3\n"
        "flowctl update processor price --env LEVEL=debug --wait"
    ),
)
@field_options(
    ProcessorSpec,
    "requirements concurrency retry_max retry_backoff retry_on steps final size errors "
    "timeout env host description wait wait_timeout",
    CanvasKeys,
)
def processor(
    ctx: typer.Context,
    name: Processor,
    module: Module = None,
    git: Annotated[Maybe, typer.Option("-g", "--git", help="URL of the git repository.")] = None,
    ref: Annotated[
        Maybe, typer.Option("--ref", help="Branch, tag or commit of the repository.")
    ] = None,
    code: CodeFile = "",
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the change is complete.")
    ] = False,
    wait_timeout: Annotated[
        str,
        typer.Option(
            "--wait-timeout",
            metavar="TIME",
            help="Maximum time for --wait (default: no limit); --timeout is that of each call.",
        ),
        UnusedWithout("--wait"),
    ] = "",
    **given: Any,
) -> None:
    """Change a processor.

    New code, packages or environment variables restart its executors.
    """
    session = session_of(ctx)
    limit = seconds(wait_timeout)
    if code and (git or ref):
        raise InvalidInput(f"give --code or {'--git' if git else '--ref'}, not both")
    text = read_code(code) if code else None

    with session.control(timeout=limit) as control:
        record = processors.find(control, name)
        spec = _with_source(record.spec, module=module, git=git, ref=ref, code=text)
        canvas = canvas_of(spec, given)
        desired = replace(with_given(spec, given), canvas=canvas)

        change = network_edits.with_processor_changed(record.spec, desired)
        planned = network_edits.edit(control, record.network, change)
        since = health.before(control, record.network)
        _carry_out(session, control, planned, "processor", record.name)

        if wait:
            outcome = health.await_processors(
                control,
                [(record.network, record.name)],
                since=since,
                timeout=limit,
                on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
            )
            print_message(session.flags, outcome)


def _with_source(
    spec: ProcessorSpec, *, module: Maybe, git: Maybe, ref: Maybe, code: Maybe
) -> ProcessorSpec:
    if code is not None:
        present_module = spec.source.module if spec.source.kind is SourceKind.CODE else ""
        module_name = module or present_module or default_module(spec.name)
        return replace(spec, source=Source(kind=SourceKind.CODE, code=code, module=module_name))
    given = {"module": module, "url": git, "ref": ref}
    changes = {key: value for key, value in given.items() if value is not None}
    if (git or ref) and spec.source.kind is not SourceKind.GIT:
        raise InvalidInput(
            f"the code of {spec.name} is not in a git repository",
            remedy="change the recipe and apply it",
        )
    return replace(spec, source=replace(spec.source, **changes)) if changes else spec


@app.command(
    "socket",
    Changes.SELECTED,
    epilog=(
        "flowctl update socket price.refresh --interval 10m\n"
        "flowctl update socket tasks.receive --new-address"
    ),
)
@field_options(
    SocketSpec,
    "cron interval unscheduled routes schema wait_all join_mode by_run join_field join_timeout",
)
def socket(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.OBJECT, "NAME", "Name of the socket.", complete_socket)],
    cron: Cron = "",
    interval: Interval = "",
    unscheduled: Annotated[
        bool, typer.Option("--no-schedule", help="Remove the schedule.")
    ] = False,
    schema: Schemas = None,
    join_mode: JoinRule = None,
    by_run: ByRun = None,
    new_address: Annotated[
        bool,
        typer.Option("--new-address", help="Replace the address of its webhook; cannot be undone."),
    ] = False,
    yes: Yes = False,
    **given: Any,
) -> None:
    """Change a socket."""
    session = session_of(ctx)
    if unscheduled and (cron or interval):
        raise InvalidInput("give a schedule or --no-schedule, not both")

    with session.control() as control:
        record = sockets.find(control, name)
        schedule = None if unscheduled else record.spec.schedule
        if times := schedule_of(cron, interval):
            schedule = replace(schedule or times, cron=times.cron, every=times.every, at="")

        desired = replace(
            with_join(with_given(record.spec, given), join_mode, by_run, given),
            schedule=schedule,
            schemas=record.spec.schemas | schemas_of(schema or []),
        )

        if new_address:
            if desired != record.spec:
                raise InvalidInput("give --new-address or other changes, not both")
            _replace_address(session, control, record, yes=yes)
            return

        change = network_edits.with_socket(record.processor, desired, was=record.spec)
        planned = network_edits.edit(control, record.network, change)
        _carry_out(session, control, planned, "socket", record.name)


def _replace_address(session: Session, control: Control, socket: Socket, *, yes: bool) -> None:
    if socket.spec.webhook:
        question = (
            f"Replace the address of {socket.name}? Its senders get 404 until they use the new one."
        )
        session.confirm(question, yes=yes)
    path = webhook_addresses.replace_address(control, socket)
    sentence = f"webhook {socket.name}: POST {path} (flowctl serve)"
    show_done(session.flags, "socket", socket.name, sentence, {"webhook": path})


@app.command(
    "plug",
    Changes.SELECTED,
    epilog="flowctl update plug parse.order-price.total --target price.subtotal",
)
@field_options(PlugSpec, "argument route gather on_failure name force")
def plug(
    ctx: typer.Context,
    plug_name: Annotated[str, argument(Names.OBJECT, "NAME", "Name of the plug.")],
    force: Annotated[
        bool, typer.Option("--force", help="Continue even if messages remain in the old queue.")
    ] = False,
    **given: Any,
) -> None:
    """Change a plug; applies from the next result on."""
    session = session_of(ctx)
    with session.control() as control:
        record = plugs.find(control, plug_name)
        change = network_edits.with_plug_changed(
            record.name, partial(with_plug_options, given=given)
        )
        planned = network_edits.edit(control, record.network, change)
        _carry_out(session, control, planned, "plug", record.name, force=force)


@app.command(
    "task",
    Changes.SELECTED,
    epilog="flowctl update task price.total < total.py\nflowctl update task price.total --reset",
)
def task(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.OBJECT, "PROCESSOR.FUNCTION", "Task, the function of a socket.")
    ],
    reset: Annotated[bool, typer.Option("--reset", help="Restore the original code.")] = False,
) -> None:
    """Override the code of a task with code from stdin; the source file stays unchanged."""
    session = session_of(ctx)
    code = "" if reset else read_code("-")
    with session.control() as control:
        record = tasks.override(control, name, code)
    outcome = "restored to its original code" if reset else "overridden"
    show_done(session.flags, "task", record.name, f"task {record.name} {outcome}", {})


def _carry_out(
    session: Session, control: Control, planned: Plan, kind: str, name: str, *, force: bool = False
) -> None:
    network_edits.carry_out(control, planned, force=force)
    warn(session, [planned])
    document = plan_document(planned.changes, planned.waiting, planned.revision)
    message = (
        "nothing to change" if planned.changes.is_empty else summary(planned.changes, applied=True)
    )
    sentence = f"{kind} {name}: {message}"
    show_done(session.flags, kind, name, sentence, document)
