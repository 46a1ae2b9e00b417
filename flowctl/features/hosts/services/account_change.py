"""Adds the accounts of a host to its configuration, before the host tries that.

A daemon gets the URLs of the owner of the tables, with a warning, if no account can be made for it.
A daemon that has an account never returns to them.

The configuration also has the owner's URLs for the command `flowctl` on the host. Without services,
the agent can read them, so they are left out as soon as somebody besides the owner can deploy code.
"""

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_change import HostChange
from flowctl.features.hosts.services.host_daemons import InstalledDaemons
from flowctl.features.hosts.services.host_install import Report, examine
from flowctl.features.hosts.services.ssh import Shell
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import host_access, host_accounts, host_change
lazy from flowctl.services.access import accounts

_PREPARE = 'see "Prepare the servers" in docs/guides/accounts.md'


def try_out(
    control: Control,
    shell: Shell,
    host: HostAddress,
    facts: HostFacts,
    release: str,
    config: HostConfig | None,
    *,
    adds_api: bool = False,
) -> HostChange:
    """Let a host log in with its accounts; without an `config`, it keeps its URLs and options.

    Raises:
        FlowError: it cannot; its daemons are not affected.
    """
    command = [f"{facts.path}/{release}/bin/flowctl", "resident", "daemons"]
    installed = plans.answer(shell.run(command), InstalledDaemons)
    requested = config or installed.required_config()
    present = installed.config
    needed = installed.needing_accounts(requested, adds_api=adds_api)
    hides_owner = not installed.has_services and (
        requested.lacks_owner or accounts.has_developers(control)
    )

    def try_with_accounts(programs: list[str]) -> HostChange:
        urls = host_accounts.provide(control, facts.hostname, programs, requested, present)
        complete = replace(requested, accounts=urls)
        if hides_owner and programs == needed:
            complete = complete.without_owner()
        return host_change.try_out(shell, host, facts, release, complete)

    # An interrupted command leaves accounts that the host has never used.
    existing = host_accounts.existing(control, facts.hostname)
    in_use = existing.keys() & (present.accounts if present else ())
    lacking = [program for program in needed if program not in in_use]
    try:
        return try_with_accounts(needed)
    except FlowError as error:
        if not lacking:
            raise
        obstacle = error.message
    host_accounts.delete(control, facts.hostname, kept=in_use, report=shell.report)
    change = try_with_accounts([program for program in needed if program in in_use])
    shell.report(
        f"warning: no account for {first_of(lacking)}, so the host uses the passwords of the "
        f"owner of the tables: {obstacle}"
    )
    shell.report(f"try: {_PREPARE}; then: flowctl host install {host.name}")
    return change


def complete(control: Control, host: HostAddress, report: Report) -> bool:
    """Give an installed host the accounts that it lacks; return whether it was changed.

    Raises:
        FlowError: that failed; the host has returned to its earlier URLs, if possible.
    """
    with host_access.connect(host, report) as shell:
        facts = examine(shell, host)
        change = try_out(control, shell, host, facts, facts.release, None)
    if change.is_new_config or change.was_interrupted:
        host_change.carry_out(control, change, report)
        return True
    return False
