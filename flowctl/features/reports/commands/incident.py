"""`report`: an archive for a colleague or maintainer, to find the cause of a problem."""

import os
from datetime import timedelta
from pathlib import Path
from typing import Annotated

import typer

from flowctl.cli.frame.effects import Changes, Scope
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import emit, print_message, show_object
from flowctl.cli.frame.parameters import Since
from flowctl.cli.frame.session import CONNECT_TIMEOUT, session_of
from flowctl.features.reports.services.incident_reports import ReportRequest
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import open_control
lazy from flowctl.features.reports.services import incident_reports

app = command_app()
_DAY = timedelta(days=1)


@app.command(
    "report",
    Changes.NEW,
    scope=Scope.ANYWHERE,
    epilog="flowctl report\nflowctl report --since 2h --out incident.zip",
)
def report(
    ctx: typer.Context,
    out: Annotated[
        str, typer.Option("--out", help="File to create (default: flowctl-report-TIME.zip).")
    ] = "",
    since: Since = "",
    payloads: Annotated[
        bool, typer.Option("--payloads", help="Include inputs and printed output of calls.")
    ] = False,
) -> None:
    """Write an incident report: versions, settings, status, errors, logs, recipes and graphs.

    `flowctl ui --report FILE` shows it in the cockpit, on any machine. Logs are those of the last
    day, or from --since on. If a part of the cluster is down, the report contains the rest.

    Passwords, tokens, secrets and values of variables are removed. Read it before you publish it,
    as code, error messages and logs may contain other confidential data.
    """
    session = session_of(ctx)
    if session.settings.state.startswith("sqlite:"):
        session.settings.paths.make()

    with open_control(
        session.settings, name="flowctl report", connect_timeout=CONNECT_TIMEOUT
    ) as control:
        now = control.clock.now()
        file = Path(out or f"flowctl-report-{now:%Y%m%d-%H%M%S}.zip")
        request = ReportRequest(
            since=moment(since, now) or now - _DAY, payloads=payloads, environ=dict(os.environ)
        )
        missing = incident_reports.write(control, file, request)

    for part in missing:
        print_message(session.flags, f"missing: {part}")
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.NAME):
        emit(f"{file}\n")
    else:
        show_object("report", {"file": str(file), "missing": missing}, session.flags)
