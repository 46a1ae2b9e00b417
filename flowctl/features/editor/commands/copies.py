"""`copy`: copy processors and networks."""

from typing import Annotated

import typer

from flowctl.base.text.formatting import first_of
from flowctl.cli.commands.networks import await_network
from flowctl.cli.frame.completion import complete_network, complete_processor
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.kinds import KindGroup
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Timeout, Wait
from flowctl.cli.frame.session import Session, session_of
from flowctl.model.addresses import address_of
from flowctl.output.render.basics.table import builtin
from flowctl.recipe.syntax.times import seconds
from flowctl.services.editing.copies import Copied
lazy from flowctl.services.cluster import health
lazy from flowctl.services.editing import copies

app = command_app(cls=KindGroup)


@app.command(
    "processor",
    Changes.NEW,
    epilog="flowctl copy processor price price2\nflowctl copy processor shop/price test/price",
)
def processor(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.OBJECT, "NAME", "Processor to copy.", complete_processor)],
    target: Annotated[
        str, argument(Names.DESTINATION, "NEW", "Name of the copy, or NETWORK/NAME.")
    ],
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Copy a processor with its settings, sockets and the plugs between them.

    Messages, recorded calls and the values of secrets are not copied.
    """
    session = session_of(ctx)
    limit = seconds(timeout)

    with session.control(timeout=limit) as control:
        copied = copies.copy_processor(control, name, target)
        _show(
            session, copied, f"processor {name} copied to {address_of(copied.network, copied.name)}"
        )

        if wait:
            outcome = health.await_processors(
                control,
                [(copied.network, copied.name)],
                timeout=limit,
                on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
            )
            print_message(session.flags, outcome)


@app.command("network", Changes.NEW, epilog="flowctl copy network shop test --wait")
def network(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.NETWORK, "NAME", "Network to copy.", complete_network)],
    target: Annotated[str, argument(Names.NEW_NETWORK, "NEW", "Name of the copy.")],
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Copy a network with its processors, plugs and deployments.

    Messages, recorded calls and the values of secrets are not copied.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    with session.control(timeout=limit) as control:
        copied = copies.copy_network(control, name, target)
        _show(session, copied, f"network {name} copied to {target}")
        if wait:
            await_network(session, control, target, health.NOTHING_BEFORE, limit)


def _show(session: Session, copied: Copied, message: str) -> None:
    kind, name = ("processor", copied.name) if copied.name else ("network", copied.network)
    show_done(session.flags, kind, name, message, builtin(copied))

    for old, new in copied.plugs.items():
        print_message(
            session.flags,
            f'plug {old} is called {new} in the copy: change plugs["{old}"] in its code',
        )
    if copied.links:
        print_message(
            session.flags,
            f"not copied, since they lead to other networks: {first_of(copied.links)}",
        )
    for secret in copied.missing_secrets:
        print_message(session.flags, f"secret {secret} has no value: flowctl secret set {secret}")

    if copied.schedules:
        first = address_of(copied.network, copied.schedules[0])
        what = first_of(copied.schedules)
        print_message(
            session.flags,
            f"scheduled from now on: {what}; to pause: flowctl schedule pause {first}",
        )
