"""`secret`: values that functions find in environment variables."""

from typing import Annotated

import typer

from flowctl.base.text.formatting import first_of, plural
from flowctl.cli.frame.batch import for_each
from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_table
from flowctl.cli.frame.parameters import Timeout, Wait
from flowctl.cli.frame.secret_input import read_secret
from flowctl.cli.frame.session import session_of
from flowctl.model.addresses import network_in
from flowctl.output.presenters import wording
from flowctl.output.render.networks.secret import secrets
from flowctl.recipe.syntax.times import seconds
lazy from flowctl.services.access import secret_values
lazy from flowctl.services.cluster import health

app = command_app(group=True)

_NAME = "[NETWORK/]NAME"


@app.command(
    "set",
    Changes.SELECTED,
    epilog="flowctl secret set shop/stripe-key\nflowctl secret set shop/stripe-key < key.txt",
)
def set_(
    ctx: typer.Context,
    name: Annotated[str, argument(Names.OBJECT, _NAME, "Name of the secret.")],
    wait: Wait = False,
    timeout: Timeout = "",
) -> None:
    """Set the value of a secret, read from a prompt or from stdin.

    One newline at the end of stdin is removed. Processors that use the secret get new executors; a
    recipe refers to it with `env: {STRIPE_KEY: {secret: stripe-key}}`.
    """
    session = session_of(ctx)
    limit = seconds(timeout)
    value = read_secret(session, f"Value of {name}", f"flowctl secret set {name}")

    with session.control(timeout=limit) as control:
        since = health.before(control) if wait else health.NOTHING_BEFORE
        secret, users = secret_values.set_value(control, name, value)

        restarted = f"; new executors for {first_of(users)}" if users else ""
        sentence = f"secret {secret} set{restarted}"
        document = {"used_by": users}
        show_done(session.flags, "secret", secret, sentence, document)

        if wait and users:
            network = network_in(secret)
            outcome = health.await_processors(
                control,
                [(network, user) for user in users],
                since=since,
                timeout=limit,
                on_change=lambda sentence: print_message(session.flags, f"waiting: {sentence}"),
            )
            print_message(session.flags, outcome)


@app.command("ls", Changes.NOTHING, Prints.LISTING, Scope.NETWORKS, epilog="flowctl secret ls")
def ls(ctx: typer.Context) -> None:
    """List the names of secrets and the processors that use them; values are never shown."""
    session = session_of(ctx)
    with session.control() as control:
        table = secrets(secret_values.list_secrets(control), control.clock.now())
        show_table(wording.table(control, table), session.flags)


@app.command("rm", Changes.SELECTED, epilog="flowctl secret rm shop/stripe-key")
def rm(
    ctx: typer.Context,
    names: Annotated[list[str], argument(Names.OBJECT, f"{_NAME}...", "Names of secrets.")],
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Delete a secret that processors use; they stop until it is set."
        ),
    ] = False,
) -> None:
    """Delete secrets."""
    session = session_of(ctx)
    with session.control() as control:

        def delete(name: str) -> None:
            secret = secret_values.delete(control, name, force=force)
            show_done(
                session.flags, "secret", secret, f"secret {secret} deleted", {"done": "deleted"}
            )

        for_each(names, delete)


@app.command("new-key", Changes.NEW, scope=Scope.CLUSTER, epilog="flowctl secret new-key")
def new_key(ctx: typer.Context) -> None:
    """Create the key that encrypts secrets from now on, and store it on this machine.

    A cluster on one machine gets its first key automatically. Agents on other hosts need a copy of
    the key file: run `flowctl host install` for them again. Existing values keep their key until
    `flowctl secret reencrypt`.
    """
    session = session_of(ctx)
    with session.control() as control:
        key = secret_values.new_key(control)
    file = str(session.settings.secret_keys)
    show_done(session.flags, "secret-key", key.id, f"key {key.id} added to {file}", {"file": file})


@app.command("reencrypt", Changes.NEW, scope=Scope.CLUSTER, epilog="flowctl secret reencrypt")
def reencrypt(ctx: typer.Context) -> None:
    """Encrypt all values with the newest key, so that older keys can be removed.

    Run it on a machine that has the old and the new key, after all hosts with agents have the new
    one. Values do not change, and functions keep running.
    """
    session = session_of(ctx)
    with session.control() as control:
        key, changed = secret_values.reencrypt(control)
    message = f"{plural(len(changed), 'secret')} encrypted with key {key}"
    sentence = message if changed else f"all secrets are already encrypted with key {key}"
    show_done(session.flags, "secret-key", key, sentence, {"secrets": changed})
