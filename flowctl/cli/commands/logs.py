"""`logs`: logs of daemons and workers, and output of functions, merged by time."""

import sys
from collections.abc import Sequence
from functools import cache, partial
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.text.formatting import clock_time, harmless, plural
from flowctl.cli.frame.completion import complete_task_or_processor
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    emit_csv,
    print_message,
    report_cuts,
    show_lines,
    show_object,
    warn_ignored,
)
from flowctl.cli.frame.parameters import Since, Tagged, Until
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.model.addresses import split_name
from flowctl.model.calls.tags import selector
from flowctl.model.cuts import at_limit
from flowctl.output.render.basics.context_lines import ContextFilter
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.cluster.log_lines import run_label
from flowctl.portable.formats import tables
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.logs import logs as service
from flowctl.services.object_names import refuse_unknown, scope
from flowctl.services.records.tagged_lines import with_tags
lazy from flowctl.services.logs import remote_logs
lazy from flowctl.services.networks import sockets

app = command_app()
REMOTE_TIMEOUT = 5.0
"""Seconds to wait for the logs of other hosts."""
_KEYS = service.Line.__struct_fields__
"""Columns of CSV."""
_LABEL_WIDTH = 40


@app.command(
    "logs",
    Changes.NOTHING,
    epilog=(
        "flowctl logs price --since 10m --follow\n"
        "flowctl logs --tag order=4711 --grep Traceback --around 5"
    ),
)
def logs(
    ctx: typer.Context,
    names: Annotated[
        list[str] | None,
        argument(
            Names.OBJECT,
            "[NAME]...",
            "Task, processor, worker, schedulerd or agentd (default: all).",
            complete_task_or_processor,
        ),
    ] = None,
    follow: Annotated[
        bool, typer.Option("-f", "--follow", help="Keep printing new lines until Ctrl-C.")
    ] = False,
    since: Since = "",
    until: Until = "",
    grep: Annotated[
        str, typer.Option("--grep", help="Show only lines that match this regular expression.")
    ] = "",
    tag: Tagged = None,
    limit: Annotated[
        int, typer.Option("--limit", min=0, help="Number of newest lines to show; 0 for all.")
    ] = 200,
    around: Annotated[
        int,
        typer.Option(
            "-C", "--around", min=0, help="With --grep: number of lines to show around each match."
        ),
    ] = 0,
) -> None:
    """Show the logs of all hosts, oldest first."""
    session = session_of(ctx)
    if follow and until:
        raise InvalidInput("give --follow or --until, not both")
    if not grep:
        warn_ignored(session.flags, {"--around": around}, "without --grep")

    with session.control() as control:
        refuse_unknown(control)
        log_filter = service.Filter(
            names=tuple(_full_name(control, name) for name in names or []),
            since=moment(since, control.clock.now()),
            until=moment(until, control.clock.now(), is_end=True),
            grep=grep,
            network=scope(control),
            tags=selector(tag),
        )
        if control.environment:
            log_filter = _of_copy(control, log_filter, names or [])

        nearby = ContextFilter(service.matcher(log_filter), around if grep else 0)
        # Lines around a match are only known if the hosts send all lines.
        read_filter = replace(log_filter, grep="") if around else log_filter

        hosts = remote_logs.request_logs(control, read_filter)
        try:
            _show(session.flags, control, read_filter, hosts, nearby, limit=limit, follow=follow)
        finally:
            hosts.end()


def _of_copy(control: Control, log_filter: service.Filter, names: list[str]) -> service.Filter:
    """Return a filter for the workers of one copy; daemons log about all environments."""
    network = next(filter(None, (split_name(name)[0] for name in names)), log_filter.network)
    return service.restrict_filter(control, replace(log_filter, network=network, only_workers=True))


def _full_name(control: Control, word: str) -> str:
    """Return a name as lines contain it: without its network, and a task with its processor."""
    name = split_name(word)[1]
    is_task = name and name not in service.known_names(control)
    return task.name if is_task and (task := sockets.as_task(control, word)) else name


def _show(
    flags: Flags,
    control: Control,
    log_filter: service.Filter,
    hosts: remote_logs.HostLogs,
    near: ContextFilter[service.Line],
    *,
    limit: int,
    follow: bool,
) -> None:
    others, unread = hosts.gather(control, REMOTE_TIMEOUT)
    for name in unread:
        print_message(flags, hosts.why_missing(name))

    # The newest lines may lack the matches to show lines around, or one of several names.
    needs_all = near.around or len(log_filter.names) > 1
    read, cuts = service.read(control, log_filter, 0 if needs_all else limit, others)
    if error := service.unknown_name_error(control, log_filter.names, read):
        raise error

    lines = list(near.take(read))
    if 0 < limit < len(lines):
        lines, cuts = lines[-limit:], (at_limit(limit),)

    if flags.output is OutputFormat.CSV:
        emit_csv(tables.header(_KEYS) if flags.headers else "")
    print_lines(flags, _with_tags(control, lines), follow=follow)
    report_cuts(flags, (*cuts, *hosts.cuts), "--limit 0 shows all lines")
    if not lines and not follow:
        print_message(flags, "no matching lines")
    if follow:
        more = partial(_others, control, hosts, flags, set(unread))
        for batch in service.follow(control, log_filter, more):
            print_lines(flags, _with_tags(control, list(near.take(batch))), follow=True)


def _with_tags(
    control: Control, entries: Sequence[service.Line | None]
) -> list[service.Line | None]:
    tagged = iter(with_tags(control, [line for line in entries if line]))
    return [next(tagged) if line else None for line in entries]


def _others(
    control: Control, hosts: remote_logs.HostLogs, flags: Flags, named: set[str]
) -> tuple[service.Line, ...]:
    """Return new lines of other hosts.

    Reports dropped lines, and missing agents that are not yet in `named`.
    """
    piece = hosts.take(control)
    for name in sorted(set(piece.unread) - named):
        print_message(flags, hosts.why_missing(name))
        named.add(name)
    if piece.dropped:
        print_message(flags, f"{plural(piece.dropped, 'line')} dropped: too many at once")
    return piece.lines


def print_lines(flags: Flags, entries: Sequence[service.Line | None], *, follow: bool) -> None:
    """Write lines; None marks a gap between two matches."""
    lines = [line for line in entries if line is not None]
    if flags.output in (OutputFormat.JSON, OutputFormat.YAML) and not follow:
        show_object("logs", {"items": builtin(lines)}, flags)
    elif flags.output in (OutputFormat.JSON, OutputFormat.YAML, OutputFormat.JSONL):
        show_lines(lines, flags)
    elif flags.output is OutputFormat.CSV:
        emit_csv(tables.rows(map(builtin, lines), _KEYS))
    else:
        width = min(32, max((len(line.source) for line in lines), default=0))
        time_of = cache(clock_time)  # a call prints many lines in a millisecond
        texts = (f"{time_of(line.at)}  {_text(line, width)}" if line else "--" for line in entries)
        emit("".join(f"{text}\n" for text in texts))
    sys.stdout.flush()


def _text(line: service.Line, width: int) -> str:
    """Return a line without its time, with its run, and with its level unless that adds nothing.

    The level is omitted for printed output, for flowctl's own `info`, and where a line of the
    user's code already contains it.
    """
    is_known = line.level.upper() in line.text if line.from_code else line.level == "info"
    level = "" if is_known or line.level == "print" else f"{line.level}: "
    text = f"{run_label(line, _LABEL_WIDTH)}{level}{harmless(line.text)}"
    return f"{line.source:<{width}}  {text}"
