"""`rename`: rename processors and networks."""

from typing import Annotated

import typer

from flowctl.cli.commands.networks import await_network
from flowctl.cli.frame.completion import complete_network, complete_processor
from flowctl.cli.frame.effects import Changes, Names, argument
from flowctl.cli.frame.kinds import KindGroup
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done
from flowctl.cli.frame.parameters import Timeout, Wait
from flowctl.cli.frame.session import session_of
from flowctl.model.addresses import address_of
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services import object_names
lazy from flowctl.services.access import accounts
lazy from flowctl.services.cluster import health, processors
lazy from flowctl.services.networks import renaming, sockets

app = command_app(cls=KindGroup)

Force = Annotated[
    bool,
    typer.Option("--force", help="Rename tasks that keep an order; their senders have stopped."),
]
_REMINDER = "use the new name in your App or recipe, too"


@app.command("processor", Changes.SELECTED, epilog="flowctl rename processor price pricing")
def processor(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.OBJECT, "NAME", "Name of the processor.", complete_processor)
    ],
    new: Annotated[str, argument(Names.VALUE, "NEW", "New name.")],
    force: Force = False,
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Rename a processor; its workers continue, and waiting messages move to its new queues.

    Plugs, canvases and deployments of its network follow, as do keys, webhooks and recorded calls.
    Senders may still use the old name.
    """
    session = session_of(ctx)
    limit = seconds(timeout)

    with session.control(timeout=limit) as control:
        since = health.before(control) if wait else health.NOTHING_BEFORE
        network = renaming.rename_processor(control, name, new, force=force)

        message = f"processor {name} renamed to {new}; {_REMINDER}"
        show_done(session.flags, "processor", new, message, {"network": network, "formerly": name})

        processor = processors.find(control, address_of(network, new))
        application = processor.spec.source.application
        own_sockets = sockets.list_sockets(control, network, new)
        if application and not any(socket.spec.celery_queue for socket in own_sockets):
            print_message(
                session.flags,
                f"warning: {application} sends by the name of the queue, so its sends fail until "
                f"its code names the queue {new}; `flowctl undo` restores the name",
            )

        if wait:
            await_network(session, control, network, since, limit)


@app.command("network", Changes.SELECTED, epilog="flowctl rename app shop store")
def network(
    ctx: typer.Context,
    name: Annotated[
        str, argument(Names.NETWORK, "NAME", "Name of the app or network.", complete_network)
    ],
    new: Annotated[str, argument(Names.NEW_NETWORK, "NEW", "New name.")],
    force: Force = False,
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Rename an app or network with everything in it; waiting messages move to its new queues.

    Its workers are replaced after their running calls. Accounts and tokens that are limited to it
    follow, as do keys, webhooks and recorded calls. Senders may still use the old name.
    """
    session = session_of(ctx)
    limit = seconds(timeout)

    with session.control(timeout=limit) as control:
        since = health.before(control) if wait else health.NOTHING_BEFORE
        left = renaming.rename_network(control, name, new, force=force)

        noun = object_names.words(control, new).network
        message = f"{noun} {name} renamed to {new}; {_REMINDER}"
        show_done(session.flags, "network", new, message, {"formerly": name})

        if limited := accounts.accounts_limited_to(control, new):
            print_message(session.flags, f"now limited to {new}: {', '.join(limited)}")
        if left:
            print_message(session.flags, left)

        if wait:
            await_network(session, control, new, since, limit)
