"""Hosts and members that the previous release installed are upgraded under load, with one command."""

import tomllib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from flowctl import __version__
from tests.bare_hosts.administrator import SERVERS_HOST, Administrator, timed
from tests.bare_hosts.load import APP, EXECUTORS, Load
from tests.bare_hosts.machines import ADMIN, Site
from tests.bare_hosts.members import MEMBERS, PATRONICTL, SLOTS, await_health
from tests.support.previous_release import PREVIOUS, PreviousRelease

HOSTS = ("h1", "h2", "h3")
AUTHORITY = "/etc/ssl/cluster.pem"
_INSTALL_SERVERS = f"""
from pathlib import Path
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.servers.servers_hosts import ServersHosts

hosts = ServersHosts([HostAddress(address="root@{SERVERS_HOST}")], lambda name, line: None)
servers = hosts.install(hosts.plan([]))
Path("{AUTHORITY}").write_text(servers.authority)
print(*servers.urls("{AUTHORITY}"))
"""
_SERVER_PIDS = "systemctl show --value -p MainPID etcd patroni rabbitmq-server"


@pytest.fixture
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    is_next_release = getattr(request, "param", "") == "next-debian"
    with closing(Site(is_next_release=is_next_release)) as made:
        yield made


@pytest.fixture
def admin(site: Site) -> Administrator:
    return Administrator(site)


def install_servers(site: Site) -> dict[str, str]:
    """Return the variables for servers with an empty database; the command would migrate it."""
    state, broker = site.sh(ADMIN, 'python -c "$1"', _INSTALL_SERVERS).split()
    for host in HOSTS:
        site.sh(ADMIN, f"scp -q {AUTHORITY} root@{host}:{AUTHORITY}")
    return {"FLOWCTL_STATE": state, "FLOWCTL_BROKER": broker}


def previous_flowctl(folder: Path) -> list[str]:
    """Return the command of the previous release, with the requirements that its hosts install."""
    release = PreviousRelease(folder)
    (packages,) = folder.glob("lib/*/site-packages")
    project = tomllib.loads((packages / "pyproject.toml").read_text())["project"]
    lines = [f"Requires-Dist: {needed}" for needed in project["dependencies"]]
    for extra in ("postgres", "s3", "uv"):
        lines.append(f"Provides-Extra: {extra}")
        optional = project["optional-dependencies"][extra]
        lines += [f'Requires-Dist: {needed}; extra == "{extra}"' for needed in optional]
    (metadata,) = packages.glob("*.dist-info/METADATA")
    metadata.write_text(metadata.read_text() + "\n".join(lines) + "\n")
    return [*release.python, "-m", "flowctl"]


def upgrade_under_load(admin: Administrator, load: Load) -> None:
    """Upgrade, and check that each call ran once and that all processes have this release."""
    with load.running():
        with timed(f"upgrade from {PREVIOUS.version}"):
            admin.run("host", "upgrade", "-y")
        releases = {
            "agents": [agent["version"] for agent in admin.listing("agents")],
            "schedulers": [scheduler["release"] for scheduler in admin.listing("schedulers")],
            "workers": [worker["release"] for worker in admin.listing("workers")],
        }
        assert {kind: set(found) for kind, found in releases.items()} == {
            kind: {__version__} for kind in releases
        }
        assert len(releases["agents"]) == len(HOSTS)
        admin.await_balance(HOSTS, EXECUTORS)
    load.longest_pause()


def test_one_command_upgrades_a_cluster_under_load(site: Site, admin: Administrator) -> None:
    site.start(*HOSTS)
    admin.env |= install_servers(site)
    old = previous_flowctl(site.shared / "previous")
    admin.run("db", "migrate", program=old)
    logins = [f"root@{host}" for host in HOSTS]
    admin.run("host", "install", *logins, "--slots", "4", "--scheduler", program=old)
    load = Load(admin)
    admin.run("apply", APP, "--wait", program=old, folder=load.project)
    assert PREVIOUS.version in site.sh("h2", "/opt/flowctl/current/bin/flowctl --version")
    upgrade_under_load(admin, load)
    assert len(admin.listing("schedulers")) == len(HOSTS)


@pytest.mark.parametrize("site", ["this-debian", "next-debian"], indirect=True)
def test_one_command_upgrades_members_and_their_settings(site: Site, admin: Administrator) -> None:
    site.start(*MEMBERS)
    old = previous_flowctl(site.shared / "previous")
    admin.run("host", "install", *MEMBERS, "--servers", *MEMBERS, *SLOTS, program=old)
    load = Load(admin)
    admin.run("apply", APP, "--wait", program=old, folder=load.project)
    upgrade_members(admin, load)


def upgrade_members(admin: Administrator, load: Load) -> None:
    """Upgrade; the members then have the settings of a new cluster, and keep those of the user."""
    site = admin.site
    site.sh("h1", f"{PATRONICTL} edit-config --force --pg work_mem=7MB")
    pids = [site.sh(host, _SERVER_PIDS) for host in MEMBERS]
    upgrade_under_load(admin, load)
    shared = yaml.safe_load(site.sh("h1", f"{PATRONICTL} show-config"))
    assert shared["maximum_lag_on_failover"] > 1 << 40
    assert shared["postgresql"]["parameters"]["work_mem"] == "7MB"
    for host in MEMBERS:
        site.sh(host, "systemctl is-active flowctl-standby.timer")
    assert [site.sh(host, _SERVER_PIDS) for host in MEMBERS] == pids
    flags = site.sh("h1", "rabbitmqctl --silent list_feature_flags").splitlines()
    assert (["khepri_db", "enabled"] in map(str.split, flags)) == site.is_next_release
    await_health(admin, MEMBERS)
    assert "plan:" not in admin.run("host", "install", "@all", "--servers", *MEMBERS).stderr
