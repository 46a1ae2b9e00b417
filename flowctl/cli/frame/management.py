"""The option `--management`: the address of the management API of RabbitMQ."""

import os
from typing import Annotated

import typer

from flowctl.base.config.settings import redact
from flowctl.errors import InvalidInput

Management = Annotated[
    str,
    typer.Option(
        "--management",
        metavar="URL",
        envvar="FLOWCTL_MANAGEMENT",
        help="Management API of RabbitMQ (default: port 15672 of the broker).",
    ),
]


def management_address(management: str) -> str:
    """Return the URL of the management API; reject one with a password on the command line."""
    if redact(management) != management and management != os.environ.get("FLOWCTL_MANAGEMENT"):
        raise InvalidInput(
            "the URL of --management contains a password, "
            "which other users can see on a command line",
            remedy="set it as FLOWCTL_MANAGEMENT, or omit the password: "
            "that of the broker URL is used",
        )
    return management.strip()
