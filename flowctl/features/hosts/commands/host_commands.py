"""Parameters and steps that the `host` commands share.

`how` has the options by which a host is reached, by the field of `HostAddress` that they set:
`key`, `path` and `python`. An empty text means that the option was not given.
"""

from collections.abc import Callable, Iterable
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base import exit_codes
from flowctl.base.clock import SystemClock
from flowctl.base.config.paths import expand
from flowctl.cli.frame.effects import Names, argument
from flowctl.cli.frame.output import print_message, show_table
from flowctl.cli.frame.output_filters import check_columns
from flowctl.cli.frame.session import Session, session_of
from flowctl.errors import Refused
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.host_progress import HostProgress
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome, Report
from flowctl.features.hosts.text.host_outcomes import outcomes
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import (
    addresses,
    host_groups,
    host_install,
    host_passwords,
    host_turns,
)
lazy from flowctl.services.access import accounts, secret_values

Hosts = Annotated[
    list[str],
    argument(
        Names.VALUE, "HOST...", "Hosts as for ssh, [USER@]HOST[:PORT], or @GROUP.", complete_host
    ),
]
Key = Annotated[str, typer.Option("--key", help="SSH private key file (default: as ssh chooses).")]
Path = Annotated[
    str,
    typer.Option(
        "--path",
        help="Installation folder (default: /opt/flowctl for root and sudo, "
        "else ~/.local/lib/flowctl).",
    ),
]


def check_cluster(control: Control, targets: list[HostAddress]) -> None:
    """Check that this user may install hosts, and has URLs that they can use."""
    host_install.check_shared(control.settings, targets)
    check_owner(control)


def check_owner(control: Control) -> None:
    """Check that this user may change hosts, and that no change of passwords is under way."""
    control.may_write()
    host_passwords.check_complete(control.settings)
    if account := accounts.current(control):
        raise Refused(
            f"account {account.name} cannot install hosts: their command flowctl and their "
            "backups would get its URLs",
            remedy="set FLOWCTL_STATE and FLOWCTL_BROKER to the URLs of the owner of the tables; "
            "see Accounts of daemons in docs/guides/accounts.md",
        )


def secret_keys(session: Session, control: Control) -> str:
    """Return the keys for secrets that hosts get, and report if this machine has none."""
    keys = secret_values.keys_for_hosts(control)
    if not keys:
        print_message(
            session.flags,
            "this machine has no keys for secrets, so none are copied: see docs/guides/secrets.md",
        )
    return keys


def find_targets(control: Control, words: list[str], how: dict[str, str]) -> list[HostAddress]:
    """Return the hosts, by default all; options override their remembered addresses."""
    words = words or [host.address for host in addresses.listed_addresses(control)]
    hosts = addresses.resolve_addresses(control, host_groups.members(control, words))
    return with_options(hosts, how)


def with_options(hosts: list[HostAddress], how: dict[str, str]) -> list[HostAddress]:
    """Return hosts with the options that the user has given."""
    given = {name: text for name, text in how.items() if text}
    if "key" in given:  # stored for commands run from other folders
        given["key"] = str(expand(given["key"]).absolute())
    # A path that the user has typed needs no check of its owners; see `host_access.check_owners`.
    return [
        replace(host, **given, unconfirmed=tuple(set(host.unconfirmed) - set(given.values())))
        for host in hosts
    ]


def await_turn(ctx: typer.Context, hosts: Iterable[HostAddress]) -> None:
    """Wait until no other command changes these hosts; others then wait until this one ends."""
    session = session_of(ctx)
    if not session.settings.readonly:
        report = HostProgress(session.flags, ()).report
        ctx.with_resource(host_turns.take_turn(hosts, ctx.info_name or "", report))


def start_progress(session: Session, hosts: list[HostAddress]) -> HostProgress:
    """Return the display of the progress on each host."""
    return HostProgress(session.flags, [host.name for host in hosts])


def on_each(
    hosts: list[HostAddress],
    act: Callable[[HostAddress, Report], HostOutcome],
    progress: HostProgress,
) -> list[HostOutcome]:
    """Run an operation on all hosts at once."""

    def one(host: HostAddress) -> HostOutcome:
        return act(host, lambda line: progress.report(host.name, line))

    return host_install.on_each(hosts, one, progress.report, progress.end)


def check_outcome_columns(session: Session) -> None:
    """Check the options for `show_outcomes`, before a host is changed."""
    check_columns(outcomes((), SystemClock().now()), session.flags)


def show_outcomes(session: Session, host_outcomes: list[HostOutcome]) -> None:
    """Show the outcome for each host; exit with an error code if any failed."""
    show_table(outcomes(host_outcomes, SystemClock().now()), session.flags)
    failed = [outcome.error for outcome in host_outcomes if outcome.error is not None]
    if failed:
        raise typer.Exit(
            exit_codes.code_of(failed[0])
            if len(failed) == len(host_outcomes)
            else exit_codes.PARTIAL
        )
