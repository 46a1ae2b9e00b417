"""`try`: run a recipe on this machine, and show what each call did."""

import signal
import sys
from typing import Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.text.formatting import plural
from flowctl.cli.commands.run import Inputs, RecipePlace, Recorded, given_inputs, one_recipe
from flowctl.cli.frame import given_network
from flowctl.cli.frame.effects import Changes
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    print_message,
    show_lines,
    show_names,
    show_object,
    show_rows,
)
from flowctl.cli.frame.parameters import Files, Variables
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import FlowError, TimedOut
from flowctl.model.local_run import Trial
from flowctl.output.render.calls.call_tables import record_document
from flowctl.output.render.calls.trials import call_tree, count_calls, failures
from flowctl.recipe.syntax.times import seconds
from flowctl.services.local import trials
lazy from flowctl.services.networks import embedded_recipes

app = command_app()

TimeLimit = Annotated[
    str,
    typer.Option(
        "--timeout", help=f"Maximum duration, such as 5m (default: {trials.TIME_LIMIT:g}s)."
    ),
]


@app.command(
    "try",
    Changes.NOTHING,
    epilog=(
        "flowctl try shop:app --input 'price={\"id\": 7}'\n"
        "flowctl try recipe.yaml --from 8765c57f18fd"
    ),
)
def try_recipe(
    ctx: typer.Context,
    recipe: RecipePlace,
    file: Files = None,
    variable: Variables = None,
    inputs: Inputs = None,
    recorded: Recorded = None,
    timeout: TimeLimit = "",
) -> None:
    """Try one input on this machine, and show the input, output and result of each call.

    Apps, queues and records of the cluster do not change. The functions do run, with effects
    elsewhere, such as sending an email.
    """
    session = session_of(ctx)
    limit = seconds(timeout) or trials.TIME_LIMIT

    parsed, given = embedded_recipes.whole(
        one_recipe(session, [recipe, *(file or ())], variable),
        given_inputs(session, inputs, recorded),
        session.control,
    )
    if not recorded:
        given_network.warn_of_others(session, [parsed.spec.name])

    # SIGTERM must end the functions as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    trial = trials.run(parsed.spec, given, blobs=parsed.blobs, seconds=limit)
    _show(session, trial)

    if trial.ending and trial.ending.stopped:
        raise (TimedOut if trial.ending.is_late else FlowError)(trial.ending.stopped)
    if failures(trial.calls):
        raise typer.Exit(exit_codes.FAILED)


def _show(session: Session, trial: Trial) -> None:
    documents = [record_document(records) for records in trial.calls]
    if session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE):
        emit("".join(f"{row.text.rstrip()}\n" for row in call_tree(trial.calls)))
    elif session.flags.output is OutputFormat.JSONL:
        show_lines(documents, session.flags)
    elif session.flags.output is OutputFormat.CSV:
        show_rows(documents, session.flags)
    elif session.flags.output is OutputFormat.NAME:
        show_names(f"call/{records.call.id}" for records in trial.calls)
    else:
        document = {"calls": documents, "stopped": trial.stopped, "partial": trial.partial}
        show_object("trial", document, session.flags)

    failed = len(failures(trial.calls))
    more = f", {failed} failed" if failed else ""
    if trial.partial:
        more += ", partial"
    print_message(
        session.flags,
        f"{plural(count_calls(trial.calls), 'call')}{more}; "
        "nothing was applied or sent to a cluster",
    )
    sys.stderr.flush()
