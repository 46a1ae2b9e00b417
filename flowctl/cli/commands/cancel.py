"""`cancel`: cancel calls, or the whole runs that they belong to.

A cancellation is first stored, and workers then confirm that they have seen it. `silent` are the
workers that did not confirm in time, and may still start the call. A request gives a `CallId` for
one call, and a `Cancelled` for a run or its tagged calls.
"""

from collections.abc import Sequence
from typing import Annotated

import typer

from flowctl.base.text.formatting import plural, printable
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Tagged, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import FlowError, InvalidInput, Unavailable
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.tag_requests import TagAction
from flowctl.model.calls.tags import Selector, selector
from flowctl.model.ids import CallId, RunId
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.calls.cancellations import cancelled_call, describe_cancellation
from flowctl.services.control import Control
from flowctl.services.runs.tagged_cancellations import OpenRun
lazy from flowctl.cli.frame.progress import Progressing
lazy from flowctl.services.calls import cancellations
lazy from flowctl.services.runs import run_cancellations, tag_requests, tagged_cancellations

app = command_app()


@app.command(
    "cancel",
    Changes.SELECTED,
    epilog="flowctl cancel 3f9a1c --run\nflowctl cancel --tag order=4711",
)
def cancel(
    ctx: typer.Context,
    names: Annotated[
        list[str] | None, argument(Names.CALL, "[CALL]...", "Call IDs.", complete_call)
    ] = None,
    whole: Annotated[
        bool,
        typer.Option(
            "--run", help="Cancel the whole runs of the calls, including queued messages."
        ),
    ] = False,
    tag: Tagged = None,
    only_tagged: Annotated[
        bool,
        typer.Option(
            "--only-tagged",
            help="With --tag, cancel only the calls that received the tag, "
            "and those that they sent; refused if other steps would end with them.",
        ),
    ] = False,
    yes: Yes = False,
) -> None:
    """Cancel queued or running calls.

    Cancelled calls are not retried, and do not become dead letters. Cancelling a run also gives
    up its failed calls, and deletes their dead letters.
    With --tag, the whole runs that have not ended are cancelled. A confirmation is needed for
    several runs, and for a run that also has other values of the tag.
    """
    session = session_of(ctx)
    if bool(names) == bool(tag):
        raise InvalidInput("give either call IDs or --tag", remedy="flowctl ls calls --unfinished")
    if only_tagged and (whole or not tag):
        raise InvalidInput("--only-tagged needs --tag, without --run", remedy="remove an option")
    with session.control() as control:
        if names:
            _cancel_named(session, control, names, whole=whole)
        else:
            _cancel_tagged(session, control, selector(tag), only_tagged=only_tagged, yes=yes)


def _cancel_tagged(
    session: Session, control: Control, tags: Selector, *, only_tagged: bool, yes: bool
) -> None:
    runs = tagged_cancellations.open_runs(control, tags)
    _confirm(session, control, runs, only_tagged=only_tagged, yes=yes)

    # Before the request is stored, which a refusal must not leave behind.
    tagged = tagged_cancellations.request_tagged(control, runs) if only_tagged else []
    # Not forced: the user has confirmed the other work only of the runs on record.
    with tag_requests.stored(control, TagAction.CANCEL, tags, force=False):
        if runs and not only_tagged:
            _cancel_runs(session, control, [run.id for run in runs])
            return
        silent = tagged_cancellations.await_workers(control, tagged)
        for cancelled in run_cancellations.run_outcomes(control, tagged, silent):
            _report(session, control, cancelled, silent)

    if not tagged:
        print_message(
            session.flags,
            f'no open work on record has the tag "{printable(" ".join(tags))}"; '
            "if a call of a run that was sent until now gets it, that call will not start",
        )


def _cancel_named(session: Session, control: Control, names: list[str], *, whole: bool) -> None:
    """Cancel calls or runs, and report the outcome for each."""
    # All are requested first, so that the workers are awaited only once.
    requested = {name: _request(control, name, whole=whole) for name in names}
    _await_and_report(session, control, requested)


def _cancel_runs(session: Session, control: Control, run_ids: list[RunId]) -> None:
    with Progressing(session.flags, control.clock) as bar:
        requested = run_cancellations.request_open_runs(control, run_ids, bar.counting("runs"))
    _await_and_report(session, control, {str(id_): outcome for id_, outcome in requested.items()})


def _await_and_report(
    session: Session, control: Control, requested: dict[str, CallId | Cancelled | FlowError]
) -> None:
    begun = [outcome for outcome in requested.values() if not isinstance(outcome, FlowError)]
    silent = cancellations.await_workers(control, begun)
    runs = {name: run for name, run in requested.items() if isinstance(run, Cancelled)}
    with Progressing(session.flags, control.clock) as bar:
        progress = bar.counting("runs ended")
        ended = run_cancellations.run_outcomes(control, list(runs.values()), silent, progress)
    requested.update(zip(runs, ended, strict=True))

    def report(name: str) -> None:
        outcome = requested[name]
        if isinstance(outcome, FlowError):
            raise outcome
        _report(session, control, outcome, silent)

    for_each(list(requested), report)


def _confirm(
    session: Session, control: Control, runs: Sequence[OpenRun], *, only_tagged: bool, yes: bool
) -> None:
    """Ask before several runs are cancelled, or work that the tag does not name."""
    what = plural(len(runs), "run")
    others = "" if only_tagged else tagged_cancellations.other_work(runs)
    if others:
        if tagged_cancellations.can_spare(control, runs):
            others += ", which --only-tagged spares"
        session.confirm(f"This also ends {others}. Cancel {what}?", yes=yes)
    elif len(runs) > 1:
        if only_tagged:
            tagged_cancellations.refuse_tagged(control, runs)
        session.confirm(f"Cancel {'the tagged calls of ' if only_tagged else ''}{what}?", yes=yes)


def _request(control: Control, name: str, *, whole: bool) -> CallId | Cancelled | FlowError:
    """Request a cancellation, and return the error if it is refused.

    Raises:
        Unavailable: the database does not respond.
    """
    call = name.removeprefix("run/").removeprefix("call/")
    try:
        if whole or name.startswith("run/"):
            return run_cancellations.request_open_run(control, call)
        return cancellations.request(control, call)
    except Unavailable:
        raise
    except FlowError as error:
        return error


def _warn_if_unknown(session: Session, control: Control, kind: str, id_: str) -> None:
    """Warn of an ID that may be mistyped; the cancellation still applies if its message arrives."""
    if run_cancellations.is_unknown(control, id_):
        warning = f"warning: {kind} {id_} is neither queued nor on record"
        print_message(session.flags, f"{warning}; check the ID: flowctl ls {kind}s")


def _report(
    session: Session, control: Control, requested: CallId | Cancelled, silent: tuple[str, ...]
) -> None:
    if isinstance(requested, Cancelled):
        has_calls = requested.canvases or requested.given_up
        if not (requested.may_have_run or requested.unconfirmed or has_calls):
            _warn_if_unknown(session, control, "run", requested.run_id)
        message = describe_cancellation(requested)
        show_done(session.flags, "run", requested.run_id, message, builtin(requested))
        return

    ended = cancellations.outcome(control, requested, silent)
    if not (ended.call or ended.may_have_run or ended.unconfirmed):
        _warn_if_unknown(session, control, "call", ended.id)

    record = builtin(ended.call) if ended.call else {}
    document = {
        **record,
        "unconfirmed": list(ended.unconfirmed),
        "cleans_up": ended.cleans_up,
        "only_in": list(ended.only_in),
        "may_have_run": ended.may_have_run,
        "older_workers": [],  # always empty; programs may read the key
    }
    show_done(session.flags, "call", ended.id, cancelled_call(ended), document)
