"""Gives one host a release and a configuration: tried first, and undone if the daemons fail.

The earlier configuration stays on the host until the change is complete. So the next run knows that
a change was interrupted, and that workers may still have the old URLs.
"""

from dataclasses import dataclass

import msgspec

from flowctl.base import failpoints
from flowctl.errors import FlowError, Refused
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_daemons import Resident
from flowctl.features.hosts.services.host_install import HostOutcome, Report
from flowctl.features.hosts.services.host_logins import PasswordRequest, PasswordStep
from flowctl.features.hosts.services.host_trial import Trial
from flowctl.features.hosts.services.ssh import Shell
from flowctl.features.hosts.services.worker_replacement import replace_workers
from flowctl.model.cluster.fleet import Agent
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import (
    host_access,
    host_accounts,
    host_certificates,
    host_install,
    host_launcher,
)


@dataclass(frozen=True)
class HostChange:
    """A release that is built on a host, and a configuration whose URLs work there."""

    host: HostAddress
    facts: HostFacts
    release: str
    config: HostConfig
    needs_new_workers: bool
    """Whether its workers may have other URLs or another release; they outlive their agent."""
    was_interrupted: bool
    """Whether an earlier change is incomplete."""
    adds_api: bool = False
    is_new_config: bool = True
    """Whether the host has another configuration, or none."""

    @property
    def is_first(self) -> bool:
        """Whether the host has no daemons yet."""
        return not (self.facts.release and self.facts.config)


def try_out(
    shell: Shell, host: HostAddress, facts: HostFacts, release: str, config: HostConfig
) -> HostChange:
    """Send the certificates of a configuration, and let the host log in to the servers with it.

    Raises:
        Refused: it cannot; its daemons are not affected.
    """
    config = host_certificates.deliver(shell, facts, config)
    command = [f"{facts.path}/{release}/bin/flowctl", "resident", "try"]
    trial = plans.answer(shell.run_with_secrets(command, msgspec.json.encode(config)), Trial)

    if trial.has_new_urls:
        for file in trial.own_files:
            shell.report(f"warning: its daemons keep the URL in {file}; change that file yourself")

    is_renewed = facts.release not in ("", release)
    needs_new_workers = trial.has_new_urls or trial.was_interrupted or is_renewed
    return HostChange(
        host,
        facts,
        release,
        config,
        needs_new_workers,
        trial.was_interrupted,
        is_new_config=trial.is_new_config,
    )


def carry_out(control: Control, change: HostChange, report: Report) -> HostOutcome:
    """Let the daemons and workers of a host use a release and a configuration.

    Raises:
        FlowError: they fail; a host that had daemons has returned to its earlier state, if
            possible.
    """
    earlier = f"{change.facts.path}/{plans.EARLIER_CONFIG_FILE}"
    with host_access.connect(change.host, report) as shell:
        # After an interruption, the configuration to return to is the one before that change.
        if not (change.is_first or change.was_interrupted):
            host_install.copy_config(shell, f"{change.facts.path}/{plans.CONFIG_FILE}", earlier)

        old_workers = _workers(control, change)
        try:
            began, agent = _start(control, shell, change)
        except FlowError as error:
            if change.is_first:
                raise
            raise _take_back(control, change, old_workers, error, report) from error

        shell.run(["rm", "-f", "--", earlier])
        if not change.is_first:
            _drop_unused_logins(control, shell, change)

    _report_first_accounts(change, report)
    if change.is_first and began.command != str(host_launcher.SHARED):
        report(f"the command flowctl is {began.command} there")
    return host_install.outcome(change.host, _describe(change, began), began, agent)


def _start(control: Control, shell: Shell, change: HostChange) -> tuple[Resident, Agent]:
    began, agent = host_install.activate(
        control, shell, change.facts, change.release, change.config, adds_api=change.adds_api
    )
    if change.config.scheduler:
        host_install.check_scheduler(shell, f"{change.facts.path}/{change.release}")
    failpoints.reach("hosts.activated")
    if change.needs_new_workers:
        replace_workers(control, agent.name, shell.report)
    return began, agent


def _drop_unused_logins(control: Control, shell: Shell, change: HostChange) -> None:
    """Delete the accounts of removed daemons, and the passwords that only former workers needed."""
    if change.config.accounts and change.needs_new_workers:
        command = [f"{change.facts.path}/{change.release}/bin/flowctl", "resident", "passwd"]
        request = PasswordRequest(step=PasswordStep.FORGET, logins={})
        shell.run_with_secrets(command, msgspec.json.encode(request))
    host_accounts.delete(
        control, change.facts.hostname, kept=change.config.accounts, report=shell.report
    )


def _report_first_accounts(change: HostChange, report: Report) -> None:
    """Report whether the daemons still have the owner's URLs, when that changes."""
    before = change.facts.config
    if change.config.lacks_owner:
        if change.is_new_config:
            report("without services it does not keep the owner's URLs; flowctl there only reads")
        if before and not before.lacks_owner:
            report("try: flowctl host passwd")
        return

    if not change.config.accounts or (before and before.accounts):
        return

    if before:
        report("its daemons now have accounts; until now, they used the owner's URLs")
        report("try: flowctl host passwd")


def _workers(control: Control, change: HostChange) -> set[int]:
    """Return the pids of the workers of a host."""
    workers = control.store.fleet.workers()
    return {worker.pid for worker in workers if worker.agent == change.facts.hostname}


def _describe(change: HostChange, began: Resident) -> str:
    if not (began.is_restarted or change.needs_new_workers or change.adds_api):
        return "unchanged"
    if not change.facts.release:
        return "installed"
    return "changed" if change.release == change.facts.release else "upgraded"


def _take_back(
    control: Control, change: HostChange, old_workers: set[int], error: FlowError, report: Report
) -> Refused:
    """Let a host use its earlier release and configuration; return the error for the user."""
    report(f"taking the change back: {error.message}")

    facts = change.facts
    earlier = f"{facts.path}/{plans.EARLIER_CONFIG_FILE}"

    try:
        # A new connection, as the failure may be the loss of the other one.
        with host_access.connect(change.host, report) as shell:
            host_install.prepare_return(shell, facts, change.release)
            host_install.copy_config(
                shell, earlier, f"{facts.path}/{facts.release}/{plans.CONFIG_FILE}"
            )
            _, agent = host_install.start_release(control, shell, facts, facts.release)
            if change.needs_new_workers:
                new_workers = _workers(control, change) - old_workers
                replace_workers(control, agent.name, report, pids=new_workers)
            if not change.was_interrupted:  # else older workers may have the URLs of that change
                shell.run(["rm", "-f", "--", earlier])
            host_install.finish_return(shell, facts, change.release)
    except FlowError as second:
        return Refused(
            f"{error.message}; taking the change back failed: {second.message}",
            remedy=second.remedy or error.remedy,
        )

    return Refused(f"the change was taken back: {error.message}", remedy=error.remedy)
