"""`edit`: edit a live object in $EDITOR, and review the plan before applying it."""

import sys
from dataclasses import replace
from typing import Annotated

import typer

from flowctl.cli.commands.recipe import warn
from flowctl.cli.frame.completion import complete_address
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import show_done
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import InvalidInput, RecipeError
from flowctl.output.render.basics.kinds import address
from flowctl.output.render.networks.changes import plan_document, plan_text
from flowctl.services.control import Control
from flowctl.services.editing.editor import edit_text
from flowctl.services.networks.plans import Plan
lazy from flowctl.services.editing import editing
lazy from flowctl.services.networks import recipes

app = command_app()


@app.command("edit", Changes.SELECTED, epilog="flowctl edit processor price")
def edit(
    ctx: typer.Context,
    what: Annotated[
        list[str],
        argument(Names.ADDRESS, "KIND NAME", "Object as KIND NAME or KIND/NAME.", complete_address),
    ],
    yes: Yes = False,
) -> None:
    """Edit a live object in $EDITOR; the resulting plan is applied after confirmation."""
    session = session_of(ctx)
    (kind, name), *more = address(what)
    if more or not name:
        raise InvalidInput("expected one object", remedy=f"flowctl edit {kind} NAME")
    with session.control() as control:
        planned = _edit_until_valid(session, control, editing.draft(control, kind, name))
        plan = recipes.with_affected(control, planned)
        warn(session, [plan])
        if not (yes and session.flags.quiet):
            write_stderr(plan_text(plan.changes, plan.waiting, plan.affected, plan.words))
        session.confirm("Apply?", yes=yes)
        message = editing.apply(control, plan)
    document = plan_document(plan.changes, plan.waiting, plan.revision, plan.affected)
    show_done(session.flags, "network", plan.changes.network, message, document)


def _edit_until_valid(session: Session, control: Control, draft: editing.TextDraft) -> Plan:
    """Reopen the editor until the text is a valid recipe or unchanged."""
    while True:
        draft = draft.with_page(edit_text(draft.page, ".yaml"))
        try:
            return editing.plan_edit(control, draft)
        except RecipeError as error:
            if not (session.flags.is_interactive and sys.stdin.isatty()):
                raise
            draft = replace(draft, problems=error.problems)
