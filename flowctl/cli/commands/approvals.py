"""`approve` and `reject`: decide about the calls that wait at an approval."""

from collections.abc import Sequence
from functools import partial
from typing import Annotated

import typer

from flowctl.base.text.formatting import plural
from flowctl.cli.frame.batch import collected, for_each
from flowctl.cli.frame.completion import complete_approval
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Tagged, Yes
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.tags import selector
lazy from flowctl.services.calls import approvals
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.runs import run_calls

approve_app = command_app()
reject_app = command_app()

_NO_SCHEDULER = "warning: no active scheduler: decided calls continue when one runs"

Calls = Annotated[
    list[str] | None,
    argument(
        Names.CALL,
        "[CALL]...",
        "IDs from `flowctl ls approvals`, or those of their runs.",
        complete_approval,
    ),
]
Comment = Annotated[str, typer.Option("-m", "--comment", help="Reason, for the history.")]
Whole = Annotated[
    bool, typer.Option("--run", help="Decide about all calls that wait in these runs.")
]


@approve_app.command(
    "approve", Changes.SELECTED, epilog='flowctl approve 3f9a1c -m "within budget"'
)
def approve(
    ctx: typer.Context,
    names: Calls = None,
    comment: Comment = "",
    whole: Whole = False,
    tag: Tagged = None,
    yes: Yes = False,
) -> None:
    """Approve waiting calls: their values continue to the next step."""
    _decide(ctx, names or [], tag or [], Verdict.APPROVED, comment, whole=whole, yes=yes)


@reject_app.command("reject", Changes.SELECTED, epilog='flowctl reject 3f9a1c -m "no receipt"')
def reject(
    ctx: typer.Context,
    names: Calls = None,
    comment: Comment = "",
    whole: Whole = False,
    tag: Tagged = None,
    yes: Yes = False,
) -> None:
    """Reject waiting calls: the next step does not run.

    A composition fails with the comment. In a recipe, plugs with `on: reject` get the value.
    """
    _decide(ctx, names or [], tag or [], Verdict.REJECTED, comment, whole=whole, yes=yes)


def _decide(
    ctx: typer.Context,
    names: list[str],
    tags: list[str],
    verdict: Verdict,
    comment: str,
    *,
    whole: bool,
    yes: bool,
) -> None:
    session = session_of(ctx)
    if bool(names) == bool(tags):
        raise InvalidInput("give either call IDs or --tag", remedy="flowctl ls approvals")
    record = approvals.decide_exactly if whole or tags else approvals.decide
    with session.control() as control:

        def decide(name: str) -> None:
            call = record(control, name.removeprefix("approval/"), verdict, comment)
            message = f"call {call.id[:12]} of {call.socket} {verdict}"
            show_done(session.flags, "approval", call.id, message, {"verdict": verdict})

        def decide_all(call_ids: Sequence[str], runs: str) -> None:
            if len(call_ids) > 1:
                verb = "Approve" if verdict is Verdict.APPROVED else "Reject"
                session.confirm(f"{verb} {plural(len(call_ids), 'call')} in {runs}?", yes=yes)
            for_each(call_ids, decide)

        if tags:
            tagged = run_calls.undecided_by_tags(control, selector(tags))
            decide_all(tagged, "the runs with this tag")
        elif whole:
            with collected(names, partial(run_calls.undecided, control)) as waiting:
                decide_all(list(dict.fromkeys(waiting)), plural(len(names), "run"))
        else:
            for_each(names, decide)
        if fleet.leader(control) is None:
            print_message(session.flags, _NO_SCHEDULER)
