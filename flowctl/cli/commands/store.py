"""`store`: where large values are kept."""

from typing import Annotated

import typer

from flowctl.cli.frame.effects import Changes, Names, Prints, Scope, argument
from flowctl.cli.frame.lazy import command_app
from flowctl.cli.frame.output import print_message, show_done, show_table
from flowctl.cli.frame.session import session_of
from flowctl.output.render.cluster.retention import stores_table
lazy from flowctl.services.values import configuration

app = command_app(group=True, scope=Scope.CLUSTER)
_NO_CREDENTIALS = (
    "warning: no credentials are stored, since these are temporary or from a profile or role; "
    "each host needs its own, or its calls with large values wait"
)


@app.command("ls", Changes.NOTHING, Prints.LISTING, epilog="flowctl store ls")
def ls(ctx: typer.Context) -> None:
    """List the store that gets large values, and earlier ones that still have some."""
    session = session_of(ctx)
    with session.control() as control:
        show_table(stores_table(configuration.usage(control), control.clock.now()), session.flags)


@app.command(
    "set",
    Changes.ALL,
    epilog=(
        "flowctl store set /mnt/shared/values\n"
        "flowctl store set 's3://bucket/flowctl?endpoint=https://minio.example.com'"
    ),
)
def set_store(
    ctx: typer.Context,
    store: Annotated[
        str,
        argument(
            Names.VALUE,
            "STORE",
            "A directory that all hosts have at this path; "
            "s3://BUCKET/PREFIX, with the options endpoint and region; database; "
            "or default (the home directory if embedded, else the database).",
        ),
    ],
) -> None:
    """Choose where the whole cluster stores new large values.

    The store is tested first. Earlier values stay readable where they are. For a bucket,
    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are stored as a secret. With a profile, a role or
    temporary credentials, nothing is stored, and each host uses its own.
    """
    session = session_of(ctx)
    with session.control() as control:
        place, needs_host_credentials = configuration.set_store(control, store)
    if needs_host_credentials:
        print_message(session.flags, _NO_CREDENTIALS)
    show_done(session.flags, "store", place, f"large values are stored in {place}", {"done": "set"})
