"""One command makes a cluster of bare hosts; under load, its hosts reboot, join and leave."""

import json
from uuid import uuid4

import pytest

from tests.bare_hosts.administrator import SERVERS_HOST, Administrator, Duration, timed
from tests.bare_hosts.load import APP, EXECUTORS, Load
from tests.bare_hosts.machines import ADMIN, Site
from tests.support.command import ROOT

HOSTS = ("h1", "h2", "h3")
SLOTS = ("--slots", "4")
"""Two hosts have room for all executors."""
SHOP = ROOT / "recipes/webshop"
ALL_EXECUTORS = EXECUTORS + 2


@pytest.fixture(scope="module")
def installation(site: Site, admin: Administrator) -> Duration:
    site.start(*HOSTS)
    with timed("from bare hosts to a cluster") as duration:
        admin.run("host", "install", *HOSTS, "--servers", SERVERS_HOST, *SLOTS)
    return duration


@pytest.fixture(scope="module")
def shop(admin: Administrator, installation: Duration) -> None:
    with timed("from there to a running web shop"):
        admin.run("apply", "webshop.tasks:app", "--wait", folder=SHOP)


@pytest.fixture(scope="module")
def load(admin: Administrator, shop: None) -> Load:
    made = Load(admin)
    admin.run("apply", APP, "--wait", folder=made.project)
    admin.await_balance(HOSTS, ALL_EXECUTORS)
    return made


def place_order(admin: Administrator) -> str:
    """Return the total of a new order, whose first payment fails."""
    order = {"id": str(uuid4()), "email": "ann@example.org", "card": "flaky", "items": {"tea": 2}}
    done = admin.run("call", "-n", "webshop", "tasks.checkout", json.dumps(order))
    return str(json.loads(done.stdout)["total"])


def test_the_installation_takes_at_most_five_minutes(installation: Duration) -> None:
    assert installation.seconds <= 300


@pytest.mark.usefixtures("installation")
def test_the_cluster_has_agents_a_standby_and_only_tls(site: Site, admin: Administrator) -> None:
    agents = {agent["name"]: agent["status"] for agent in admin.listing("agents")}
    assert agents == dict.fromkeys(HOSTS, "running")
    assert sorted(item["role"] for item in admin.listing("schedulers")) == ["leader", "standby"]
    admin.run("doctor")
    query = "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE datname = 'flowctl'"
    assert site.sh(SERVERS_HOST, 'cd /; runuser -u postgres -- psql -At -c "$1"', query) == "t"
    connections = site.sh(SERVERS_HOST, "rabbitmqctl --silent list_connections ssl")
    assert set(connections.split()) == {"true"}
    on_host = site.sh(ADMIN, "ssh h3 flowctl ls agents -o json")
    assert len(json.loads(on_host)["items"]) == len(HOSTS)


@pytest.mark.usefixtures("shop")
def test_a_second_command_runs_the_web_shop(admin: Administrator) -> None:
    assert place_order(admin) == "9.00"


@pytest.mark.parametrize("host", ["h2", "h3"])
def test_a_host_reboots(site: Site, admin: Administrator, load: Load, host: str) -> None:
    with load.running():
        load.await_long_call(host)
        with timed(f"shutdown of {host}"):
            site.power_off(host)
        admin.await_balance([other for other in HOSTS if other != host], ALL_EXECUTORS)
        with timed(f"from the boot of {host} to balance"):
            site.power_on(host)
            admin.await_balance(HOSTS, ALL_EXECUTORS)
    assert place_order(admin) == "9.00"


def test_a_host_joins_and_leaves(site: Site, admin: Administrator, load: Load) -> None:
    site.start("h4")
    site.sh("h4", "apt-get purge --yes --quiet 'python3*' && ! command -v python3")
    with load.running():
        with timed("installation of h4"):
            admin.run("host", "install", "h4", *SLOTS)
        with timed("from there to balance"):
            admin.await_balance((*HOSTS, "h4"), ALL_EXECUTORS)
        load.await_long_call("h4")
        with timed("removal of h4"):
            admin.run("host", "remove", "h4", "-y")
        admin.await_balance(HOSTS, ALL_EXECUTORS)
    assert {agent["name"] for agent in admin.listing("agents")} == set(HOSTS)
    assert site.sh("h4", "ls -A /opt") == ""


def test_the_host_of_the_servers_reboots(site: Site, admin: Administrator, load: Load) -> None:
    """Nothing can accept a send while the only servers are down."""
    with load.running(allows_refusals=True):
        load.await_long_call(SERVERS_HOST)
        with timed(f"reboot of {SERVERS_HOST}, until calls run again"):
            site.reboot(SERVERS_HOST)
            load.await_calls()
        with timed("from there to balance"):
            admin.await_balance(HOSTS, ALL_EXECUTORS)
    assert place_order(admin) == "9.00"
