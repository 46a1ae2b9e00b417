"""`agent`: drain, resume, stop and remove agents."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.batch import existing_names, for_each
from flowctl.cli.frame.completion import complete_agent
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Interrupt, Yes
from flowctl.cli.frame.session import session_of
from flowctl.model.cluster.fleet import Agent
from flowctl.render.basics.table import builtin
from flowctl.services import operations
from flowctl.services.cluster import fleet, running_calls

app = command_app(group=True)

Names = Annotated[
    list[str],
    typer.Argument(metavar="AGENT...", help="Names of agents.", autocompletion=complete_agent),
]


def _add(verb: str, text: str) -> None:
    """Add the command of an operation that has no arguments but the agents."""

    @app.command(name=verb, epilog=f"flowctl agent {verb} host1", help=text)
    def run(ctx: typer.Context, names: Names) -> None:
        request_agents(ctx, names, verb)


_add("drain", "Stop placing new workers on agents; their workers stay (like `kubectl cordon`).")
_add("resume", "Resume drained agents.")


@app.command(name="stop", epilog="flowctl agent stop host1")
def stop(ctx: typer.Context, names: Names, force: Interrupt = False) -> None:
    """Stop agents and their workers; the scheduler moves their work to other agents.

    Running calls finish first, however long they take.
    """
    request_agents(ctx, names, "stop", force=force)


@app.command(name="rm", epilog="flowctl agent rm host1")
def rm(
    ctx: typer.Context,
    names: Names,
    yes: Yes = False,
    force: Annotated[
        bool, typer.Option("--force", help="Remove it even if it still sends heartbeats.")
    ] = False,
) -> None:
    """Delete stopped agents from the list of agents."""
    session = session_of(ctx)
    names = [_bare(name) for name in names]
    with session.control() as control:
        if found := existing_names(names, partial(fleet.agent, control)):
            session.confirm(f"Remove {', '.join(found)}?", yes=yes)

        def one(name: str) -> None:
            fleet.remove_agent(control, name, force=force)
            show_done(session.flags, "agent", name, f"agent {name} removed", {"done": "deleted"})
            for line in fleet.describe_listed_host(control, name):
                print_message(session.flags, line)

        for_each(names, one)


def request_agents(ctx: typer.Context, names: list[str], verb: str, *, force: bool = False) -> None:
    """Drain, resume or stop agents, and print the expected effect."""
    session, operation = session_of(ctx), operations.find(verb, "agent")
    with session.control() as control:

        def one(name: str) -> None:
            run = partial(operation.run, control, name, "")
            found: Agent = (
                running_calls.run_and_interrupt(control, "agent", name, run) if force else run()
            )
            show_done(session.flags, "agent", name, fleet.describe_effect(found), builtin(found))
            if awaited := running_calls.describe_awaited(control, verb, "agent", name, force=force):
                print_message(session.flags, awaited)

        for_each([_bare(name) for name in names], one)


def _bare(word: str) -> str:
    return word.removeprefix("agent/").removeprefix("ag/")
