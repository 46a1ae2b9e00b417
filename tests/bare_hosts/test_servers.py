"""Postgres and RabbitMQ as `flowctl host install --servers` installs and keeps them."""

import json
import signal
import subprocess

import pytest

from flowctl.features.hosts.rules.servers.changes import FOLDER
from flowctl.features.hosts.rules.servers.configuration import POSTGRES_PEM, RABBITMQ_PEM
from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import ADMIN, Site
from tests.support.cluster import until

ALIAS = "servers-alias"
"""Only `ssh` knows it."""
INSTALL = ("host", "install", "h2", "--servers", ALIAS)
_KILLED = 128 + signal.SIGKILL
_CONNECTIONS = "ss -Htn state established '( sport = 5432 or sport = 5671 )' | awk '{print $4}'"
_SERVER_PIDS = "systemctl show --value -p MainPID 'postgresql@*' rabbitmq-server"
_SHORTEN = f"""
cd /tmp
python3 -c 'import json, sys; print(*json.load(sys.stdin)["authority"].values(), sep="")' \\
    < {FOLDER}/secrets.json > authority.pem
openssl req -x509 -key {POSTGRES_PEM} -subj /CN=short -CA authority.pem -days 20 \\
    -addext subjectAltName=DNS:h1 -addext basicConstraints=CA:FALSE -out short.pem
openssl pkey -in {POSTGRES_PEM} >> short.pem
tee {POSTGRES_PEM} < short.pem > {RABBITMQ_PEM}
systemctl reload postgresql
rabbitmqctl eval 'ssl:clear_pem_cache().'
"""


@pytest.fixture(scope="module")
def first_secrets(site: Site, admin: Administrator) -> str:
    """Install the servers, although four colleagues are interrupted; return the secrets of the first."""
    site.start("h1", "h2")
    site.sh(ADMIN, f"printf 'Host {ALIAS}\\nHostName h1\\n' >> ~/.ssh/config")
    lose_power_during_apt(site, Administrator(site, "unlucky"))
    secrets = site.sh("h1", f"cat {FOLDER}/secrets.json")
    for point in ("servers.packages", "servers.started", "hosts.servers"):
        done = Administrator(site, point).attempt(*INSTALL, FLOWCTL_FAILPOINT=f"{point}:kill")
        assert done.returncode == _KILLED, done.stderr
        assert "finish installing Postgres and RabbitMQ" in done.stderr
        assert open_ports(site) <= {22, 5432, 5671, 15671}
    admin.run(*INSTALL)
    return secrets


def lose_power_during_apt(site: Site, admin: Administrator) -> None:
    command = site.command(ADMIN, "flowctl", *INSTALL, env=admin.env)
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as installation:
        search = ("grep", "-q", "Unpacking erlang", "/var/log/flowctl-servers.log")
        until(lambda: site.run("h1", *search).returncode == 0, "apt unpacks", pause=0.5)
        site.engine.run("kill", "h1")
        site.engine.run("wait", "h1")
        site.power_on("h1")
    assert installation.returncode != 0


def open_ports(site: Site) -> set[int]:
    places = site.sh("h1", "ss -Hltn | awk '{print $4}'").split()
    return {int(place.rpartition(":")[2]) for place in places if not place.startswith("127.")}


def certificate_grades(admin: Administrator) -> list[str]:
    lines = admin.attempt("doctor").stdout.splitlines()
    return [line.split()[1] for line in lines if line.startswith("certificates")]


def test_other_servers_are_refused_before_any_change(site: Site, admin: Administrator) -> None:
    site.start("h3")
    site.sh(
        "h3",
        "mkdir -p /var/lib/postgresql/15/main; echo 15 > /var/lib/postgresql/15/main/PG_VERSION",
    )
    site.sh("h3", "touch /tmp/before")
    done = admin.attempt("host", "install", "h3", "--servers", "h3")
    assert done.returncode != 0
    assert 'it already has the Postgres cluster "main"' in done.stderr
    assert site.sh("h3", "find /etc /opt /usr /var/lib/dpkg -newer /tmp/before") == ""
    site.remove("h3")


def test_interruptions_keep_the_secrets(
    site: Site, admin: Administrator, first_secrets: str
) -> None:
    assert site.sh("h1", f"cat {FOLDER}/secrets.json") == first_secrets
    assert [agent["status"] for agent in admin.listing("agents")] == ["running"]
    assert "@h1:5432/" in site.sh("h2", "cat /etc/credstore/flowctl.state")


def test_the_servers_offer_only_tls_and_log_no_password(site: Site, first_secrets: str) -> None:
    assert open_ports(site) == {22, 5432, 5671, 15671}
    users = site.sh("h1", "rabbitmqctl --silent list_users").splitlines()
    assert dict(line.split(maxsplit=1) for line in users) == {
        "flowctl": "[administrator]",
        "flowctl-h2-agent": "[flowctl]",
        "flowctl-h2-scheduler": "[flowctl, management, monitoring]",
    }
    secrets = json.loads(first_secrets)
    plain = f"host=h1 user=flowctl password={secrets['state_password']} sslmode=disable"
    done = site.run(
        ADMIN, "python", "-c", "import psycopg2; psycopg2.connect(input())", stdin=plain
    )
    assert "no encryption" in done.stderr
    logs = site.sh("h1", "journalctl --all; find /var/log -name '*.log' -exec cat {} +")
    assert "pg_createcluster" in logs
    assert secrets["state_password"] not in logs
    assert secrets["broker_password"] not in logs
    readable = site.run(
        "h1", "runuser", "-u", "deploy", "--", "grep", "-rlsF", "-f", "-", "/etc",
        stdin=f"{secrets['state_password']}\n{secrets['broker_password']}\nBEGIN PRIVATE KEY\n",
    )  # fmt: skip
    assert readable.stdout == ""


@pytest.mark.usefixtures("first_secrets")
def test_postgres_returns_after_a_kill_and_an_installation_starts_it(
    site: Site, admin: Administrator, first_secrets: str
) -> None:
    def is_ready() -> bool:
        return site.run("h1", "pg_isready").returncode == 0

    before = site.sh("h1", _SERVER_PIDS)
    site.sh("h1", "systemctl kill --kill-whom=main -s KILL 'postgresql@*'")
    until(lambda: site.sh("h1", _SERVER_PIDS) != before and is_ready(), "Postgres returns")
    site.sh("h1", "systemctl stop 'postgresql@*'")
    assert not is_ready()
    refused = admin.attempt("host", "install", "@all", "--servers", ALIAS)
    assert "flowctl host install HOST --servers HOST" in refused.stderr
    admin.run(*INSTALL)
    assert is_ready()


def lasting_connections(site: Site) -> set[str]:
    """Return those of h2, except the ones for administration, which flowctl closes when they are idle."""
    own = {place for place in site.sh("h1", _CONNECTIONS).split() if site.address("h2") in place}
    listed = site.sh("h1", "rabbitmqctl -s list_connections peer_port client_properties")
    passing = {line.split()[0] for line in listed.splitlines() if ' admin"' in line}
    return {place for place in own if place.rpartition(":")[2] not in passing}


@pytest.mark.usefixtures("first_secrets")
def test_a_renewal_keeps_the_connections(site: Site, admin: Administrator) -> None:
    site.sh("h1", _SHORTEN)
    assert certificate_grades(admin) == ["warn", "warn"]
    pids = site.sh("h1", _SERVER_PIDS)
    before = lasting_connections(site)
    assert "renew the certificate of the servers" in admin.run(*INSTALL).stderr
    assert certificate_grades(admin) == ["ok", "ok"]
    assert site.sh("h1", _SERVER_PIDS) == pids
    assert before
    assert before <= set(site.sh("h1", _CONNECTIONS).split())
    assert "plan:" not in admin.run(*INSTALL).stderr


@pytest.mark.usefixtures("first_secrets")
def test_changed_passwords_stay(site: Site, admin: Administrator) -> None:
    admin.run("host", "install", ALIAS)
    admin.run("host", "passwd", "-y")
    changed = site.sh("h2", "cat /etc/credstore/flowctl.state")
    colleague = Administrator(site, "colleague")
    colleague.run(*INSTALL)
    assert site.sh("h2", "cat /etc/credstore/flowctl.state") == changed
    assert len(colleague.listing("agents")) == 2
    colleague.run("user", "add", "ana", "--role", "viewer")


@pytest.mark.usefixtures("first_secrets")
def test_a_name_that_a_host_cannot_resolve_is_replaced(site: Site, admin: Administrator) -> None:
    site.start("h4")
    site.sh("h4", "grep -v h1 /etc/hosts > /tmp/hosts; cat /tmp/hosts > /etc/hosts")
    done = admin.run("host", "install", "@all", "h4", "--servers", ALIAS)
    assert f"use the name {site.address('h1')}" in done.stderr
    for host in ("h2", "h4"):
        assert f"@{site.address('h1')}:5432/" in site.sh(host, "cat /etc/credstore/flowctl.state")
    assert {agent["status"] for agent in admin.listing("agents")} == {"running"}
