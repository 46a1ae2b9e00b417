"""The accounts that `host install` gives to a host, on real servers; the host is a stand-in."""

import dataclasses
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import psycopg2
import pytest

from flowctl.base.config import passwords
from flowctl.base.config.settings import load
from flowctl.broker.rabbit.management.management import RabbitAccounts
from flowctl.errors import BrokerDenied, FlowError, Refused
from flowctl.features.hosts.rules.host_install import HostConfig, HostFacts
from flowctl.features.hosts.services import account_change, host_accounts, host_change
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_daemons import InstalledDaemons
from flowctl.model.cluster.access import Role
from flowctl.model.cluster.servers import BrokerNode
from flowctl.services.access import accounts
from flowctl.services.control import Control, open_control
from tests.servers.postgres import PostgresServer
from tests.support.accounts import OWNER, Team

FACTS = HostFacts(path="/opt/flowctl", hostname="h1.example.org")


class Host:
    """Keeps each order that it can use."""

    def __init__(self, control: Control) -> None:
        self.control = control
        self.config: HostConfig | None = None
        self.refuses_accounts = False
        self.has_services = True
        self.lines: list[str] = []

    def try_out(self, *arguments: Any) -> None:
        config = arguments[-1]
        if config.accounts and self.refuses_accounts:
            raise Refused("no pg_hba.conf entry")
        self.config = config

    def install(self, *, scheduler: bool = True) -> HostConfig:
        settings = self.control.settings
        answer = msgspec.json.encode(
            InstalledDaemons(config=self.config, has_services=self.has_services)
        )
        shell = SimpleNamespace(run=lambda _words: answer.decode(), report=self.lines.append)
        config = HostConfig(state=settings.state, broker=settings.broker, scheduler=scheduler)
        address = HostAddress(address="h1")
        account_change.try_out(self.control, cast("Any", shell), address, FACTS, "r", config)
        assert self.config
        return self.config

    def accounts(self) -> dict[str, str]:
        return host_accounts.existing(self.control, FACTS.hostname)


@pytest.fixture
def host(
    shared_postgres: PostgresServer,
    rabbit_url: str,
    management_url: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Host]:
    monkeypatch.setenv("FLOWCTL_MANAGEMENT", management_url)
    with closing(Team(shared_postgres)) as team:
        urls = {"FLOWCTL_STATE": team.url(OWNER), "FLOWCTL_BROKER": rabbit_url}
        with open_control(load({"FLOWCTL_HOME": str(tmp_path), **urls})) as control:
            made = Host(control)
            monkeypatch.setattr(host_change, "try_out", made.try_out)
            yield made
            host_accounts.delete(control, FACTS.hostname, report=pytest.fail)
            assert accounts.list_accounts(control) == []


def test_a_host_keeps_its_accounts_until_their_passwords_are_refused(host: Host) -> None:
    first = host.install()
    agent = host.accounts()["agentd"]
    assert agent.endswith("-h1_example_org-agent")
    assert {passwords.user_of(url) for url in first.urls_of("agentd").both} == {agent}
    assert accounts.find(host.control, host.accounts()["schedulerd"]).role is Role.SCHEDULER
    assert host.install() == first

    with closing(psycopg2.connect(first.urls_of("agentd").state)) as connection:
        accounts.renew_password(host.control, agent, accounts.configured_management())
        with pytest.raises(psycopg2.OperationalError):
            connection.cursor().execute("SELECT 1")
    second = host.install()
    assert second.accounts["agentd"] != first.accounts["agentd"]
    assert second.accounts["schedulerd"] == first.accounts["schedulerd"]
    assert host.lines == []


def test_hosts_are_installed_without_the_management_api(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    def install_without_api() -> HostConfig:
        with socket.socket() as closed, monkeypatch.context() as patch:
            closed.bind(("127.0.0.1", 0))
            patch.setenv("FLOWCTL_MANAGEMENT", f"http://127.0.0.1:{closed.getsockname()[1]}")
            host.lines.clear()
            return host.install()

    assert install_without_api().accounts == {}
    assert host.lines[0].startswith("warning: no account for agentd, schedulerd")
    of_agent = host.install(scheduler=False).accounts
    assert install_without_api().accounts == of_agent != {}
    assert host.lines[0].startswith("warning: no account for schedulerd")
    assert host.install() == install_without_api()
    assert host.lines == []


def test_without_services_the_urls_of_the_owner_go_with_the_first_developer(host: Host) -> None:
    control = host.control
    management = accounts.configured_management()
    host.has_services = False
    assert host.install().state == control.settings.state
    accounts.add(control, accounts.new(control, "dora", Role.DEVELOPER), management)
    try:
        config = host.install()
        assert host.install() == config
        host.has_services = True
        assert host.install().state == control.settings.state
    finally:
        accounts.delete(control, "dora", management)
    assert {passwords.user_of(url) for url in config.all_urls} == set(host.accounts().values())


def test_only_schedulers_are_allowed_to_monitor(host: Host) -> None:
    def nodes_for(program: str) -> list[BrokerNode]:
        return RabbitAccounts(host.install().urls_of(program).broker, management).nodes()

    management = accounts.configured_management()
    with pytest.raises(BrokerDenied):
        nodes_for("schedulerd")
    host_accounts.allow_monitoring(host.control)
    assert [node.is_running for node in nodes_for("schedulerd")] == [True]
    with pytest.raises(BrokerDenied):
        nodes_for("agentd")


def test_a_new_scheduler_may_read_policies_and_queues_for_its_alerts(host: Host) -> None:
    urls_of, management = host.install().urls_of, accounts.configured_management()
    of_scheduler = RabbitAccounts(urls_of("schedulerd").broker, management)

    assert (of_scheduler.policies(), of_scheduler.unacknowledged()) == ([], {})
    with pytest.raises(BrokerDenied):
        RabbitAccounts(urls_of("agentd").broker, management).policies()


def test_an_account_has_the_name_of_the_context_that_projects_use(host: Host) -> None:
    settings = dataclasses.replace(host.control.settings, context="prod")
    control = dataclasses.replace(host.control, settings=settings)
    account = accounts.new(control, "ana", Role.VIEWER)
    assert accounts.context_of(control, account, "password").name == "prod"


def test_only_a_host_that_never_had_accounts_gets_the_urls_of_the_owner(host: Host) -> None:
    host.install()
    host.config = None  # the command was interrupted before the host got its accounts
    host.refuses_accounts = True
    assert host.install().accounts == host.accounts() == {}
    assert host.lines[0].endswith("the owner of the tables: no pg_hba.conf entry")
    host.refuses_accounts = False
    assert host.install().accounts
    host.refuses_accounts = True
    with pytest.raises(FlowError, match="pg_hba"):
        host.install()


def test_long_host_names_stay_distinct() -> None:
    names = {host_accounts.name_of("1", "h" * 62 + last, Role.SCHEDULER) for last in "ab"}
    assert [(len(name), name[:5]) for name in names] == [(63, "db-1-")] * 2
