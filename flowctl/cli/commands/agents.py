"""`agent`: drain, resume, stop and remove agents."""

from collections.abc import Callable
from functools import partial
from typing import Annotated

import typer

from flowctl.cli.frame.batch import existing_names, for_each
from flowctl.cli.frame.completion import complete_agent
from flowctl.cli.frame.effects import Changes, Names, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, warn_ignored
from flowctl.cli.frame.parameters import Interrupt, Timeout, Yes
from flowctl.cli.frame.session import session_of
from flowctl.errors import InvalidInput
from flowctl.model.cluster.fleet import Agent
from flowctl.output.render.basics.table import to_document
from flowctl.recipe.syntax.times import seconds
from flowctl.services.control import Control
lazy from flowctl.services import operations, waiting
lazy from flowctl.services.cluster import drains, fleet, running_calls

app = command_app(group=True, scope=Scope.CLUSTER)

AgentNames = Annotated[
    list[str], argument(Names.VALUE, "AGENT...", "Names of agents.", complete_agent)
]


@app.command(
    "drain",
    Changes.SELECTED,
    epilog="flowctl agent drain host1\nflowctl agent drain host1 --move --wait",
)
def drain(
    ctx: typer.Context,
    names: AgentNames,
    move: Annotated[
        bool, typer.Option("--move", help="Also move their work to other agents.")
    ] = False,
    wait: Annotated[
        bool, typer.Option("--wait", help="With --move: wait until they have no workers.")
    ] = False,
    timeout: Timeout = "",
) -> None:
    """Stop placing new workers on agents; their workers stay (like `kubectl cordon`).

    With --move, each worker ends when its replacement on another agent is ready, and after its
    running calls.
    """
    if wait and not move:
        raise InvalidInput("without --move, there is nothing to wait for", remedy="add --move")
    if timeout and not wait:
        raise InvalidInput("--timeout needs --wait", remedy="add --move --wait")
    limit = seconds(timeout)
    request_agents(ctx, names, "evacuate" if move else "drain")
    if wait:
        _await(ctx, [_bare(name) for name in names], drains.check_empty, limit)


def _await(
    ctx: typer.Context,
    names: list[str],
    check: Callable[[Control, str], waiting.ConditionState],
    limit: float,
) -> None:
    session = session_of(ctx)
    with session.control(timeout=limit) as control:

        def await_agent(name: str) -> None:
            outcome = waiting.until(
                partial(check, control, name),
                control.clock,
                timeout=limit,
                on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
                longest=0.5,
            )
            print_message(session.flags, outcome)

        for_each(names, await_agent)


@app.command("resume", Changes.SELECTED, epilog="flowctl agent resume host1")
def resume(ctx: typer.Context, names: AgentNames) -> None:
    """Resume drained agents; the scheduler moves work back to them."""
    request_agents(ctx, names, "resume")


@app.command("stop", Changes.SELECTED, epilog="flowctl agent stop host1")
def stop(ctx: typer.Context, names: AgentNames, force: Interrupt = False) -> None:
    """Stop agents and their workers; the scheduler moves their work to other agents.

    Running calls finish first, however long they take.
    """
    request_agents(ctx, names, "stop", force=force)


@app.command("rm", Changes.SELECTED, epilog="flowctl agent rm host1")
def rm(
    ctx: typer.Context,
    names: AgentNames,
    yes: Yes = False,
    force: Annotated[
        bool, typer.Option("--force", help="Remove it even if it still has deployments.")
    ] = False,
) -> None:
    """Delete stopped agents from the list of agents."""
    session = session_of(ctx)
    names = [_bare(name) for name in names]
    with session.control() as control:
        if existing := existing_names(names, partial(fleet.agent, control)):
            session.confirm(f"Remove {', '.join(existing)}?", yes=yes)

        def remove(name: str) -> None:
            fleet.remove_agent(control, name, force=force)
            show_done(session.flags, "agent", name, f"agent {name} removed", {"done": "deleted"})
            for line in fleet.describe_listed_host(control, name):
                print_message(session.flags, line)

        for_each(names, remove)


def request_agents(ctx: typer.Context, names: list[str], verb: str, *, force: bool = False) -> None:
    """Drain, resume or stop agents, and print the expected effect."""
    session = session_of(ctx)
    operation = operations.find(verb, "agent")
    with session.control() as control:

        def request(name: str) -> None:
            run = partial(operation.run, control, name, "")
            agent: Agent = (
                running_calls.run_and_interrupt(control, "agent", name, run) if force else run()
            )
            show_done(
                session.flags, "agent", name, fleet.describe_effect(agent), to_document(agent)
            )
            if awaited := running_calls.describe_awaited(control, verb, "agent", name, force=force):
                print_message(session.flags, awaited)
            if agent.moves_work and (files := drains.describe_left_files(control, agent)):
                print_message(session.flags, f"warning: {files}")

        for_each([_bare(name) for name in names], request)


def request_agents_and_wait(
    ctx: typer.Context, names: list[str], verb: str, *, wait: bool, timeout: str, force: bool
) -> None:
    """Carry out `VERB agent NAME...`; only a stop takes time, so only it is awaited."""
    limit = seconds(timeout)
    request_agents(ctx, names, verb, force=force)
    if verb != "stop":
        warn_ignored(session_of(ctx).flags, {"--wait": wait}, f"on `{verb} agent`")
    elif wait:
        _await(ctx, names, fleet.check_stopped, limit)


def _bare(name: str) -> str:
    """Return the name of an agent without a leading kind."""
    return name.removeprefix("agent/").removeprefix("ag/")
