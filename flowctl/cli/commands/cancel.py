"""`cancel`: cancel calls, or the whole runs that they belong to."""

from __future__ import annotations

from typing import Annotated

import typer

from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import show_done
from flowctl.cli.frame.parameters import Tagged, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import FlowError, InvalidInput, Unavailable
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.tags import selector
from flowctl.model.ids import CallId
from flowctl.render.basics.table import builtin
from flowctl.render.calls.call_tables import cancelled_call, describe_cancellation
from flowctl.services.calls import cancellations
from flowctl.services.control import Control

app = command_app()


@app.command(
    name="cancel",
    epilog=("flowctl cancel 3f9a1c --run\nflowctl cancel --tag order=4711"),
)
def cancel(
    ctx: typer.Context,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CALL]...", help="Call IDs.", autocompletion=complete_call),
    ] = None,
    whole: Annotated[
        bool,
        typer.Option(
            "--run", help="Cancel the whole runs of the calls, including queued messages."
        ),
    ] = False,
    tag: Tagged = None,
    yes: Yes = False,
) -> None:
    """Cancel queued or running calls.

    Cancelled calls are not retried, and go neither to error plugs (`!>`) nor to dead letters.
    With --tag, the whole runs that have not ended are cancelled; several only after a confirmation.
    """
    session = session_of(ctx)
    if bool(names) == bool(tag):
        raise InvalidInput("give either call IDs or --tag", remedy="flowctl ls calls --unfinished")
    with session.control() as control:
        if not names:
            names = [f"run/{run}" for run in cancellations.open_runs(control, selector(tag))]
            if len(names) > 1:
                session.confirm(f"Cancel {len(names):,} runs?", yes=yes)
        # All are requested first, so that the workers are awaited only once.
        requested = {name: _request(control, name, whole=whole) for name in names}
        begun = [found for found in requested.values() if not isinstance(found, FlowError)]
        silent = cancellations.await_workers(control, begun)

        def report(name: str) -> None:
            found = requested[name]
            if isinstance(found, FlowError):
                raise found
            _report(session, control, found, silent)

        for_each(names, report)


def _request(control: Control, name: str, *, whole: bool) -> CallId | Cancelled | FlowError:
    """Request a cancellation, and return the error if it is refused.

    Raises:
        Unavailable: the database does not respond.
    """
    call = name.removeprefix("run/").removeprefix("call/")
    try:
        if whole or name.startswith("run/"):
            return cancellations.request_run(control, call)
        return cancellations.request(control, call)
    except Unavailable:
        raise
    except FlowError as error:
        return error


def _report(
    session: Session, control: Control, found: CallId | Cancelled, silent: tuple[str, ...]
) -> None:
    if isinstance(found, Cancelled):
        gone = cancellations.run_outcome(found, silent)
        show_done(session.flags, "run", gone.run_id, describe_cancellation(gone), builtin(gone))
        return
    ended = cancellations.outcome(control, found, silent)
    record = builtin(ended.call) if ended.call else {}
    document = {
        **record,
        "unconfirmed": list(ended.unconfirmed),
        "older_workers": [],
    }
    show_done(session.flags, "call", ended.id, cancelled_call(ended), document)
