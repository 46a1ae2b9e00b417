"""Shell completion of hosts and their groups."""

from typing import TYPE_CHECKING

import typer

from flowctl.cli.frame.completion import read_names
lazy from flowctl.features.hosts.services.addresses import known_addresses
lazy from flowctl.features.hosts.services.host_groups import read_groups

if TYPE_CHECKING:
    from flowctl.services.control import Control


def complete_host(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of a host with a flowctl installation, or of a group of hosts."""

    def names(control: Control) -> list[str]:
        groups = [f"@{group}" for group in read_groups(control.settings)]
        return [*(address.name for address in known_addresses(control)), *groups]

    return [name for name in read_names(ctx, names) if name.startswith(incomplete)]
