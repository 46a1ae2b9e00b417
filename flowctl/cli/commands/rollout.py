"""`rollout`: watch a canary, and decide about it."""

from typing import Annotated

import typer

from flowctl.cli.frame.completion import complete_network
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_sheet
from flowctl.cli.frame.parameters import Timeout
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.output.render.networks.rollouts import rollout_sheet
from flowctl.planning.rollout_reports import sentence
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services.networks import rollouts
lazy from flowctl.services.repairs import rollout_remedies

app = command_app(group=True)

Name = Annotated[
    str,
    argument(
        Names.NETWORK,
        "[NETWORK[@VERSION]]",
        "App, or its rollout such as shop@8 (default: the active or latest rollout).",
        complete_network,
    ),
]
Comment = Annotated[str, typer.Option("-m", "--comment", help="Reason, for the history.")]


@app.command(
    "status", Changes.NOTHING, epilog="flowctl rollout status shop\nflowctl rollout status --wait"
)
def status(
    ctx: typer.Context,
    name: Name = "",
    wait: Annotated[
        bool,
        typer.Option(
            "--wait", help="Wait for the verdict; exit with 11 if withdrawn, 12 if undecided."
        ),
    ] = False,
    timeout: Timeout = "",
) -> None:
    """Show the state of a canary, and the failures and durations of both versions.

    `flowctl apply --canary 10%` begins a rollout, and `flowctl ls rollouts` lists earlier ones.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    if limit and not wait:
        raise InvalidInput("--timeout requires --wait")

    with session.control() as control:
        rollout = rollouts.find(control, name)
        if wait:
            rollout = rollouts.await_verdict(
                control,
                rollout,
                limit,
                lambda text: print_message(session.flags, f"waiting: {text}"),
            )

        remedy = rollout_remedies.remedy(control, rollout)
        show_sheet(rollout_sheet(rollout, control.clock.now(), remedy), session.flags)

        if wait:
            can_retry = rollout_remedies.has_calls_to_retry(control, rollout)
            rollouts.require_promotion([rollout], can_retry=can_retry)


@app.command(
    "promote", Changes.SELECTED, epilog='flowctl rollout promote shop -m "checked by hand"'
)
def promote(ctx: typer.Context, name: Name = "", comment: Comment = "") -> None:
    """Give the new version all runs, without waiting for the verdict."""
    _end(ctx, name, RolloutState.PROMOTED, comment)


@app.command("abort", Changes.SELECTED, epilog="flowctl rollout abort shop")
def abort(ctx: typer.Context, name: Name = "", comment: Comment = "") -> None:
    """Withdraw the new version: the old one gets all runs again."""
    _end(ctx, name, RolloutState.WITHDRAWN, comment)


def _end(ctx: typer.Context, name: str, state: RolloutState, comment: str) -> None:
    session = session_of(ctx)
    with session.control() as control:
        rollout = rollouts.end(control.with_comment(comment), name, state)
        text = "; ".join(
            filter(None, (sentence(rollout), rollout_remedies.remedy(control, rollout)))
        )
    show_done(session.flags, "rollout", rollout.name, text, {"status": state})
