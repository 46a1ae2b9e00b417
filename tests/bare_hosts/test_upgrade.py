"""Hosts and members that the previous release installed are upgraded under load, with one command."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from flowctl import __version__
from flowctl.features.hosts.rules import python_build
from tests.bare_hosts import downloads
from tests.bare_hosts.administrator import SERVERS_HOST, Administrator, show, timed
from tests.bare_hosts.ledger_app import LEDGER
from tests.bare_hosts.load import APP, EXECUTORS, Load
from tests.bare_hosts.machines import Site
from tests.bare_hosts.members import MEMBERS, PATRONICTL, SLOTS, await_health
from tests.support.cluster import until
from tests.support.previous_release import PREVIOUS
from tests.support.wheels import wheel

HOSTS = ("h1", "h2")
APPS = {
    "moving": ("import tinypkg", 'requirements=["tinypkg"]'),
    "compiled": ("import msgspec", 'requirements=["msgspec==0.22.0"]'),
    "forms": ("import cgi", ""),
}
"""The import and the options of each app. The hosts have that msgspec only for Python 3.11, and
Python 3.13 has removed cgi.
"""
_APP = """
import platform
from flowctl import App

try:
    {statement}
except ImportError:
    if platform.node() != "admin":
        raise

app = App("{name}", {options})

@app.task
def version() -> str:
    return platform.python_version()
"""
_CHANGE_UNIT = """
mkdir -p /etc/systemd/system/$1.service.d
printf '[Service]\\n%s\\n' "$2" > /etc/systemd/system/$1.service.d/local.conf
systemctl daemon-reload
systemctl restart $1
"""
_ONLY_PREVIOUS = (
    f"ExecStartPre=/bin/sh -c 'readlink /opt/flowctl/current | grep -q ^{PREVIOUS.version}'"
)
_DAEMONS = """
readlink /opt/flowctl/current
systemctl show --value -p MainPID -p ExecStart flowctl-agentd flowctl-schedulerd | cut -d ';' -f 1
"""
_SERVER_PIDS = "systemctl show --value -p MainPID etcd patroni rabbitmq-server"


@pytest.fixture
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    is_next_release = getattr(request, "param", "") == "next-debian"
    with closing(Site(is_next_release=is_next_release, has_previous=True)) as made:
        yield made


@pytest.fixture
def admin(site: Site) -> Administrator:
    return Administrator(site)


@pytest.fixture
def old(site: Site) -> list[str]:
    """The command of the previous release."""
    return [downloads.install_previous(site.shared / "previous"), "-P", "-m", "flowctl"]


def apply_app(admin: Administrator, old: Sequence[str], name: str, *more_options: str) -> None:
    statement, options = APPS[name]
    options = ", ".join(filter(None, (options, *more_options)))
    folder = admin.site.shared / name
    folder.mkdir(exist_ok=True)
    (folder / "tasks.py").write_text(_APP.format(name=name, statement=statement, options=options))
    admin.run("apply", "tasks:app", "--wait", "-y", program=old, folder=folder)


def pythons_of_apps(admin: Administrator, program: Sequence[str]) -> list[str]:
    calls = [admin.run("call", "-n", name, "tasks.version", program=program) for name in APPS]
    return [json.loads(call.stdout) for call in calls]


def add_private_index(site: Site, folder: Path) -> None:
    """Offer `tinypkg` in a place that only the unit of the agent names."""
    wheel(folder)
    for host in HOSTS:
        site.engine.run("cp", str(folder), f"{host}:/srv/private")
        site.sh(host, "cp /mnt/previous/msgspec-* /srv/private")
        site.sh(host, _CHANGE_UNIT, "flowctl-agentd", "Environment=PIP_FIND_LINKS=/srv/private")


def share_ledgers(site: Site, hosts: Sequence[str]) -> None:
    """Let any user write the ledgers: the upgrade gives the app another one."""
    for host in hosts:
        site.sh(host, f"install -m 666 /dev/null {LEDGER}")


def upgrade_under_load(
    admin: Administrator, load: Load, hosts: Sequence[str], executors: int = EXECUTORS
) -> None:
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
        assert len(releases["agents"]) == len(hosts)
        until(lambda: admin.executors().total() == executors, "all executors run", pause=2)
    load.longest_pause()


def worker_pids(site: Site) -> dict[str, str]:
    """Return the processes of the workers, by their command lines."""
    lines = [site.sh(host, "pgrep -af 'agentd[.]worker '") for host in HOSTS]
    pairs = (line.split(maxsplit=1) for line in "\n".join(lines).splitlines())
    return {command: pid for pid, command in pairs}


def refuse_upgrade(admin: Administrator, old: Sequence[str]) -> None:
    """Two apps cannot move to the new Python, so the upgrade changes nothing."""
    site = admin.site
    before = [site.sh(host, _DAEMONS) for host in HOSTS]
    workers = worker_pids(site)
    with timed("refused upgrade"):
        refused = admin.attempt("host", "upgrade", "-y")

    assert refused.returncode, refused.stderr
    assert re.search("compiled/tasks would not work on Python 3.15: .*msgspec", refused.stderr)
    assert re.search("forms/tasks would not work on Python 3.15: .*cgi", refused.stderr)
    assert 'python="3.11"' in refused.stderr
    assert "moving/" not in refused.stderr

    assert [site.sh(host, _DAEMONS) for host in HOSTS] == before
    # The scheduler may still balance the new apps, which ends a worker for good.
    staying = {name: pid for name, pid in worker_pids(site).items() if name in workers}
    show(f"workers that have left: {sorted(workers.keys() - staying.keys())}")
    assert staying.items() <= workers.items()
    assert len(staying) > len(workers) / 2
    query = (
        "cd /; runuser -u postgres -- psql -At flowctl -c 'SELECT max(version) FROM schema_version'"
    )
    assert site.sh(SERVERS_HOST, query) == str(PREVIOUS.schema)
    assert set(pythons_of_apps(admin, old)) == {site.sh("h1", "python3 -V").split()[1]}


def fail_to_switch(admin: Administrator) -> None:
    """The new scheduler does not start, so the first host returns to its release and its Python."""
    site = admin.site
    site.sh("h1", _CHANGE_UNIT, "flowctl-schedulerd", _ONLY_PREVIOUS)
    with timed("upgrade that returns"):
        failed = admin.attempt("host", "upgrade", "-y")

    assert "returned to the earlier version" in failed.stdout, failed.stdout + failed.stderr
    assert {agent["version"] for agent in admin.listing("agents")} == {PREVIOUS.version}
    site.sh("h1", _CHANGE_UNIT, "flowctl-schedulerd", "")


@pytest.mark.skipif(downloads.codename() != "bookworm", reason="the hosts need Python 3.11")
def test_one_command_moves_a_cluster_to_the_new_python_under_load(
    site: Site, admin: Administrator, old: list[str]
) -> None:
    site.start(*HOSTS)
    share_ledgers(site, HOSTS)
    admin.run("host", "install", *HOSTS, "--servers", SERVERS_HOST, "--slots", "6", program=old)
    debian_python = site.sh("h2", "/opt/flowctl/current/bin/python -V").split()[1]
    assert debian_python.startswith("3.11.")
    assert PREVIOUS.version in site.sh("h2", "/opt/flowctl/current/bin/flowctl --version")

    add_private_index(site, site.shared / "private")
    for name in APPS:
        apply_app(admin, old, name)
    load = Load(admin, python=old[0])
    admin.run("apply", APP, "--wait", program=old, folder=load.project)

    with load.running():
        refuse_upgrade(admin, old)
        for name in ("compiled", "forms"):
            apply_app(admin, old, name, 'python="3.11"')
        fail_to_switch(admin)

    upgrade_under_load(admin, load, HOSTS, EXECUTORS + len(APPS))
    assert pythons_of_apps(admin, ["flowctl"]) == [
        python_build.VERSION,
        debian_python,
        debian_python,
    ]
    assert len(admin.listing("schedulers")) == len(HOSTS)


@pytest.mark.parametrize("site", ["this-debian", "next-debian"], indirect=True)
def test_one_command_upgrades_members_and_their_settings(
    site: Site, admin: Administrator, old: list[str]
) -> None:
    site.start(*MEMBERS)
    share_ledgers(site, MEMBERS)
    admin.run("host", "install", *MEMBERS, "--servers", *MEMBERS, *SLOTS, program=old)
    load = Load(admin, python=old[0])
    admin.run("apply", APP, "--wait", program=old, folder=load.project)
    upgrade_members(admin, load)


def upgrade_members(admin: Administrator, load: Load) -> None:
    """Upgrade; the members then have the settings of a new cluster, and keep those of the user."""
    site = admin.site
    site.sh("h1", f"{PATRONICTL} edit-config --force --pg work_mem=7MB")
    pids = [site.sh(host, _SERVER_PIDS) for host in MEMBERS]
    upgrade_under_load(admin, load, MEMBERS)
    admin.await_balance(MEMBERS, EXECUTORS)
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
