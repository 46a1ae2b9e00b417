"""`host install`: from hosts with an SSH login to a running cluster, and changes of its hosts."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.config.settings import load
from flowctl.errors import FlowError, InvalidInput, Unavailable
from flowctl.features.hosts.commands import host_commands
from flowctl.features.hosts.commands.host_commands import Hosts, Key, Path
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.host_progress import HostProgress
from flowctl.features.hosts.rules.host_install import RequestedOptions
from flowctl.features.hosts.services import addresses
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.installation import Installation
from flowctl.features.hosts.services.servers.new_cluster import NewCluster, create_tables
from flowctl.model.cluster.labels import check_labels
from flowctl.model.synonyms import option

EXAMPLES = (
    "flowctl host install host1 host2 host3 --servers host1\n"
    "flowctl host install admin@host4:2222 --slots 8 --label zone=a"
)

Servers = Annotated[
    str,
    typer.Option(
        "--servers",
        metavar="HOST",
        help="Install Postgres and RabbitMQ on this host, or renew their certificate, "
        "and use them.",
        autocompletion=complete_host,
    ),
]
Api = Annotated[
    list[str] | None,
    typer.Option(
        "--api",
        metavar="HOST",
        help="Run the HTTP API on this one of the hosts (repeatable).",
        autocompletion=complete_host,
    ),
]
Slots = Annotated[
    int | None,
    typer.Option(*option("slots"), min=0, help="Slots (executors) of the agent; 0: one per core."),
]
Labels = Annotated[
    list[str] | None,
    typer.Option("--label", metavar="KEY=VALUE", help="Label of the agent (repeatable)."),
]
Scheduler = Annotated[
    bool | None,
    typer.Option(
        "--scheduler/--no-scheduler",
        help="Run a scheduler on the hosts, too (default with --servers: until there are two).",
    ),
]
Python = Annotated[
    str, typer.Option("--python", help="Python interpreter on the host, 3.11 or newer.")
]


def install(
    ctx: typer.Context,
    hosts: Hosts,
    servers: Servers = "",
    api: Api = None,
    slots: Slots = None,
    label: Labels = None,
    scheduler: Scheduler = None,
    key: Key = "",
    path: Path = "",
    python: Python = "",
    yes: Yes = False,
) -> None:
    """Install flowctl on hosts and start an agent on each, or change their installations.

    A host must accept your SSH key; for services, log in as root or as a user with sudo. The
    command shows its plan, asks if it runs on a terminal, and can be repeated. Omitted options keep
    their current values.
    """
    session = session_of(ctx)
    labels = tuple(label) if label else None
    check_labels(labels or ())
    requested = RequestedOptions(slots=slots, labels=labels, scheduler=scheduler)
    how = {"key": key, "path": path, "python": python}
    targets = _find_targets(session, hosts, how, has_cluster=not servers)
    api_hosts = {_api_host(name, targets) for name in api or ()}
    progress = host_commands.start_progress(session, targets)
    installation = Installation(targets, requested, progress.report, api=api_hosts)
    if servers:
        host = _find_servers(session, servers, targets, how)
        _install_cluster(session, installation, host, progress, yes=yes)
    else:
        _install_hosts(session, installation, targets, progress, yes=yes)
    host_commands.show_outcomes(session, installation.outcomes)


def _find_targets(
    session: Session, names: list[str], how: dict[str, str], *, has_cluster: bool
) -> list[HostAddress]:
    """Return the hosts; unless `has_cluster`, the current context need not work."""
    if has_cluster:
        with session.control(allow_newer=True) as control:
            return host_commands.find_targets(control, names, how)
    if groups := [name for name in names if name.startswith("@")]:
        try:
            return _find_targets(session, names, how, has_cluster=True)
        except Unavailable as error:
            command = "flowctl host install HOST --servers HOST"
            error.remedy = f"only the database knows {groups[0]}; to start it, run: {command}"
            raise
    if session.settings.shared:
        with suppress(FlowError), session.control(allow_newer=True) as control:
            return host_commands.find_targets(control, names, how)
    personal = addresses.personal_addresses(session.settings)
    return host_commands.with_options(addresses.resolve_among(names, personal), how)


def _api_host(name: str, targets: list[HostAddress]) -> str:
    """Return the name of the host that `--api` names; it must be one of the targets."""
    host = addresses.resolve(name, targets)
    if host.name not in {target.name for target in targets}:
        raise InvalidInput(f"--api {name}: it is not one of the hosts", remedy="add it to them")
    return host.name


def _find_servers(
    session: Session, name: str, targets: list[HostAddress], how: dict[str, str]
) -> HostAddress:
    """Return the host of the servers; it need not be one of the targets."""
    if name.startswith("@"):
        raise InvalidInput(f"--servers {name}: expected one host, got a group")
    listed = addresses.resolve(name, targets)
    if listed in targets:
        return listed
    return _find_targets(session, [name], how, has_cluster=False)[0]


def _install_hosts(
    session: Session,
    installation: Installation,
    targets: list[HostAddress],
    progress: HostProgress,
    *,
    yes: bool,
) -> None:
    """Install hosts for the servers of the current context."""
    settings = session.settings
    with session.control(allow_newer=True) as control:
        host_commands.check_cluster(control, targets)
        installation.survey()
        plan = installation.plan(settings.state, settings.broker)
        _confirm(session, plan, installation.warnings(), yes=yes)
        with progress:
            installation.install_python()
            installation.run(control, progress.end)


def _install_cluster(
    session: Session,
    installation: Installation,
    host: HostAddress,
    progress: HostProgress,
    *,
    yes: bool,
) -> None:
    """Install the servers and the hosts, and select their context."""
    cluster = NewCluster(session.settings, host, installation, progress.report)
    _confirm(session, cluster.plan(), installation.warnings(), yes=yes)
    with progress:
        name = cluster.install_servers()
        cluster_session = Session(replace(session.flags, context=name))
        with cluster_session.control(prepare=create_tables, allow_newer=True) as control:
            host_commands.check_owner(control)
            cluster.install_hosts(control, progress.end)
    _report_context(session, name)


def _confirm(
    session: Session,
    plan: Iterable[tuple[str, str]],
    warnings: Iterable[tuple[str, str]],
    *,
    yes: bool,
) -> None:
    """Show the plan, and ask for confirmation if it changes something and a user can answer."""
    changes = list(plan)
    if changes:
        print_message(session.flags, "plan:")
    width = max((len(name) for name, _ in changes), default=0)
    for name, line in changes:
        print_message(session.flags, f"  {name:<{width}}  {line}")
    for name, line in warnings:
        print_message(session.flags, f"{name}: {line}")
    can_answer = session.flags.is_interactive and sys.stdin.isatty() and sys.stderr.isatty()
    if changes and can_answer and not (yes or session.flags.quiet):
        session.confirm("Continue?", yes=False)


def _report_context(session: Session, name: str) -> None:
    """Name the selected context, or what overrides it."""
    variables = [key for key in ("FLOWCTL_STATE", "FLOWCTL_BROKER") if os.environ.get(key)]
    if variables:
        message = f"unset {' and '.join(variables)} to use context {name}"
    elif (now := load()).context != name:
        message = f"{now.origin['context']} still selects {now.context}; use --context {name}"
    else:
        message = f"context {name} is selected"
    print_message(session.flags, message)
