"""`delete`: delete objects after confirmation."""

from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.completion import complete_address, complete_processor
from flowctl.cli.frame.effects import Changes, Names, Purpose, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import (
    is_for_programs,
    print_message,
    show_deleted,
    show_done,
    warn_ignored,
)
from flowctl.cli.frame.parameters import Since, Tagged, Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import InvalidInput, Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.tags import selector
from flowctl.output.render.basics.kinds import address
from flowctl.output.render.networks.changes import plan_text
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.deletions import ENVIRONMENT
lazy from flowctl.services import deletions, operations
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import recipes
lazy from flowctl.services.records import call_changes
lazy from flowctl.services.runs import tagged_deletions

app = command_app()

_WITHOUT_QUEUES = ("call", "scheduler", "agent")
_NEVER_FORCED = ("call", "scheduler", ENVIRONMENT)

Targets = Annotated[
    list[str],
    argument(
        Names.ADDRESS,
        "KIND [NAME]...",
        "Kind (app, environment, processor, socket, plug, deployment, call, agent or "
        "scheduler) and names.",
        complete_address,
    ),
]
Purge = Annotated[bool, typer.Option("--purge", help="Delete waiting messages, too.")]
Force = Annotated[
    bool,
    typer.Option(
        "--force",
        help="Delete the object even if messages are waiting; they stay in their queues. "
        "With --tag, also delete the other calls of shared runs.",
    ),
]
Before = Annotated[
    str,
    typer.Option("--before", help="calls: only those older than this, such as 7d."),
    Purpose.NARROWS,
]
OfProcessor = Annotated[
    str,
    typer.Option(
        "--processor",
        help="calls: only those of this processor.",
        autocompletion=complete_processor,
    ),
    Names.OBJECT,
    Purpose.NARROWS,
]


@app.command(
    "delete",
    Changes.SELECTED,
    epilog="flowctl delete environment pr-17 --purge\nflowctl delete calls --tag customer=17",
)
def delete(
    ctx: typer.Context,
    what: Targets,
    yes: Yes = False,
    purge: Purge = False,
    force: Force = False,
    before: Before = "",
    since: Since = "",
    processor: OfProcessor = "",
    tag: Tagged = None,
) -> None:
    """Delete apps, environments, recorded calls, agents or schedulers, or parts of a recipe.

    The parts are processors, sockets, plugs and deployments. To delete a task of an app, remove it
    from the code and apply the app. An environment is deleted with all its copies and their
    history, which cannot be undone.

    `delete calls --tag` erases the records of the ended runs with these tags, with their dead
    letters and large values. In a run that is shared with other work, only the tagged calls are
    deleted.
    """
    session = session_of(ctx)
    targets = _environments(session, what) or address(what)
    # An empty ID, as from an unset variable, must not select all calls.
    is_all_calls = targets == [("call", "")] and len(what) == 1 and "/" not in what[0]
    if tag:
        _check_tagged(is_alone=is_all_calls and not (before or since or processor))
        warn_ignored(session.flags, {"--purge": purge}, "on calls")
        _delete_tagged(session, tag, force=force, yes=yes)
        return
    if not is_all_calls:
        _check_named(targets, has_filters=bool(before or since or processor))
    for kind in dict.fromkeys(kind for kind, _ in targets):
        unused = {
            "--purge": purge and kind in _WITHOUT_QUEUES,
            "--force": force and kind in _NEVER_FORCED,
        }
        warn_ignored(session.flags, unused, f"on {kind}s")
    with session.control() as control:
        if is_all_calls:
            now = control.clock.now()
            begin = moment(since, now)
            end = moment(before, now)
            _delete_calls(
                control, session, CallFilter(processor=processor, since=begin, until=end), yes=yes
            )
            return
        by_name = {f"{kind}/{name}": (kind, name) for kind, name in targets}

        def delete_object(target: str) -> None:
            deletion = deletions.prepare(control, *by_name[target], purge=purge, force=force)
            _confirm(control, session, deletion, yes=yes)
            for sentence in deletion.carry_out():
                print_message(session.flags, sentence)
            if is_for_programs(session.flags):
                show_done(session.flags, *by_name[target], "", {"done": "deleted"})

        for_each(list(by_name), delete_object)


def _environments(session: Session, what: list[str]) -> list[tuple[str, str]]:
    """Return the targets of `delete environment [NAME]...`; none for any other kind."""
    if what[0].lower().removesuffix("s") != ENVIRONMENT:
        return []
    if session.flags.network:
        raise InvalidInput(
            "-n cannot limit the deletion of an environment: nothing was changed",
            remedy="omit -n, or use `flowctl delete app`",
        )
    return [(ENVIRONMENT, name) for name in what[1:] or [session.settings.environment_name]]


def _check_named(targets: list[tuple[str, str]], *, has_filters: bool) -> None:
    """Check that each target names one object, and that no filter is expected to spare it."""
    for kind, name in targets:
        if not name:
            raise InvalidInput(f"which {kind}?", remedy=f"flowctl delete {kind} NAME")
        if kind == "task":
            remedy = f"remove it from the code and apply; in a recipe: flowctl delete socket {name}"
            raise InvalidInput("cannot delete a task", remedy=remedy)
        if kind != ENVIRONMENT:
            operations.find("delete", kind)
    if has_filters:
        raise InvalidInput(
            "--before, --since and --processor select calls; they do not apply to named objects",
            remedy="remove them, or give no name: flowctl delete calls --before 30d",
        )


def _check_tagged(*, is_alone: bool) -> None:
    if not is_alone:
        raise InvalidInput(
            "--tag selects calls, and takes no name and no other filter",
            remedy="flowctl delete calls --tag NAME=VALUE",
        )


def _confirm(
    control: Control, session: Session, deletion: deletions.Deletion, *, yes: bool
) -> None:
    if deletion.plan and not yes:
        plan = recipes.with_affected(control, deletion.plan)
        write_stderr(plan_text(plan.changes, plan.waiting, plan.affected, plan.words))
    for warning in deletion.warnings:
        print_message(session.flags, f"warning: {warning}")
    session.confirm(f"Delete {deletion.subject}?", yes=yes)


def _delete_tagged(session: Session, tags: list[str], *, force: bool, yes: bool) -> None:
    with session.control() as control:
        deletion = tagged_deletions.prepare(control, selector(tags), force=force)
        question = f"Delete {plural(deletion.count, 'recorded call')}"
        if force and deletion.shared_runs:
            question += f", including the other work of {plural(len(deletion.shared_runs), 'run')}"
        if deletion.count:
            print_message(session.flags, f"warning: {call_changes.KEYS_END}")
            session.confirm(f"{question}?", yes=yes)
        deleted = tagged_deletions.carry_out(control, deletion)
    show_deleted(session.flags, "call", deleted.count)
    if deleted.shared_runs:
        print_message(
            session.flags,
            f"warning: the other calls of the shared runs {first_of(deleted.shared_runs)} are "
            "kept, and may contain the data; --force deletes them, too",
        )
    if deleted.open_runs:
        raise Refused(
            f"the runs {first_of(deleted.open_runs)} keep their records, because they have not "
            "ended or await a repair",
            remedy="wait for them or use `flowctl cancel --tag`, and delete again",
        )


def _delete_calls(control: Control, session: Session, which: CallFilter, *, yes: bool) -> None:
    selection = replace(which, network=control.settings.network, all_records=True)
    _, total = calls.page(control, selection)
    if total:
        print_message(session.flags, f"warning: {call_changes.KEYS_END}")
    session.confirm(f"Delete {plural(total, 'recorded call')}?", yes=yes)
    show_deleted(session.flags, "call", call_changes.delete(control, selection))
