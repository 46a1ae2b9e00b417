"""`run`: run a recipe locally from start to end."""

import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Annotated, Any

import typer

from flowctl.base import exit_codes
from flowctl.base.clock import within
from flowctl.base.text.formatting import duration, one_line, plural, printable
from flowctl.cli.frame import given_network
from flowctl.cli.frame.completion import complete_call
from flowctl.cli.frame.effects import Changes, Names, Purpose, UnusedWith, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.interrupts import noted_interrupts
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    print_message,
    show_lines,
    show_names,
    show_object,
    show_rows,
)
from flowctl.cli.frame.parameters import Files, Timeout, Variables
from flowctl.cli.frame.progress import Progressing
from flowctl.cli.frame.recipe_variables import given_variables
from flowctl.cli.frame.results import whole_result
from flowctl.cli.frame.session import Session, read_stdin, session_of
from flowctl.cli.frame.streams import stdout_to_stderr
from flowctl.errors import InvalidInput
from flowctl.model.local_run import Ending, SocketInputs
from flowctl.model.networks.words import OF_APPS, words_for
from flowctl.model.synonyms import option
from flowctl.output.render.basics.message_bodies import with_descriptions
from flowctl.output.render.basics.results import result_text
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.calls.call_tables import body_value, failure_text, omissions
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
lazy from flowctl.services.local import local as local_run
lazy from flowctl.services.local import private_instances, run_recipe, trials
lazy from flowctl.services.networks import embedded_recipes, python_flows, recipe_reading

app = command_app()

RecipePlace = Annotated[
    str,
    argument(
        Names.PATH,
        "APP|RECIPE",
        "App such as shop.tasks:app, recipe file, folder with one, or - for stdin.",
    ),
]
Inputs = Annotated[
    list[str] | None,
    typer.Option(
        "-i",
        "--input",
        help="Input as TASK=JSON, TASK=@FILE or TASK=- for stdin (repeatable).",
    ),
]
Slots = Annotated[
    int,
    typer.Option(
        *option("slots"), min=0, help="Slots (executors) to offer; 0: as many as are needed."
    ),
]
Recorded = Annotated[
    list[str] | None,
    typer.Option(
        "--from",
        metavar="CALL",
        help="Use the input and context of a recorded call of the current cluster (repeatable).",
        autocompletion=complete_call,
    ),
]


@app.command(
    "run",
    Changes.SELECTED,
    epilog=(
        "flowctl run shop:app --input 'price={\"id\": 7}'\nflowctl run recipe.yaml --local --pdb"
    ),
)
def run(
    ctx: typer.Context,
    recipe: RecipePlace,
    file: Files = None,
    variable: Variables = None,
    inputs: Inputs = None,
    slots: Slots = 0,
    here: Annotated[
        bool,
        typer.Option("--here", help="Use FLOWCTL_HOME instead of a temporary folder."),
        Purpose.ENABLES_CHANGE,
    ] = False,
    keep: Annotated[
        bool,
        typer.Option("--keep", help="Keep the temporary folder after the run."),
        UnusedWith("--here"),
    ] = False,
    timeout: Timeout = "",
    local: Annotated[
        bool,
        typer.Option(
            "--local", help="Run in a single process without daemons, so that breakpoint() works."
        ),
    ] = False,
    post_mortem: Annotated[
        bool, typer.Option("--pdb", help="With --local: open the debugger where a call fails.")
    ] = False,
    recorded: Recorded = None,
) -> None:
    """Run a whole job in a temporary instance on this machine, print its results and stop."""
    session = session_of(ctx)
    limit = seconds(timeout)
    _refuse_mix(local=local, here=here, slots=slots, post_mortem=post_mortem)

    parsed, given = embedded_recipes.whole(
        one_recipe(session, [recipe, *(file or ())], variable),
        given_inputs(session, inputs, recorded),
        session.control,
    )

    # SIGTERM must clean up as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with _control(session, here=here, keep=keep) as control:
        if here:
            given_network.check_recipes(session, control, [parsed.spec.name], ())
        elif not recorded:
            given_network.warn_of_others(session, [parsed.spec.name])

        if local:
            with within(limit or None):
                results, ending = local_run.execute(
                    control, parsed, given, timeout=limit, post_mortem=post_mortem
                )
        else:
            results = _run(session, control, parsed, given, slots, limit)
            ending = None

        _show(session, control, results)
        _report_local_run(session, ending)

    is_stopped = ending is not None and bool(ending.stopped)
    if results.count.failed and not given and words_for(parsed.spec.processors) == OF_APPS:
        hint = "without --input, every task gets null; to start one task, add --input TASK=JSON"
        print_message(session.flags, hint)
    if results.count.failed or results.undecided or results.unmatched or is_stopped:
        raise typer.Exit(exit_codes.FAILED)


def _refuse_mix(*, local: bool, here: bool, slots: int, post_mortem: bool) -> None:
    if local and (here or slots):
        raise InvalidInput("--local cannot be combined with --here or --slots")
    if post_mortem and not local:
        raise InvalidInput("--pdb needs --local", remedy="add --local")


def _run(
    session: Session,
    control: Control,
    recipe: recipe_reading.Recipe,
    given: list[SocketInputs],
    slots: int,
    limit: float,
) -> run_recipe.RunResults:
    with (
        noted_interrupts() as raise_lost_interrupt,
        private_instances.running_daemons(
            control.settings, control, slots=slots or private_instances.needed_slots(recipe.spec)
        ),
        Progressing(session.flags, control.clock) as progress,
        within(limit or None),  # innermost: the daemons are stopped however late it is
    ):

        def on_progress(present: run_recipe.Progress) -> None:
            raise_lost_interrupt()
            progress.update(present)

        return run_recipe.execute(control, recipe, given, timeout=limit, on_progress=on_progress)


def given_inputs(
    session: Session, inputs: Sequence[str] | None, recorded: Sequence[str] | None
) -> list[SocketInputs]:
    """Return the inputs of `--input` and `--from`."""
    given = [run_recipe.read_feed(text, stdin=read_stdin) for text in inputs or ()]
    if recorded:
        with session.control() as control:
            given += [trials.input_of(control, name.removeprefix("call/")) for name in recorded]
    return given


@stdout_to_stderr()
def one_recipe(
    session: Session, places: Sequence[str], assignments: Sequence[str] | None
) -> recipe_reading.Recipe:
    """Read the only network of some places, for a command that shows no plan."""
    if not all(places):
        raise InvalidInput("the name of a recipe is empty")
    stdin = read_stdin() if "-" in places else b""
    variables = given_variables(assignments)
    parsed = python_flows.read(places, variables=variables, stdin=stdin, warns=False)
    if len(parsed) > 1:
        raise InvalidInput(
            f"{' -f '.join(places)} contains {len(parsed)} recipes",
            remedy="name one of " + ", ".join(recipe.source for recipe in parsed),
        )
    for warning in parsed[0].warnings:
        print_message(session.flags, f"warning: {warning}")
    return parsed[0]


@contextmanager
def _control(session: Session, *, here: bool, keep: bool) -> Iterator[Control]:
    if here:
        with session.control() as control:
            yield control
        return
    with private_instances.private_home(keep=keep) as settings:
        if keep:
            print_message(session.flags, f"home: {settings.paths.config.parent}")
        with private_instances.private_control(settings, "flowctl run") as control:
            yield control


def _show(session: Session, control: Control, results: run_recipe.RunResults) -> None:
    is_table = session.flags.output in (OutputFormat.TABLE, OutputFormat.WIDE)
    shown = with_descriptions if is_table else partial(whole_result, control)
    values = {
        socket: [body_value(shown(result)) for result in stored]
        for socket, stored in results.results.items()
    }
    rows = [{"socket": name, "result": value} for name in values for value in values[name]]

    if is_table:
        emit(_text(values))
    elif session.flags.output is OutputFormat.JSONL:
        show_lines(rows, session.flags)
    elif session.flags.output is OutputFormat.CSV:
        show_rows(rows, session.flags)
    elif session.flags.output is OutputFormat.NAME:
        show_names([f"run/{results.run_id}"])
    else:
        show_object("run", _document(results, values), session.flags)

    _report_end(session, results)


def _report_local_run(session: Session, ending: Ending | None) -> None:
    if ending is None:
        return
    if ending.stopped:
        print_message(session.flags, ending.stopped)
    if ending.dead:
        print_message(session.flags, f"{plural(ending.dead, 'message')} moved to dead letters")
    if ending.waited:
        print_message(session.flags, f"{duration(ending.waited)} of delays skipped")
    sys.stderr.flush()


def _text(values: dict[str, list[Any]]) -> str:
    if len(values) == 1:
        return result_text(next(iter(values.values())))
    return "\n".join(f"{socket}\n{result_text(results)}" for socket, results in values.items())


def _document(results: run_recipe.RunResults, values: dict[str, list[Any]]) -> dict[str, Any]:
    return {
        "id": results.run_id,
        "seconds": round(results.seconds, 3),
        "count": builtin(results.count),
        "partial": bool(results.count.omitted),
        "results": values,
        "failures": builtin(results.failures),
    }


def _report_end(session: Session, results: run_recipe.RunResults) -> None:
    count = results.count
    failed = f", {count.failed:,} failed" if count.failed else ""
    partial_note = ", partial" if count.omitted else ""
    took = duration(results.seconds)
    print_message(session.flags, f"{plural(count.calls, 'call')}{failed} in {took}{partial_note}")

    for reason in omissions(results.omitted)[:10]:
        print_message(session.flags, f"partial: {reason}")
    for socket, calls in results.undecided.items():
        print_message(
            session.flags,
            f"unfinished: {plural(calls, 'call')} at {socket} without a decision; "
            "to decide, use `flowctl apply` or the fixture local_flow",
        )
    for socket, calls in results.unmatched.items():
        print_message(
            session.flags,
            f"unfinished: {plural(calls, 'call')} at {socket}, where no event has met a wait; "
            "to send events, use `flowctl apply` or the fixture local_flow",
        )

    held = sum(results.undecided.values()) + sum(results.unmatched.values())
    if (joined := count.waiting - held) > 0:
        print_message(session.flags, f"{plural(joined, 'value')} still waiting in joins")

    for call in results.failures[:10]:
        reason = printable(one_line(failure_text(call), 120))
        print_message(session.flags, f"failed: {call.socket}: {reason}")
    if count.failed > 10:
        print_message(session.flags, f"... and {count.failed - 10:,} more")

    sys.stderr.flush()
