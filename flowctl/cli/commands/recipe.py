"""`plan`, `apply`, `diff` and `export`: convert between recipes and networks.

Other commands that change a network, such as `restore` and `add`, use `confirm`, `carry_out`,
`warn` or `show_plans`.
"""

import signal
import sys
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from flowctl.base import exit_codes
from flowctl.base.config.settings import redact_urls
from flowctl.base.system import ssh_calls
from flowctl.base.text.formatting import plural
from flowctl.cli.frame import given_network
from flowctl.cli.frame.completion import complete_network
from flowctl.cli.frame.effects import Changes, Names, PathIf, Purpose, argument
from flowctl.cli.frame.flags import OutputFormat
from flowctl.cli.frame.handled_options import WARNINGS, note_handled
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    emit,
    is_for_programs,
    is_given,
    print_message,
    save,
    show_document,
    show_names,
    show_object,
    warn_ignored,
)
from flowctl.cli.frame.parameters import Celery, Django, Files, Timeout, Variables, Wait, Yes
from flowctl.cli.frame.recipe_variables import given_variables
from flowctl.cli.frame.session import Session, read_bytes, read_stdin, session_of
from flowctl.cli.frame.streams import stdout_to_stderr, write_stderr
from flowctl.errors import InvalidInput, Warned
from flowctl.output.render.basics.table import builtin
from flowctl.output.render.networks.changes import plan_document, plan_text
from flowctl.output.render.networks.code_changes import diff_with_code
from flowctl.output.render.networks.rollouts import rollout_lines
from flowctl.recipe.syntax.times import moment, seconds
from flowctl.services.control import Control
from flowctl.services.networks.checkouts import with_checkout
from flowctl.services.networks.plans import Plan
from flowctl.services.object_names import the_network
lazy from flowctl.cli.frame.progress import Progressing
lazy from flowctl.output.render.networks.comparisons import comparison_lines
lazy from flowctl.services.local import comparisons
lazy from flowctl.services.networks import (
    applying,
    canary_choice,
    python_flows,
    recipe_reading,
    recipes,
    release_checks,
    saved_plans,
    versions,
)

if TYPE_CHECKING:
    from flowctl.model.calls.comparisons import Comparison
    from flowctl.model.networks.flow import NetworkSpec

plan_app = command_app()
apply_app = command_app()
diff_app = command_app()
export_app = command_app()

RecipeArgument = Annotated[
    str,
    argument(
        Names.PATH,
        "FILE|FOLDER|MODULE:APP|-",
        "App such as shop.tasks:app, recipe file, or folder with recipes; - reads stdin.",
    ),
]
Comment = Annotated[
    str, typer.Option("-m", "--comment", help="Reason for the change, kept with the version.")
]
CanaryShare = Annotated[
    str | None,
    typer.Option(
        "--canary",
        metavar="SHARE",
        help="Run new code beside the old for this share of the runs, such as 10%; 0 for all runs "
        "at once (default: `canary` of the recipe).",
    ),
]
DecideWithin = Annotated[
    str,
    typer.Option(
        "--decide-within",
        metavar="TIME",
        help="Time after which a canary without a verdict is undecided (default: 15m).",
    ),
]
ExitCode = Annotated[
    bool,
    typer.Option("--exit-code", help=f"Exit with code {exit_codes.CHANGES} if there are changes."),
]
AllowOlder = Annotated[
    bool,
    typer.Option("--allow-older", help="Accept a git commit that is older than the live one."),
]
Force = Annotated[
    bool,
    typer.Option(
        "--force", help="Make a change that is refused because of waiting work or a former name."
    ),
]
Strict = Annotated[
    bool,
    typer.Option(
        "--strict",
        help=f"Exit with code {exit_codes.WARNED} and change nothing if there are warnings.",
    ),
]


Against = Annotated[
    str,
    typer.Option(
        "--against",
        metavar="PERIOD",
        help="Run the changed functions that are `pure` on this machine, with inputs that were "
        "recorded in this period, such as 24h, and compare the results.",
    ),
]
NamedSockets = Annotated[
    list[str] | None,
    typer.Option(
        "--task",
        "--socket",
        metavar="TASK",
        help="With --against: also run this task, old and new code, even if it is not pure "
        "or does not change (repeatable).",
    ),
    Names.OBJECT,
    Purpose.NARROWS,
]
Sample = Annotated[
    int | None,
    typer.Option("--sample", help="With --against: calls of each task (default: 1000)."),
]
ComparisonTimeout = Annotated[
    str,
    typer.Option(
        "--timeout", help="With --against: time for the calls of each task (default: 60s)."
    ),
]


@plan_app.command(
    "plan",
    Changes.NOTHING,
    epilog="flowctl plan shop:app --against 24h\nflowctl plan recipe.yaml --out shop.plan",
)
def plan(
    ctx: typer.Context,
    place: RecipeArgument = "",
    file: Files = None,
    variable: Variables = None,
    celery: Celery = None,
    django: Django = "",
    out: Annotated[
        str, typer.Option("--out", help="Save the plan to this file, for `flowctl apply --plan`.")
    ] = "",
    exit_code: ExitCode = False,
    strict: Strict = False,
    allow_older: AllowOlder = False,
    force: Force = False,
    canary: CanaryShare = None,
    against: Against = "",
    socket: NamedSockets = None,
    sample: Sample = None,
    timeout: ComparisonTimeout = "",
) -> None:
    """Show what applying an app or a recipe would change, without changing it.

    With --against, the exit code is 13 if results differ or calls fail now, and 14 if functions
    change but too little could be compared. Nothing is sent on or recorded.
    """
    session = session_of(ctx)
    # An empty period, as from an unset variable, must not let a pipeline pass.
    wants_comparison = is_given(ctx, "against") or socket or timeout or sample is not None
    if wants_comparison and not against.strip():
        raise InvalidInput("no period of recorded calls given", remedy="write --against 24h")

    parsed_recipes = _read_recipes(session, place, file, celery, django, variable)
    with session.control() as control:
        request = release_checks.Request(canary=canary, allow_older=allow_older, force=force)
        plans = release_checks.review(control, applying.plan(control, parsed_recipes), request)
        plans = release_checks.as_warnings(control, plans)
        plans = [recipes.with_affected(control, planned) for planned in plans]
        given_network.check_recipes(session, control, (), _network_names(plans))

        compared = []
        if since := moment(against, control.clock.now()):
            compared = _compare(
                session, control, parsed_recipes, plans, since, socket, sample, timeout
            )
        saved = saved_plans.save(control, plans) if out else b""

    show_plans(session, plans, compared)
    warn(session, plans)  # last, because a long plan would push them off the screen
    if strict:
        _refuse_warnings(plans)

    if out:
        save(out, saved)
        option = (f" --canary {canary}" if canary else "") + (" --force" if force else "")
        print_message(session.flags, f"plan saved; to apply it: flowctl apply --plan {out}{option}")

    if failed := {comparison.conclusion.value for comparison in compared if not comparison.passed}:
        raise typer.Exit(exit_codes.DIFFERENT if "different" in failed else exit_codes.UNTRIED)
    _exit_if_changed(plans, exit_code=exit_code)


def _compare(
    session: Session,
    control: Control,
    parsed_recipes: Sequence[recipe_reading.Recipe],
    plans: Sequence[Plan],
    since: datetime,
    sockets: Sequence[str] | None,
    sample: int | None,
    timeout: str,
) -> list[Comparison]:
    # SIGTERM must end the functions and remove the copies of inputs, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Progressing(session.flags, control.clock) as progress:
        request = comparisons.Request(
            since=since,
            sockets=sockets or (),
            sample=comparisons.Request.sample if sample is None else sample,
            seconds=seconds(timeout) or comparisons.Request.seconds,
            on_progress=progress.show,
        )
        return comparisons.compare(control, parsed_recipes, plans, request)


def _is_recipe(place: str) -> bool:
    return not versions.is_address(place) or Path(place).exists()


@diff_app.command(
    "diff", Changes.NOTHING, epilog="flowctl diff shop:app\nflowctl diff shop@12 shop@15"
)
def diff(
    ctx: typer.Context,
    place: Annotated[
        str,
        argument(
            Names.VERSION,
            "MODULE:APP|FILE|FOLDER|-|VERSION",
            "App, recipe file or folder, - for stdin, or a version such as shop@12.",
        ),
        PathIf(_is_recipe),
    ] = "",
    version: Annotated[
        str,
        argument(
            Names.VERSION, "[VERSION]", "Newer version to compare with (default: the live one)."
        ),
    ] = "",
    file: Files = None,
    variable: Variables = None,
    celery: Celery = None,
    django: Django = "",
    exit_code: ExitCode = False,
) -> None:
    """Compare what is live with an app, a recipe or an earlier version, as a unified diff.

    With a recipe, the diff shows what `flowctl apply` would change; with a version, what was
    changed since then, including the lines of uploaded files. A file takes precedence over a
    version of the same name.
    """
    session = session_of(ctx)
    is_version = not (file or _is_recipe(place))
    if is_version:
        of_recipes = {"--celery": celery, "--django": django, "--var": variable}
        warn_ignored(session.flags, of_recipes, "with a version")
    if version and not is_version:
        raise InvalidInput(
            f'cannot compare a recipe with "{version}"',
            remedy="give one recipe, or two versions such as shop@12 shop@15",
        )

    parsed_recipes = (
        [] if is_version else _read_recipes(session, place, file, celery, django, variable)
    )
    with session.control() as control:
        if is_version:
            plans = [versions.compare(control, place, version)]
            names = place, plans[0].recipe.source if version else "current"
        else:
            plans = canary_choice.with_canaries(control, applying.plan(control, parsed_recipes))
            warn(session, plans)
            names = "current", "recipe"
        given_network.check_recipes(session, control, (), _network_names(plans))

    if not is_for_programs(session.flags):
        for planned in plans:
            emit(redact_urls(diff_with_code(planned.changes, planned.code, *names, planned.words)))
    else:
        show_plans(session, plans)

    _exit_if_changed(plans, exit_code=exit_code)


@apply_app.command(
    "apply",
    Changes.SELECTED,
    epilog="flowctl apply shop:app --wait\nflowctl apply shop:app -f production.yaml --canary 10%",
)
def apply(
    ctx: typer.Context,
    place: RecipeArgument = "",
    file: Files = None,
    variable: Variables = None,
    celery: Celery = None,
    django: Django = "",
    plan_file: Annotated[
        str,
        typer.Option("--plan", help="Apply a plan saved with `flowctl plan --out`."),
        Purpose.GIVES_OBJECTS,
    ] = "",
    comment: Comment = "",
    canary: CanaryShare = None,
    decide_within: DecideWithin = "",
    strict: Strict = False,
    allow_older: AllowOlder = False,
    force: Force = False,
    yes: Yes = False,
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Deploy an app or recipes, each in one transaction.

    Tasks and other objects that it no longer has are removed, unless work still waits for them. On
    a terminal, the changes are shown and confirmed first. Each change makes a new version: `flowctl
    versions` lists them, with their git commits. A commit that is older than the live one, as from
    a late pipeline, is refused unless it was stable before. A canary that still runs is replaced.

    The scheduler promotes or withdraws a canary by its failures and durations. --wait then ends
    with the verdict: exit code 0 if it is promoted, 11 if withdrawn, 12 if undecided, and 5 if a
    later release replaces it.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    within = seconds(decide_within)
    request = release_checks.Request(
        canary=canary, within=within, allow_older=allow_older, force=force
    )
    if plan_file and (place or file or celery or django or variable):
        raise InvalidInput("give a recipe or --plan, not both")
    parsed_recipes = (
        [] if plan_file else _read_recipes(session, place, file, celery, django, variable)
    )
    with session.control() as control:
        plans = (
            _saved_plans(control, plan_file)
            if plan_file
            else applying.plan(control, parsed_recipes)
        )
        plans = release_checks.review(control, plans, request)
        changed = _network_names(_plans_with_changes(plans))
        given_network.check_recipes(session, control, changed, _network_names(plans))
        release_checks.refuse(plans)
        _require_no_warnings(session, plans, strict=strict)
        was_shown = confirm(session, control, plans, "Apply?", yes=yes)

        again = None
        if not (was_shown or plan_file):  # a user who has reviewed a plan gets that plan, or none
            replan = applying.replanner(control, parsed_recipes, plans, request)
            again = partial(_plan_again, session, replan, strict=strict)
        acting = control.with_comment(comment)
        carry_out(session, acting, plans, wait=wait, limit=limit, plan_again=again)


def _plan_again(
    session: Session, replan: Callable[[Plan], Plan], outdated: Plan, *, strict: bool
) -> Plan:
    planned = replan(outdated)
    _require_no_warnings(session, [planned], strict=strict)

    print_message(session.flags, f"{planned.subject} was changed meanwhile; planned again")
    warn(session, [planned])
    return planned


def _require_no_warnings(session: Session, plans: Sequence[Plan], *, strict: bool) -> None:
    if strict and _serious_warnings(plans):
        warn(session, plans)
        _refuse_warnings(plans)


def _serious_warnings(plans: Sequence[Plan]) -> set[str]:
    """Return the warnings of the command and its plans that count for `--strict`."""
    warnings = {*WARNINGS, *(text for planned in plans for text in planned.warnings)}
    return warnings - {text for planned in plans for text in planned.informative}


def _refuse_warnings(plans: Sequence[Plan]) -> None:
    """Raise `Warned` if there is a serious warning."""
    if warnings := _serious_warnings(plans):
        raise Warned(
            f"{plural(len(warnings), 'warning')} with --strict: nothing was changed",
            remedy="remove the cause, or omit --strict",
        )


def _plans_with_changes(plans: Sequence[Plan]) -> list[Plan]:
    return [planned for planned in plans if planned.has_effect]


def _network_names(plans: Sequence[Plan]) -> list[str]:
    return [planned.changes.network for planned in plans]


def confirm(
    session: Session, control: Control, plans: Sequence[Plan], question: str, *, yes: bool
) -> bool:
    """Print warnings; on a terminal, show the changes and confirm them unless `yes` is set.

    Return whether the user was asked.
    """
    warn(session, plans)
    changing = _plans_with_changes(plans)
    if changing and not yes and session.flags.is_interactive and sys.stdin.isatty():
        write_stderr(
            "".join(_plan_text(recipes.with_affected(control, planned)) for planned in changing)
        )
        session.confirm(question, yes=False)
        return True
    return False


def carry_out(
    session: Session,
    control: Control,
    plans: Sequence[Plan],
    *,
    wait: bool,
    limit: float,
    action: str = "apply",
    plan_again: Callable[[Plan], Plan] | None = None,
) -> None:
    """Apply plans and report the results; `action` is its name in the change log."""
    applying.carry_out(
        control,
        plans,
        action,
        wait=wait,
        timeout=limit,
        plan_again=plan_again,
        on_applied=partial(_show_applied, session),
        on_progress=partial(print_message, session.flags),
    )


def warn(session: Session, plans: Sequence[Plan]) -> None:
    """Print the warnings of plans, and then the harmless differences of their applications."""
    for planned in plans:
        for warning in planned.warnings:
            print_message(session.flags, f"warning: {warning}")
    if notes := [note for planned in plans for note in planned.recipe.notes]:
        print_message(session.flags, "\n  ".join(["harmless differences from Celery:", *notes]))


def _warnings_and_notes(planned: Plan) -> dict[str, list[str]]:
    """Return the JSON keys `warnings` and `notes` of a plan.

    The notes are the harmless differences from Celery; `warnings` includes them at its end.
    """
    notes = list(planned.recipe.notes)
    return {"warnings": [*planned.warnings, *notes], "notes": notes}


def _saved_plans(control: Control, file: str) -> list[Plan]:
    return applying.reload(control, _read_saved(file), file)


@ssh_calls.on_client
def _read_saved(file: str) -> bytes:
    content = read_bytes(file)
    saved_plans.name_sources(saved.recipe.spec for saved in saved_plans.read_saved(content, file))
    return content


def _show_applied(session: Session, applied: applying.Applied) -> None:
    planned = applied.plan
    for note in applied.notes:
        print_message(session.flags, note)
    if not is_for_programs(session.flags):
        print_message(session.flags, applied.sentence)
    elif session.flags.output is OutputFormat.NAME:
        show_names([f"network/{planned.changes.network}"])
    else:
        document = plan_document(planned.changes, planned.waiting, planned.revision)
        document["rollout"] = applied.rollout and applied.rollout.name
        document["replaces"] = planned.replaces and planned.replaces.name
        show_object("applied", document | _warnings_and_notes(planned), session.flags)


@export_app.command(
    "export",
    Changes.NOTHING,
    epilog="flowctl export shop@12\nflowctl export --from shop:app -f production.yaml",
)
def export(
    ctx: typer.Context,
    network: Annotated[
        str,
        argument(
            Names.NETWORK,
            "[NETWORK|VERSION]",
            "App to export (default: the only one), or a version of it such as shop@12.",
            complete_network,
        ),
    ] = "",
    made_by: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="MODULE:NAME|FILE|FOLDER",
            help="Print the recipe of an App, a network class or files, instead of an applied one.",
        ),
    ] = "",
    file: Files = None,
    variable: Variables = None,
    celery: Celery = None,
    django: Django = "",
) -> None:
    """Print an applied app or network as a recipe; applying that changes nothing.

    With --from, -f, --celery or --django, print the merged recipe that `apply` would deploy.
    """
    session = session_of(ctx)
    if made_by or file or celery or django:
        if network:
            raise InvalidInput("give a name or --from, not both")
        _show_merged(session, _read_recipes(session, made_by, file, celery, django, variable))
        return
    if variable:
        raise InvalidInput("an applied app has no variables", remedy="add --from or -f")
    with session.control() as control:
        if versions.is_address(network):
            _show_text(session, versions.export(control, network))
            return
        name = network.removeprefix("network/").removeprefix("net/") or the_network(control)
        _show_text(session, recipes.export(control, name))


def _show_merged(session: Session, parsed_recipes: Sequence[recipe_reading.Recipe]) -> None:
    recipe, *others = parsed_recipes
    if others:
        sources = ", ".join(parsed.source for parsed in parsed_recipes)
        raise InvalidInput(f"found {len(parsed_recipes)} recipes", remedy=f"name one of {sources}")
    given_network.warn_of_others(session, [recipe.spec.name])
    warn_ignored(session.flags, {"--environment": session.flags.environment}, "on a merged recipe")
    for warning in recipe.warnings:
        print_message(session.flags, f"warning: {warning}")
    _show_text(session, recipe_reading.text(recipe))


def _show_text(session: Session, text: str) -> None:
    """Print a recipe as YAML or JSON; `apply` accepts both.

    Raises:
        InvalidInput: the output format is CSV.
    """
    if session.flags.output is OutputFormat.CSV:
        raise InvalidInput("a recipe cannot be written as CSV", remedy="use -o yaml or -o json")
    if session.flags.output in (OutputFormat.JSON, OutputFormat.JSONL) or session.flags.jq:
        show_document(recipe_reading.document(text), session.flags)
    else:
        note_handled("-o yaml")
        emit(text)


@ssh_calls.on_client
@stdout_to_stderr()
def _read_recipes(
    session: Session,
    place: str,
    files: list[str] | None,
    celery: list[str] | None,
    django: str,
    assignments: list[str] | None,
) -> list[recipe_reading.Recipe]:
    """Read the argument, `--celery` or `--django`, and then each `--file`, with the variables."""
    ssh_calls.require_named(place, *files or (), *celery or (), django, *assignments or ())
    main_location = python_flows.source_argument(place, celery=celery or (), django=django)
    locations = [*filter(None, [main_location]), *(files or ())]
    if not (locations and all(locations)):  # an empty name comes from an unset variable of a script
        raise InvalidInput(
            "no app or recipe given" + (" after -f" if locations else ""),
            remedy="give MODULE:APP, a file or folder, or - for stdin",
        )
    variables = given_variables(assignments)
    read = partial(
        python_flows.read,
        locations,
        variables=variables,
        stdin=read_stdin() if "-" in locations else b"",
    )

    def applied(network: str) -> NetworkSpec | None:
        with session.control() as control:
            return recipes.find_applied(control, network)

    if application := next(filter(None, celery or ()), django):
        print_message(session.flags, f"importing {application}")
        with session.control() as control:
            parsed_recipes = read(control=control)
    else:
        parsed_recipes = read(applied=applied)
    saved_plans.name_sources(recipe.spec for recipe in parsed_recipes)
    return [with_checkout(recipe) for recipe in parsed_recipes]


def show_plans(
    session: Session, plans: Sequence[Plan], compared: Sequence[Comparison] = ()
) -> None:
    """Print plans without carrying them out, and their comparisons if there are any."""
    if not is_for_programs(session.flags):
        emit("".join([*map(_plan_text, plans), *map(_comparison_text, compared)]))
        return

    documents = [
        plan_document(planned.changes, planned.waiting, planned.revision, planned.affected)
        | _warnings_and_notes(planned)
        | {"canary": builtin(planned.canary)}
        | {"replaces": planned.replaces and planned.replaces.name}
        | ({} if planned.code is None else {"code": builtin(planned.code)})
        for planned in plans
    ]
    for document, comparison in zip(documents, compared, strict=False):
        document["against"] = builtin(comparison)

    names = (f"network/{planned.changes.network}" for planned in plans if planned.has_effect)
    show_object("plan", {"items": documents}, session.flags, names)


def _plan_text(planned: Plan) -> str:
    text = plan_text(planned.changes, planned.waiting, planned.affected, planned.words)
    return text + rollout_lines(planned.canary, planned.replaces, planned.continues)


def _comparison_text(comparison: Comparison) -> str:
    return "\n" + "".join(f"{row.text}\n" for row in comparison_lines(comparison))


def _exit_if_changed(plans: Sequence[Plan], *, exit_code: bool) -> None:
    """Exit with the code for changes, if there are any and `--exit-code` is given."""
    if exit_code and _plans_with_changes(plans):
        raise typer.Exit(exit_codes.CHANGES)
