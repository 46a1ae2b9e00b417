"""Removes flowctl from a host, after its work has moved to other hosts."""

from pathlib import Path

from flowctl.base.config.credentials import SECRET_KEYS, STORE
from flowctl.errors import Refused
from flowctl.features.hosts.rules.host_install import HostFacts
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_daemons import RemovableFiles
from flowctl.features.hosts.services.host_install import (
    START_TIMEOUT,
    HostOutcome,
    Report,
    find_agent,
)
from flowctl.features.hosts.services.ssh import LONG, Shell
from flowctl.model.cluster.backups import automatic_of
from flowctl.model.states import GONE, Desired
from flowctl.services.control import Control
lazy from flowctl.features.hosts.rules import host_install as plans
lazy from flowctl.features.hosts.services import dead_hosts, host_access, host_daemons, host_install
lazy from flowctl.features.hosts.services.backups import backup_timer
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import fleet, running_calls


def remove(control: Control, host: HostAddress, report: Report, *, purge: bool) -> HostOutcome:
    """Remove flowctl from a host, also if its installation has failed; other files are kept.

    Raises:
        NotFound: it is not installed there.
        Refused: it belongs to another cluster.
    """
    control.may_write()
    record = automatic_of(control.store.backups.records())

    with host_access.connect(host, report) as shell:
        facts = host_install.probe(shell, host)
        if (facts.built or facts.pythons) and not facts.release:
            _delete_incomplete(shell, facts, purge=purge)
            return HostOutcome(host.name, "removed")

        host_install.check_installed(host, facts)
        if facts.config:
            host_install.check_same(control, shell, host, facts)

        there = host_install.look(shell, f"{facts.path}/{plans.CURRENT}")
        if there.pid:
            _stop_agent(control, there.agent, report)
        if record and record.host == host.name:
            shell.run(["sh", "-c", backup_timer.REMOVE], timeout=LONG)
            report("warning: no host makes backups now; flowctl status shows how to choose one")

        _delete(shell, facts, plans.CURRENT, purge=purge)

    if facts.config and facts.config.scheduler:
        _warn_of_few_schedulers(control, there.agent, report)

    reason = ""
    try:
        if agent := find_agent(control, there.agent):
            dead_hosts.remove_agent(control, agent, report)
    except Refused as error:
        reason = f"{error.message}; try: {error.remedy}"

    return HostOutcome(host.name, "removed", agent=there.agent, message=reason)


def _warn_of_few_schedulers(control: Control, removed: str, report: Report) -> None:
    left = [
        scheduler
        for scheduler in fleet.schedulers(control)
        if scheduler.is_running and scheduler.host != removed
    ]
    has_others = any(agent.name != removed for agent in fleet.agents(control))
    if has_others and len(left) < plans.SCHEDULERS:
        report(f"warning: the cluster now has no {'standby scheduler' if left else 'scheduler'}")
        report("try: flowctl host install HOST --scheduler")


def _delete_incomplete(shell: Shell, facts: HostFacts, *, purge: bool) -> None:
    """Delete what a first installation has left that failed."""
    if facts.built:
        _delete(shell, facts, facts.built[-1], purge=purge)
    else:
        shell.run(["rm", "-rf", "--", *_pythons(facts)], timeout=LONG)
        shell.run(["rmdir", "--ignore-fail-on-non-empty", "--", facts.path])


def _delete(shell: Shell, facts: HostFacts, release: str, *, purge: bool) -> None:
    """Stop the daemons and delete the files of the installation."""
    program = f"{facts.path}/{release}/bin/flowctl"
    command = [program, "resident", "leave", *(["--purge"] if purge else [])]
    remains = plans.answer(shell.run(command, timeout=LONG), RemovableFiles)
    ours = [*_key_files(facts, remains), *remains.ours, *_pythons(facts)]
    shell.run(["rm", "-rf", "--", *ours], timeout=LONG)
    if others := [path for path in remains.others if Path(path).name not in facts.pythons]:
        shell.report(f"not removed: {', '.join(others)}")
    else:
        shell.run(["rmdir", "--", facts.path])


def _pythons(facts: HostFacts) -> list[str]:
    return [f"{facts.path}/{name}" for name in facts.pythons]


def _key_files(facts: HostFacts, remains: RemovableFiles) -> list[str]:
    """Return the agent's own copies of the keys for secrets, which `remains` does not list."""
    files = [f"{facts.path}/{plans.HOME}/data/{plans.SECRET_KEYS}"]
    if str(STORE / f"flowctl.{SECRET_KEYS}") in remains.ours:  # no service is left
        files.append(f"{host_daemons.KEPT[0]}/data/{plans.SECRET_KEYS}")
    return files


def _stop_agent(control: Control, name: str, report: Report) -> None:
    """Stop an agent after its running calls; without any, wait only for a while."""
    if find_agent(control, name) is None:
        return
    fleet.request_agent(control, name, Desired.STOPPED)
    deadline = control.clock.monotonic() + START_TIMEOUT

    def look() -> waiting.ConditionState:
        nonlocal deadline
        agent = find_agent(control, name)
        now = control.clock.monotonic()
        if agent is None or agent.status in GONE:
            return waiting.ConditionState(True, "")

        sentence = f"agent {name} finishes its running calls"
        calls = running_calls.describe(control, "agent", name)
        if calls and (control.clock.now() - agent.heartbeat_at).total_seconds() < START_TIMEOUT:
            deadline = now + START_TIMEOUT
            sentence = (
                f"agent {name} finishes {calls}; to interrupt: flowctl agent stop {name} --force"
            )

        if now >= deadline:
            report(f"agent {name} did not stop within {START_TIMEOUT:g} s and is terminated")
        return waiting.ConditionState(now >= deadline, sentence)

    waiting.until(look, control.clock, on_change=report, longest=0.5)
