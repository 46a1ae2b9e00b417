"""`host install`: from hosts with an SSH login to a running cluster, and changes of its hosts."""

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Annotated

import typer
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.base.text.formatting import first_of
from flowctl.cli.frame.effects import Purpose
from flowctl.cli.frame.output import print_message
from flowctl.cli.frame.parameters import Yes
from flowctl.cli.frame.session import Session, session_of
from flowctl.cli.frame.streams import write_stderr
from flowctl.errors import FlowError, InvalidInput, Unavailable
from flowctl.features.hosts.commands import host_commands, servers_option
from flowctl.features.hosts.commands.host_commands import Hosts, Key, Path
from flowctl.features.hosts.commands.host_completion import complete_host
from flowctl.features.hosts.commands.host_progress import HostProgress
from flowctl.features.hosts.rules.automatic_backups import NONE, OFF, BackupLocation
from flowctl.features.hosts.rules.host_install import RequestedOptions
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.backups.backup_setup import BackupSetup
from flowctl.features.hosts.services.cluster_facts import ClusterFacts
from flowctl.features.hosts.services.installation import Installation
from flowctl.features.hosts.services.servers.new_cluster import NewCluster, create_tables
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts
from flowctl.model.cluster.labels import check_labels
from flowctl.model.synonyms import option
lazy from flowctl.features.hosts.services import addresses, cluster_facts
lazy from flowctl.features.hosts.services.backups import backup_setup
lazy from flowctl.services.values import bucket_clients, buckets

EXAMPLES = (
    "flowctl host install host1 host2 host3 --servers host1\n"
    "flowctl host install admin@host4:2222 --slots 8 --label zone=a"
)

Servers = Annotated[
    list[str] | None,
    typer.Option(
        "--servers",
        metavar="HOST",
        help="Use Postgres and RabbitMQ on this host, or replicated on three (HOST,HOST,HOST); "
        "install them there, or renew their certificates.",
        autocompletion=complete_host,
    ),
]
NewAuthority = Annotated[
    bool,
    typer.Option(
        "--new-authority",
        help="With --servers, replace the key that signs the certificate of the servers.",
    ),
]
Backups = Annotated[
    str,
    typer.Option(
        "--backups",
        metavar="PLACE",
        help="Keep automatic backups on this one of the hosts, in s3://BUCKET/PREFIX, or none "
        "(default: a host without the servers).",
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
    Purpose.KEYED,
]
Scheduler = Annotated[
    bool | None,
    typer.Option(
        "--scheduler/--no-scheduler",
        help="Run a scheduler on the hosts, too (default with --servers: until there are two, "
        "and on each member of replicated servers).",
    ),
]
Python = Annotated[
    str,
    typer.Option(
        "--python",
        help="Python interpreter on the host, 3.15 or newer (default: one that the host has, "
        "else one that flowctl provides).",
    ),
]


def install(
    ctx: typer.Context,
    hosts: Hosts,
    servers: Servers = None,
    new_authority: NewAuthority = False,
    backups: Backups = "",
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
    host_commands.check_outcome_columns(session)
    if new_authority and not servers:
        raise InvalidInput("--new-authority needs --servers", remedy="add --servers HOST")

    labels = tuple(label) if label else None
    check_labels(labels or ())
    requested = RequestedOptions(slots=slots, labels=labels, scheduler=scheduler, python=python)
    how = {"key": key, "path": path, "python": python}

    targets, servers_addresses = _find_hosts(ctx, hosts, servers or [], how)
    api_hosts = {_target_name("--api", name, targets) for name in api or ()}
    progress = host_commands.start_progress(session, targets)
    installation = Installation(targets, requested, progress.report, api=api_hosts)

    set_up_backups = partial(
        BackupSetup,
        session.settings,
        installation,
        progress.report,
        requested=requested_backups(backups, targets),
        bucket_credentials=bucket_credentials(backups),
    )

    if servers:
        host_commands.await_turn(ctx, [*targets, *servers_addresses])
        carriers = ServersHosts(servers_addresses, progress.report)
        cluster = NewCluster(
            session.settings, carriers, installation, replaces_authority=new_authority
        )

        if cluster.is_new:
            servers_option.refuse_ambiguous(ctx, carriers.name.split(","))

        setup = set_up_backups(servers=carriers)
        _install_cluster(session, installation, cluster, setup, progress, yes=yes)
    else:
        _install_hosts(ctx, installation, targets, set_up_backups(servers=None), progress, yes=yes)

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


def _target_name(flag: str, name: str, targets: list[HostAddress]) -> str:
    """Return the name of the host that an option names; it must be one of the targets."""
    host = addresses.resolve(name, targets)
    if host.name not in {target.name for target in targets}:
        raise InvalidInput(f"{flag} {name}: it is not one of the hosts", remedy="add it to them")
    return host.name


def _find_hosts(
    ctx: typer.Context, hosts: list[str], servers: list[str], how: dict[str, str]
) -> tuple[list[HostAddress], list[HostAddress]]:
    """Return the targets, and the hosts of the servers; these need not be among the targets."""
    session = session_of(ctx)
    if not servers:
        return _find_targets(session, hosts, how, has_cluster=True), []

    find = partial(_find_targets, session, how=how, has_cluster=False)
    others, following = servers_option.split_hosts(ctx, hosts)
    targets = find(others or hosts)

    if others and following:
        listed = {target.name for target in targets}
        if any(addresses.resolve(word, targets).name in listed for word in following):
            servers = [*servers, *following]
        else:
            targets = find(hosts)

    names = servers_option.read_names(servers)
    unlisted = [name for name in names if addresses.resolve(name, targets) not in targets]
    known = [*(find(unlisted) if unlisted else ()), *targets]
    return targets, addresses.resolve_among(names, known)


def requested_backups(text: str, targets: list[HostAddress]) -> BackupLocation | None:
    """Return what `--backups` requests; None without that option."""
    if not text:
        return None
    if text == NONE:
        return OFF
    if text.startswith("s3://"):
        options = bucket_clients.configured_options(text, buckets.parse(text)[2])
        return BackupLocation(bucket=buckets.with_options(text, options) if options else text)
    return BackupLocation(host=_target_name("--backups", text, targets))


def bucket_credentials(text: str) -> str:
    """Return the credentials that a host gets for the value of `--backups`."""
    return bucket_clients.lasting_credentials() if "://" in text else ""


def _install_hosts(
    ctx: typer.Context,
    installation: Installation,
    targets: list[HostAddress],
    setup: BackupSetup,
    progress: HostProgress,
    *,
    yes: bool,
) -> None:
    """Install hosts for the servers of the current context."""
    session = session_of(ctx)
    settings = session.settings

    with session.control(allow_newer=True) as control:
        host_commands.check_cluster(control, targets)
        host_commands.await_turn(ctx, targets)
        installation.survey()

        plan = list(installation.plan(settings.state, settings.broker))
        facts = cluster_facts.read(control)
        backups = setup if setup.applies_without_servers(facts.automatic) else None
        notes = [] if backups or facts.automatic else backup_setup.missing_warnings(settings)
        _confirm(session, plan, installation, backups, facts, yes=yes, notes=notes)

        with progress:
            installation.run(control, progress.end)
            if backups:
                backups.run(control)


def _install_cluster(
    session: Session,
    installation: Installation,
    cluster: NewCluster,
    backups: BackupSetup,
    progress: HostProgress,
    *,
    yes: bool,
) -> None:
    """Install the servers, the hosts and their backups, and select their context."""
    facts = ClusterFacts() if cluster.is_new else _read_cluster(session, cluster.find_context())
    plan = list(cluster.plan())
    _confirm(session, plan, installation, backups, facts, yes=yes, notes=cluster.warnings())
    with progress:
        name = cluster.install_servers()
        cluster_session = Session(replace(session.flags, context=name))
        with cluster_session.control(prepare=create_tables, allow_newer=True) as control:
            host_commands.check_owner(control)
            if facts is None:  # the plan lacks what only the database knows
                _confirm(session, [], installation, backups, cluster_facts.read(control), yes=yes)
            cluster.install_hosts(control, progress.end)
            backups.run(control)
    report_context(session, name)


def _read_cluster(session: Session, context: str) -> ClusterFacts | None:
    """Return the facts about the cluster of a context; None if it cannot be opened yet."""
    if context:
        cluster_session = Session(replace(session.flags, context=context))
        with suppress(FlowError), cluster_session.control(allow_newer=True) as control:
            return cluster_facts.read(control)
    return None


def _confirm(
    session: Session,
    plan: list[tuple[str, str]],
    installation: Installation,
    backups: BackupSetup | None,
    facts: ClusterFacts | None,
    *,
    yes: bool,
    notes: Iterable[tuple[str, str]] = (),
) -> None:
    """Show the plan, and ask for confirmation if it changes something and a user can answer.

    Hosts leave their cluster for an empty one only with a confirmation. `notes` are further
    warnings, each with the name of its host.
    """
    warnings = [*installation.warnings(), *notes]
    arriving = cluster_facts.arriving_hosts(facts, installation.surveyed) if facts else []
    plan += [(name, "leave its present cluster for this one") for name in arriving]
    if backups and facts:
        plan += backups.plan(facts.automatic, facts.hosts)
        warnings += backups.warnings(facts.automatic, facts.hosts)

    show_plan(session, plan, warnings)
    if arriving and facts and facts.is_empty:
        write_stderr(
            "warning: this cluster is empty, and gets no data of the former one\n"
            "try: if the former servers are lost: flowctl host recover --servers HOST\n"
        )
        session.confirm(f"Move {first_of(arriving)} into an empty cluster?", yes=yes)
    elif plan:
        confirm_plan(session, yes=yes)


def confirm_plan(session: Session, *, yes: bool) -> None:
    """Ask whether to carry out the plan that was shown, if a user can answer."""
    can_answer = session.flags.is_interactive and sys.stdin.isatty() and sys.stderr.isatty()
    if can_answer and not (yes or session.flags.quiet):
        session.confirm("Continue?", yes=False)


def show_plan(
    session: Session, plan: Iterable[tuple[str, str]], warnings: Iterable[tuple[str, str]]
) -> None:
    """Show changes and warnings, each with the name of its host."""
    changes = list(plan)
    if changes:
        print_message(session.flags, "plan:")
    width = max((len(name) for name, _ in changes), default=0)
    for name, line in changes:
        print_message(session.flags, f"  {name:<{width}}  {line}")
    for name, line in warnings:
        print_message(session.flags, f"{name}: {line}")


def report_context(session: Session, name: str) -> None:
    """Name the selected context, or what overrides it."""
    variables = [key for key in ("FLOWCTL_STATE", "FLOWCTL_BROKER") if os.environ.get(key)]
    if variables:
        message = f"unset {' and '.join(variables)} to use context {name}"
    elif (now := load()).context != name:
        message = f"{now.origin['context']} still selects {now.context}; use --context {name}"
    else:
        message = f"context {name} is selected"
    print_message(session.flags, message)
