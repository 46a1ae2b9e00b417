"""One command installs replicated servers; under load, each member fails, and one is replaced.

The tests are one story, with the commands of the manual.
"""

import json
import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from flowctl.features.hosts.rules.servers import member_files
from flowctl.features.hosts.rules.servers.changes import LIFETIME
from flowctl.features.hosts.rules.servers.configuration import POSTGRES_PEM, RABBITMQ_PEM
from flowctl.features.hosts.services.servers import authority, member_scripts
from flowctl.features.hosts.services.servers.scripts import SECRETS
from tests.bare_hosts.administrator import Administrator, manual, show, timed
from tests.bare_hosts.chat import Chat
from tests.bare_hosts.load import APP, EXECUTORS, Load
from tests.bare_hosts.machines import ADMIN, Site
from tests.bare_hosts.members import (
    MEMBERS,
    PAGE,
    PATRONICTL,
    PRIMARY,
    SECOND,
    SLOTS,
    SQL,
    SYNCHRONOUS,
    await_health,
    primary,
    roles,
)
from tests.bare_hosts.outages import HEADER, LONGEST_PAUSE, Outages
from tests.support.cluster import until

_KILLED = 128 + signal.SIGKILL
_WRITE_AHEAD_OF_STANDBYS = """
cd /
sql() { runuser -u postgres -- psql -At -c "$1"; }
kill -STOP $(sql 'SELECT pid FROM pg_stat_replication')
sql "BEGIN; CREATE TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 50000); ROLLBACK"
sleep 5
sql 'SELECT min(pg_current_wal_lsn() - flush_lsn) FROM pg_stat_replication'
"""
"""Stalls the replication as a slow link does, for longer than Patroni needs to record the position."""
_HANDSHAKE = """
import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[3])
context.maximum_version = ssl.TLSVersion.TLSv1_2  # there, a refusal is part of the handshake
if sys.argv[4:]:
    context.load_cert_chain(sys.argv[4])
with socket.create_connection((sys.argv[1], int(sys.argv[2]))) as plain:
    if sys.argv[2] == "5432":
        plain.sendall(bytes.fromhex("0000000804d2162f"))  # the SSLRequest of Postgres
        plain.recv(1)
    print(context.wrap_socket(plain, server_hostname=sys.argv[1]).getpeercert()["serialNumber"])
"""


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with closing(Site.for_members()) as made:
        yield made


@pytest.fixture(scope="module")
def load(site: Site, admin: Administrator) -> Load:
    """Install the cluster, although the first run is killed while the members start."""
    site.start(*MEMBERS)
    command = (*manual(PAGE, "flowctl host install h1")[1:], *SLOTS)
    with timed("from bare hosts to replicated servers, with an interruption"):
        killed = admin.attempt(*command, FLOWCTL_FAILPOINT="servers.members:kill")
        assert killed.returncode == _KILLED, killed.stderr
        admin.run(*command)
    assert "plan:" not in admin.run(*command).stderr
    made = Load(admin)
    admin.run("apply", APP, "--wait", folder=made.project)
    return made


@pytest.fixture(scope="module")
def outages(admin: Administrator, load: Load) -> Iterator[Outages]:
    chat = Chat(admin)
    chat.subscribe()
    chat.monitor()
    made = Outages(admin, load, chat)
    yield made
    print("", HEADER, *made.rows, sep="\n")


def others(host: str) -> list[str]:
    return [member for member in MEMBERS if member != host]


def handshake(site: Site, host: str, port: int, *certificate: str) -> str:
    """Return the serial number of a server's certificate; empty if it refuses the first member."""
    words = ("python3", "-c", _HANDSHAKE, host, str(port), member_files.AUTHORITY, *certificate)
    return site.run("h1", *words).stdout.strip()


def make_primary(admin: Administrator, host: str) -> None:
    """Switch over until a member has the primary; only the synchronous standby can get it."""
    site = admin.site
    hosts = sorted(site.hosts)
    while (present := roles(site, hosts))[PRIMARY] != host:
        if present[SYNCHRONOUS] != host:
            site.sh(present[SYNCHRONOUS], "systemctl stop patroni")
            until(
                lambda: site.sh(present[PRIMARY], SQL, "SHOW synchronous_standby_names") == host,
                host,
            )
            site.sh(present[SYNCHRONOUS], "systemctl start patroni")
        else:
            site.sh(host, f"{PATRONICTL} switchover --force --candidate {host}")
        await_health(admin, hosts)


def check_no_primary(site: Site, host: str) -> None:
    """Watch a host for three terms of Patroni's lock: its Postgres must accept no changes."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        done = site.run(host, "sh", "-c", SQL, "sh", "SELECT pg_is_in_recovery()")
        assert done.stdout.strip() != "f"
        time.sleep(1)


def let_certificates_age(site: Site, host: str) -> None:
    """Give the servers of a member certificates that expire in ten days."""
    kept = json.loads(site.sh(host, f"cat {SECRETS}"))["authority"]
    issued_at = datetime.now(UTC) - LIFETIME + timedelta(days=10)
    pem = authority.issue(authority.Authority(**kept), [host, site.address(host)], issued_at)
    site.sh(host, f'echo "$1" | tee {POSTGRES_PEM} > {RABBITMQ_PEM}', pem)
    site.sh(host, member_scripts.RELOAD)


@pytest.mark.usefixtures("load")
def test_members_accept_only_each_other_and_with_tls(site: Site, admin: Administrator) -> None:
    await_health(admin, MEMBERS)
    admin.run("doctor")
    for port in (2379, 2380, 25672):
        assert handshake(site, "h2", port, member_files.PEMS["etcd"])
        assert not handshake(site, "h2", port)
    query = "SELECT client_dn FROM pg_stat_ssl JOIN pg_stat_replication USING (pid) ORDER BY 1"
    leader = primary(site, MEMBERS)
    standbys = [host for host in MEMBERS if host != leader]
    assert site.sh(leader, SQL, query).split() == [f"/CN={host}" for host in standbys]
    assert "sslmode=verify-full" in site.sh(standbys[0], SQL, "SHOW primary_conninfo")
    admin.run("user", "add", "ana", "--role", "viewer", "--out", "ana.toml")
    account = (admin.home / "ana.toml").read_text()
    assert "@h1:5432,h2:5432,h3:5432/" in account
    assert "@h1:5671,h2:5671,h3:5671/" in account


@pytest.mark.parametrize("role", [SECOND, SYNCHRONOUS, PRIMARY])
def test_a_member_loses_power(site: Site, outages: Outages, role: str) -> None:
    """In this order, each role is on another host."""
    host = roles(site, MEMBERS)[role]
    with outages.of(f"the {role} loses power", [host], site.cut_power) as outage:
        outages.await_failover(outage, host)
        successor = primary(site, others(host))
        site.power_on(host)
    assert primary(site, MEMBERS) == successor


def test_the_primary_is_cut_off(site: Site, outages: Outages) -> None:
    host = primary(site, MEMBERS)
    with outages.of("the primary is cut off", [host], site.disconnect) as outage:
        outages.await_failover(outage, host)
        site.reconnect(host)
    assert primary(site, MEMBERS) != host


def test_the_primary_loses_power_during_large_writes(site: Site, outages: Outages) -> None:
    def write_and_cut_power(host: str) -> None:
        lag = int(site.sh(host, _WRITE_AHEAD_OF_STANDBYS).split()[-1])
        site.cut_power(host)
        show(f"the standbys lack {lag >> 20} MiB")
        assert lag > 10 << 20

    host = primary(site, MEMBERS)
    title = "the primary loses power during large writes"
    with outages.of(title, [host], write_and_cut_power) as outage:
        outages.await_failover(outage, host)
        site.power_on(host)


@pytest.mark.parametrize("_round", range(int(os.environ.get("POWER_CUTS", "1"))))
def test_the_primary_loses_power_while_its_workers_are_busy(
    site: Site, admin: Administrator, load: Load, _round: int
) -> None:
    admin.await_balance(MEMBERS, EXECUTORS)
    host = primary(site, MEMBERS)
    load.database_host = others(host)[0]

    with load.running(allows_refusals=True, allows_repeats=True):
        load.occupy(host)
        site.cut_power(host)
        try:
            load.await_new_result(timeout=2 * LONGEST_PAUSE)
        finally:
            site.power_on(host)
        await_health(admin, MEMBERS)


def test_all_lose_power_and_three_return(site: Site, outages: Outages) -> None:
    with outages.of("all lose power, three return", MEMBERS, site.cut_power) as outage:
        outages.boot(outage, *MEMBERS)
        outages.await_work(outage)


@pytest.mark.parametrize("role", [PRIMARY, SYNCHRONOUS])
def test_all_lose_power_and_two_return(site: Site, outages: Outages, role: str) -> None:
    absent = roles(site, MEMBERS)[role]
    title = f"all lose power, two return without the {role}"
    with outages.of(title, MEMBERS, site.cut_power) as outage:
        outages.boot(outage, *others(absent))
        outages.await_failover(outage, absent)
        site.power_on(absent)


def test_the_last_two_lose_power_and_return(site: Site, outages: Outages) -> None:
    """Both know that the third stopped earlier, so even RabbitMQ 3 needs no person."""

    def cut_one_after_the_other(absent: str, *last: str) -> None:
        site.cut_power(absent)
        outages.load.await_new_result(timeout=LONGEST_PAUSE)
        outages.chat.await_line(f"^BEGAN .* RabbitMQ on {absent}", since=site.silent_since[absent])
        outages.load.await_calls()
        site.cut_power(*last)

    absent = roles(site, MEMBERS)[SECOND]
    title = "one is down; the other two lose power and return"
    with outages.of(title, [absent, *others(absent)], cut_one_after_the_other) as outage:
        outages.boot(outage, *others(absent))
        outages.await_work(outage)
        assert outages.report(outage).shows([absent])
        site.power_on(absent)


def test_all_lose_power_and_one_returns(site: Site, outages: Outages) -> None:
    """The scheduler of the last member has the last turn to report the database."""
    *later, first = MEMBERS
    title = "all lose power, one returns, the others after its alert"
    with outages.of(title, MEMBERS, site.cut_power) as outage:
        outages.boot(outage, first)
        outages.await_alert(outage, "database-down")
        assert outages.report(outage).shows(later)
        outages.boot(outage, *later)
        outages.await_work(outage)


def test_a_reboot_of_the_primary_interrupts_no_call(
    site: Site, admin: Administrator, load: Load
) -> None:
    admin.await_balance(MEMBERS, EXECUTORS)
    host = primary(site, MEMBERS)
    load.database_host = others(host)[0]
    since = f"--since=@{int(time.time())}"
    with load.running(allows_refusals=True):
        load.await_long_call(host)
        with timed("reboot of the primary"):
            site.reboot(host)
        await_health(admin, MEMBERS)
    assert load.longest_pause() <= LONGEST_PAUSE
    journal = site.sh(host, f"journalctl {since} _PID=1")
    for server in ("patroni", "rabbitmq-server"):
        assert journal.index("Stopped flowctl-agentd") < journal.index(f"Stopping {server}")
    assert journal.index("Stopped rabbitmq-server") < journal.index("Stopped patroni")


@pytest.mark.usefixtures("load")
def test_status_names_a_queue_that_lacks_a_replica(site: Site, admin: Administrator) -> None:
    def note() -> str:
        return "".join(re.findall("no replica on .*", admin.attempt("status").stdout))

    queue = site.sh("h1", "rabbitmqctl --silent list_queues --vhost=flowctl name | grep -m1 extend")
    site.sh("h1", f"rabbitmq-queues delete_member --vhost flowctl {queue} flowctl@h3")
    text = until(note, "status names the queue", pause=2)
    assert queue in text
    site.sh("h1", re.findall("rabbitmq-queues grow .* all", text)[0])
    until(lambda: not note(), "the note ends", pause=2)
    await_health(admin, MEMBERS)


def test_a_standby_that_has_missed_too_much_copies_the_database(
    site: Site, admin: Administrator, load: Load
) -> None:
    def keep_changes(least: str, most: str) -> None:
        limits = f"--pg wal_keep_size={least} --pg max_slot_wal_keep_size={most}"
        site.sh(leader, f"{PATRONICTL} edit-config --force {limits}")
        until(lambda: site.sh(leader, SQL, "SHOW wal_keep_size") == least, "a reload", pause=1)

    present = roles(site, MEMBERS)
    leader, stale = present[PRIMARY], present[SECOND]
    keep_changes("16MB", "16MB")
    site.power_off(stale)
    for _ in range(6):
        site.sh(leader, SQL, "SELECT txid_current(), pg_switch_wal(); CHECKPOINT")
    keep_changes("1GB", "4GB")
    load.database_host = leader
    with load.running(), timed("from the boot of a stale standby to health"):
        site.power_on(stale)
        await_health(admin, MEMBERS)
    assert "copies the database again" in site.sh(stale, "journalctl -u flowctl-standby")


@pytest.mark.usefixtures("load")
def test_the_journal_has_plain_lines_and_no_unknown_key(site: Site) -> None:
    since = f"--since=@{int(time.time())}"
    site.sh("h1", "systemctl daemon-reload; systemctl restart flowctl-agentd flowctl-schedulerd")
    assert "Unknown key" not in site.sh("h1", f"journalctl {since}")
    site.disconnect("h1")
    daemons = f"journalctl --quiet {since} -u flowctl-agentd -u flowctl-schedulerd"
    until(
        lambda: site.sh("h1", f"{daemons} _UID=$(id -u flowctl) -p warning"), "a warning", pause=1
    )
    site.reconnect("h1")
    lines = site.sh("h1", f"{daemons} _UID=$(id -u flowctl) -p info..info -o cat").splitlines()
    assert lines
    assert [line for line in lines if re.match(r"\{|<\d>|\d\d", line)] == []


def test_certificates_are_renewed_and_a_server_started(
    site: Site, admin: Administrator, load: Load
) -> None:
    def serial_numbers() -> set[str]:
        pem = member_files.PEMS["etcd"]
        ports = (2379, 2380, 8008, 25672, 5671, 15671, 5432)
        return {handshake(site, host, port, pem) for host in MEMBERS for port in ports}

    for host in MEMBERS:
        let_certificates_age(site, host)
    assert "renew it" in admin.attempt("doctor").stdout
    before = serial_numbers()
    site.sh("h3", "systemctl stop etcd")
    with load.running(), timed("renewal of the certificates"):
        plan = admin.run("host", "install", "@all", "--servers", *MEMBERS).stderr
    assert plan.count("renew the certificate of the servers") == len(MEMBERS)
    assert "start etcd" in plan
    assert serial_numbers().isdisjoint({"", *before})
    assert "renew it" not in admin.run("doctor").stdout
    admin.run("host", "upgrade", "-y")


def test_passwords_and_the_authority_change(site: Site, admin: Administrator, load: Load) -> None:
    site.sh("h1", f"cp {member_files.PEMS['etcd']} /root/former.pem")
    with load.running():
        admin.run("host", "passwd", "-y")
        with timed("replacement of the authority"):
            admin.run("host", "install", "@all", "--servers", *MEMBERS, "--new-authority")
    for port in (2379, 2380, 8008, 25672):
        assert handshake(site, "h2", port, member_files.PEMS["etcd"])
        assert not handshake(site, "h2", port, "/root/former.pem")
    await_health(admin, MEMBERS)


def test_a_lost_member_is_replaced(site: Site, admin: Administrator, outages: Outages) -> None:
    """The lost member has the primary, and boots again after its replacement."""
    hosts = ("h1", "h3", "h4")
    make_primary(admin, "h2")
    replace = (*manual(PAGE, "flowctl host install @all h4")[1:], *SLOTS)
    with outages.of("the primary is lost and replaced", ["h2"], site.cut_power) as outage:
        outages.await_failover(outage, "h2")
        outages.load.keep_ledger("h2")
        site.start("h4")
        with timed("replacement of h2 by h4"):
            admin.run(*manual(PAGE, "flowctl host remove")[1:], "-y")
            assert "point the name h2 at h4" in admin.run(*replace).stderr
        await_health(admin, hosts)
        site.power_on("h2")
        check_no_primary(site, "h2")
        await_health(admin, hosts)
        site.remove("h2")
    for host in hosts:
        assert "@h1:5432,h3:5432,h4:5432/" in site.sh(host, "cat /etc/credstore/flowctl.state")
    assert "plan:" not in admin.run(*replace).stderr


def test_a_namesake_replaces_a_member(site: Site, admin: Administrator, outages: Outages) -> None:
    """The member that has just joined must now make the majority.

    Patroni knows its primary only by name. So both the former host and its namesake get that role.
    """
    hosts = sorted(site.hosts)
    make_primary(admin, "h1")
    with outages.of("the primary is lost and gets a namesake", ["h1"], site.cut_power) as outage:
        outages.await_failover(outage, "h1")
        outages.load.keep_ledger("h1")
        former = site.set_aside("h1")
        admin.run("host", "remove", "h1", "--force", "-y")
        site.sh(ADMIN, "ssh-keygen -R h1")
        site.start("h1")
        with timed("replacement of h1 by a namesake"):
            admin.run("host", "install", "@all", "h1", "--servers", *hosts, *SLOTS)
    make_primary(admin, "h1")
    with outages.load.running():
        site.power_on(former)
        check_no_primary(site, former)
        await_health(admin, hosts)
    site.remove(former)
    admin.run("doctor")
