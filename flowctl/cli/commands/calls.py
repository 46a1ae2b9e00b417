"""`call`, `send` and `result`: make calls and read them.

A `timeout_seconds` of 0 means no limit. The values of a generator with `stream` can be read while
it runs. `--each` is carried out by `frame/piping.py` for `call`, and by `frame/sending.py` for
`send`.
"""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.system.progress_lines import ProgressLines
from flowctl.cli.frame import piping, timing
from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.effects import Changes, Names, Purpose, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    item_writer,
    print_message,
    show_items,
    show_rows,
    warn_ignored,
)
from flowctl.cli.frame.parameters import SocketName, Timeout
from flowctl.cli.frame.payloads import Form, form_of, read_payloads
from flowctl.cli.frame.results import whole_result, write_result
from flowctl.cli.frame.sending import Sender, send_lines
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import CallFailed, InvalidInput, TimedOut
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.canvas import Node
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import NULL
from flowctl.model.ids import CallId, new_id
from flowctl.model.networks.flow import Socket
from flowctl.output.render.calls.call_tables import body_value
from flowctl.portable.tasks.sending import EMPTY_KEY
from flowctl.recipe.syntax.times import seconds
from flowctl.services.calls.replies import PendingCall, Requester
from flowctl.services.calls.results import RecordedCall, recorded_outcome
from flowctl.services.calls.stalled_calls import StallWatch
from flowctl.services.control import Control
lazy from flowctl.services.calls import balancing, calls, canvases, queued, streams

call_app = command_app()
send_app = command_app()
result_app = command_app()

Data = Annotated[
    str | None, argument(Names.VALUE, "[DATA|-]", "Input as JSON; - reads stdin (default: null).")
]
Text = Annotated[bool, typer.Option("--text", help="Treat the input as text instead of JSON.")]
Bytes = Annotated[bool, typer.Option("--bytes", help="Send the input as unmodified bytes.")]
Arguments = Annotated[
    list[str] | None,
    typer.Option("--arg", metavar="NAME=JSON", help="Value of one argument (repeatable)."),
    Purpose.SELECTS,
    Purpose.KEYED,
]
Each = Annotated[bool, typer.Option("--each", help="Make one call per line of the input.")]
Key = Annotated[
    str | None,
    typer.Option("--key", help="Idempotency key: if it is already on record, nothing runs again."),
]
RestartFailed = Annotated[
    bool,
    typer.Option(
        "--restart-failed",
        help="With --key, start again if the run of that key has failed or was cancelled.",
    ),
]
IsAsync = Annotated[
    bool, typer.Option("--async", help="Print the call ID without waiting; see `flowctl result`.")
]
Priority = Annotated[
    str,
    typer.Option(
        "--priority",
        metavar="high|normal|low",
        help="Priority of the call and of the later calls of its run (default: that of the task).",
    ),
]
SentTags = Annotated[
    list[str] | None,
    typer.Option(
        "--tag", metavar="NAME=VALUE", help="Tag of the run, for `flowctl find` (repeatable)."
    ),
    Purpose.NARROWS,
]
Expires = Annotated[
    str | None,
    typer.Option("--expires", help="Fail the call unless it starts within this time, such as 5m."),
]


@call_app.command(
    "call",
    Changes.NEW,
    epilog=(
        "flowctl call price '{\"id\": 7}'\nflowctl call 'parse.order | price.total' --timeout 30s"
    ),
)
def call(
    ctx: typer.Context,
    socket: SocketName,
    data: Data = None,
    text: Text = False,
    raw: Bytes = False,
    arg: Arguments = None,
    timeout: Timeout = "",
    key: Key = None,
    restart_failed: RestartFailed = False,
    priority: Priority = "",
    expires: Expires = None,
    tag: SentTags = None,
    each: Each = False,
    is_async: IsAsync = False,
    is_timed: timing.IsTimed = False,
) -> None:
    """Call a task, and print its result.

    The values of a stream are printed as they come, one per line.
    After --timeout, the call continues; `flowctl result` prints its result later.

    TASK may also be function/MODULE.TASK, or a canvas of tasks. In a canvas, a.x | b.y
    is a pipeline and [a.x, b.y] runs both in parallel; funnel([a.x, b.y], c.z) sends the list of
    their results to c.z, segment(a.x, 100) calls a.x for each 100 items of a list, and
    a.x(limit=3) binds an argument.
    """
    session = session_of(ctx)
    timeout_seconds = seconds(timeout)
    if is_timed and (each or is_async or canvases.parse_canvas(socket)):
        raise InvalidInput("--timing needs one task and one call to wait for")

    options = SendOptions(key=_key_of(key), restart_failed=restart_failed)
    options = options.with_urgency(priority, expires).with_tags(tag)

    if each:
        if arg:
            raise InvalidInput("--each cannot be combined with --arg")
        form = form_of(text, raw)

        if is_async:
            warn_ignored(session.flags, {"--timeout": timeout_seconds}, "with --each --async")
            _send_each(session, socket, data, options, form)
        else:
            _call_each(session, socket, data, options, form=form, timeout_seconds=timeout_seconds)
        return

    payloads = read_payloads(data, form=form_of(text, raw), arguments=arg or [])
    if canvas := canvases.parse_canvas(socket):
        _call_canvas(session, canvas, payloads, options, timeout_seconds, is_async=is_async)
    else:
        _call_socket(
            session,
            socket,
            payloads,
            options,
            timeout_seconds,
            is_async=is_async,
            is_timed=is_timed,
        )


def _call_socket(
    session: Session,
    name: str,
    payloads: list[Payload],
    options: SendOptions,
    timeout_seconds: float,
    *,
    is_async: bool,
    is_timed: bool,
) -> None:
    with session.control_for_send(timeout_seconds) as control:
        target = piping.target_of(control, name)
        (chosen,) = balancing.balance(control, target.sockets, 1)
        options = target.with_scope(options)

        if is_async:
            ids = calls.send(control, chosen, payloads, options)
            _show_ids(session, [(call_id, chosen) for call_id in ids])
            _explain_ids(session, payloads)
            return

        will_wait = calls.is_recorded(control, chosen)
        times = timing.begin(control) if is_timed else None
        pending = Requester(control).send(
            chosen, payloads, options, times=times, will_wait=will_wait
        )

        if streams.is_stream(chosen):
            _print_stream(session, control, pending, timeout_seconds)
            return

        answer = _await(session, control, pending, timeout_seconds)
        with timing.show_times(control, times):
            _print_answer(session, control, answer)


def _call_canvas(
    session: Session,
    canvas: Node,
    payloads: list[Payload],
    options: SendOptions,
    timeout_seconds: float,
    *,
    is_async: bool,
) -> None:
    network = session.settings.network
    _refuse_arguments(payloads)
    with session.control_for_send(timeout_seconds) as control:
        if is_async:
            _show_roots(session, canvases.send(control, canvas, payloads, options, network=network))
            return
        (pending,) = Requester(control).send_canvases(canvas, payloads, options, network=network)
        _print_answer(session, control, _await(session, control, pending, timeout_seconds))


def _refuse_arguments(payloads: list[Payload]) -> None:
    if any(payload.argument for payload in payloads):
        raise InvalidInput(
            "a composition cannot be combined with --arg",
            remedy="bind the argument in its step: a.x(limit=3) | b.y",
        )


def _show_roots(session: Session, ids: Sequence[CallId]) -> None:
    """Print the IDs of canvas runs."""
    show_items("sent", [{"id": call_id} for call_id in ids], session.flags)


def _call_each(
    session: Session,
    name: str,
    data: str | None,
    options: SendOptions,
    *,
    form: Form,
    timeout_seconds: float,
) -> None:
    with session.control_for_send() as control:
        target = piping.target_of(control, name)
        with piping.Results(session.flags) as results:
            failed = piping.call_each(
                results, control, target, data, options, form=form, limit=timeout_seconds
            )
    if failed:
        raise typer.Exit(exit_codes.FAILED)


def _send_each(
    session: Session, name: str, data: str | None, options: SendOptions, form: Form
) -> None:
    canvas = canvases.parse_canvas(name)
    with session.control_for_send() as control, item_writer("sent", session.flags) as show:
        send_lines(Sender(control, name, canvas, show, options), data, form)


def _await(
    session: Session,
    control: Control,
    pending: PendingCall,
    timeout_seconds: float,
    stall: StallWatch | None = None,
) -> Answer:
    """Wait for the answer of a call, and report its progress meanwhile."""
    try:
        return pending.wait(
            control, timeout_seconds or None, _progress(session, control, pending, stall)
        )
    except TimedOut as error:
        raise piping.late(error, pending) from error


def _progress(
    session: Session, control: Control, pending: PendingCall, stall: StallWatch | None
) -> Callable[[str], None]:
    """Return a function that checks for a stall, and prints changed states after two seconds."""
    lines = ProgressLines(partial(print_message, session.flags), control.clock.monotonic, delay=2)

    def show_progress(sentence: str) -> None:
        if stall:
            stall.check_call(pending.ids[0])
        lines.show(f"waiting: {sentence}")

    return show_progress


def _print_stream(
    session: Session,
    control: Control,
    pending: PendingCall,
    timeout_seconds: float,
    stall: StallWatch | None = None,
) -> None:
    """Print the values of a call as they come, if it has any, and then its result.

    The result null of a stream is omitted. `call` comes here only for streams, and gives no
    `stall`. `result` comes here for any call, so only values show that it is a stream.
    """
    reader = streams.StreamReader(control, pending)
    rows = []
    on_change: Callable[[str], None] | None = _progress(session, control, pending, stall)

    try:
        while page := reader.next_page(timeout_seconds or None, on_change):
            on_change = None  # no reports of progress between the values
            for value in page:
                if session.flags.output is OutputFormat.CSV:  # at the end, the columns are known
                    rows.append(body_value(whole_result(control, value)))
                else:
                    emit("---\n" if session.flags.output is OutputFormat.YAML else "")
                    write_result(control, value, session.flags)
            sys.stdout.flush()
    except TimedOut as error:
        raise piping.late(error, pending) from error
    finally:
        if rows:
            show_rows(rows, session.flags)

    assert pending.answer is not None
    is_stream = reader.position > 0 or stall is None
    if not (is_stream and piping.is_void(pending.answer)):
        _print_answer(session, control, pending.answer)


def _print_answer(session: Session, control: Control, answer: Answer) -> None:
    try:
        calls.refuse_failed(answer)
    except CallFailed:
        if answer.failure and answer.failure.traceback:
            write_stderr(answer.failure.traceback.rstrip("\n") + "\n")
        raise
    write_result(control, answer.result or NULL, session.flags)


@send_app.command(
    "send",
    Changes.NEW,
    epilog="flowctl send price '{\"id\": 7}'\nflowctl send price - --each --priority low",
)
def send(
    ctx: typer.Context,
    socket: SocketName,
    data: Data = None,
    text: Text = False,
    raw: Bytes = False,
    each: Each = False,
    arg: Arguments = None,
    key: Key = None,
    restart_failed: RestartFailed = False,
    delay: Annotated[
        str, typer.Option("--delay", help="Delay the delivery, for example by 30s.")
    ] = "",
    priority: Priority = "",
    expires: Expires = None,
    tag: SentTags = None,
    broadcast: Annotated[
        bool,
        typer.Option("--broadcast", help="Send to every task that runs function/MODULE.TASK."),
    ] = False,
) -> None:
    """Send an input to a task without waiting, and print the ID of the call.

    The messages are stored durably before their IDs are printed. With --each, a file is checked
    before anything is sent; lines of a pipe are sent as they arrive.
    """
    session = session_of(ctx)
    form = form_of(text, raw)
    canvas = canvases.parse_canvas(socket)

    warn_ignored(session.flags, {"--each": each and arg}, "with --arg")
    is_streamed = each and not arg
    payloads = [] if is_streamed else read_payloads(data, form=form, arguments=arg or [])

    if canvas:
        _refuse_arguments(payloads)
    if canvas and (delay or broadcast):
        raise InvalidInput("a composition cannot be combined with --delay or --broadcast")
    if broadcast and key:
        raise InvalidInput("a broadcast takes no --key", remedy="send to each task")

    with session.control_for_send() as control, item_writer("sent", session.flags) as show:
        options = SendOptions(
            key=_key_of(key),
            delay=seconds(delay),
            run_id=new_id() if broadcast else "",
            restart_failed=restart_failed,
        )
        options = options.with_urgency(priority, expires).with_tags(tag)
        sender = Sender(control, socket, canvas, show, options, broadcast)

        if is_streamed:
            send_lines(sender, data, form)
        else:
            sender.send(payloads)

    _explain_ids(session, payloads)


def _explain_ids(session: Session, arguments: Sequence[Payload]) -> None:
    """Explain why several `--arg` have printed several IDs."""
    if len(arguments) > 1:
        print_message(
            session.flags,
            "each argument has an ID, and the task runs once; "
            "use the first ID with `flowctl result`, `trace` and `cancel --run`",
        )


def _show_ids(session: Session, sent: Sequence[tuple[str, Socket]]) -> None:
    items = [{"id": call_id, "socket": target.name} for call_id, target in sent]
    show_items("sent", items, session.flags)


@result_app.command("result", Changes.NOTHING, epilog="flowctl result 3f9a1c --wait")
def result(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.CALL, "CALL", "Call ID; - reads IDs from stdin.", complete_call)
    ],
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the call has ended.")] = False,
    timeout: Timeout = "",
) -> None:
    """Print the result of a call, or of all call IDs on stdin, one per line.

    The result of a stream is preceded by its values; with --wait, they are printed as they come.
    --timeout implies --wait.
    """
    session = session_of(ctx)
    timeout_seconds = seconds(timeout)
    wait = wait or bool(timeout)
    with session.control(
        timeout=0.0 if name == "-" else timeout_seconds, allow_newer=True
    ) as control:

        def answer_of(call_id: str) -> Answer:
            if wait:
                return _await(
                    session,
                    control,
                    RecordedCall(CallId(call_id)),
                    timeout_seconds,
                    StallWatch(control),
                )
            return recorded_outcome(control, queued.find(control, call_id).call)

        if name != "-":
            pending = RecordedCall(CallId(name.removeprefix("call/")))
            pending.answer = None if wait else answer_of(pending.ids[0])
            _print_stream(session, control, pending, timeout_seconds, StallWatch(control))
            return
        with piping.Results(session.flags) as results:
            failed = piping.print_each(control, results, answer_of)
        if failed:
            raise typer.Exit(exit_codes.FAILED)


def _key_of(given: str | None) -> str:
    """Return the value of `--key`; an empty one usually comes from a variable that is not set."""
    if given == "":
        raise InvalidInput(EMPTY_KEY, remedy="give --key a value, or omit it")
    return given or ""
