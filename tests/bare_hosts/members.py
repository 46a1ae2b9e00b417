"""The members of replicated servers: their roles, and their health."""

import json
from collections.abc import Sequence

from flowctl.features.hosts.rules.servers import member_files
from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import Site
from tests.support.cluster import until

PAGE = "replicated-servers.md"
MEMBERS = ("h1", "h2", "h3")
SLOTS = ("--slots", "4")
"""Two hosts have room for all executors."""
SQL = 'cd /; runuser -u postgres -- psql -At -c "$1"'
PATRONICTL = f"patronictl -c {member_files.PATRONI_FILE}"
PRIMARY, SYNCHRONOUS, SECOND = "primary", "synchronous standby", "second standby"
REJOIN_LIMIT = 300


def primary(site: Site, hosts: Sequence[str]) -> str:
    """Return the only one of these hosts whose Postgres accepts changes."""
    (host,) = [name for name in hosts if site.sh(name, SQL, "SELECT pg_is_in_recovery()") == "f"]
    return host


def roles(site: Site, hosts: Sequence[str]) -> dict[str, str]:
    """Return the host of each role, without the standbys that receive no changes."""
    leader = primary(site, hosts)
    query = "SELECT sync_state, application_name FROM pg_stat_replication WHERE state = 'streaming'"
    by_address = {site.address(host): host for host in hosts}
    found = {PRIMARY: leader}
    for state, name in (line.split("|") for line in site.sh(leader, SQL, query).splitlines()):
        found[SYNCHRONOUS if state == "sync" else SECOND] = by_address.get(name, name)
    return found


def faults(admin: Administrator) -> set[str]:
    """Return the members that `status` reports as faulty, such as `Postgres on h2`."""
    done = admin.attempt("status", "-o", "json")
    if not done.stdout:
        return {done.stderr}
    servers = json.loads(done.stdout)["servers"]
    return {f"{item['service']} on {item['host']}" for item in servers if item["fault"]}


def online_replicas(site: Site, host: str) -> set[tuple[str, ...]]:
    """Return the different sets of nodes on which queues run; none while a node is joining."""
    done = site.run(host, "rabbitmqctl", "--silent", "list_queues", "--vhost=flowctl", "online")
    lines = done.stdout.splitlines() if done.returncode == 0 else []
    return {tuple(sorted(line.strip("[]").split(", "))) for line in lines}


def await_health(admin: Administrator, hosts: Sequence[str]) -> None:
    """Wait until `status` reports no problem, and check that the servers agree."""
    site = admin.site
    for host in hosts:  # costs less CPU time than `status`, which would slow down the start
        site.sh(host, f"timeout {REJOIN_LIMIT} systemctl is-system-running --wait || true")
    until(lambda: not faults(admin), "all members work", timeout=REJOIN_LIMIT, pause=3)
    until(lambda: len(roles(site, hosts)) == len(hosts), "both standbys follow", pause=1)
    nodes = {tuple(map(member_files.node_of, hosts))}
    until(lambda: online_replicas(site, hosts[0]) == nodes, "queues have all replicas", pause=3)
    until(lambda: admin.attempt("status").returncode == 0, "status finds no problem", pause=3)
    servers = json.loads(admin.attempt("status", "-o", "json").stdout)["servers"]
    assert [item["host"] for item in servers if item["role"] == PRIMARY] == [primary(site, hosts)]
