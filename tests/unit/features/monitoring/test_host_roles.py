"""The list of hosts shows what each host runs beside its agent."""

from flowctl.features.monitoring.services import hosts
from flowctl.features.monitoring.text.hosts import host_table
from flowctl.model.cluster.backups import AUTOMATIC, BackupRecord
from flowctl.model.cluster.hosts import Host
from flowctl.model.cluster.servers import POSTGRES, PRIMARY, RABBITMQ, SILENT, STANDBY, Member
from flowctl.services.control import Control
from tests.support.stores import beat


def test_servers_schedulers_and_backups_are_shown_at_their_hosts(control: Control) -> None:
    now = control.clock.now()
    for name in ("h1", "h2"):
        beat(control.store, name)
    control.store.hosts.put([Host(address="me@10.0.0.2", agent="h2")])
    control.store.backups.put(BackupRecord(kind=AUTOMATIC, host="10.0.0.2", since=now, good_at=now))
    control.store.scheduling.acquire("h1#a", 1e6)
    members = [
        Member(service=POSTGRES, host="h1.example.org", role=PRIMARY),
        Member(service=POSTGRES, host="10.0.0.2:5433", role=STANDBY, lag=2**30),
        Member(service=POSTGRES, host="db3", fault=SILENT),
        Member(service=RABBITMQ, host="h1"),
    ]
    table = host_table(hosts.list_hosts(control, members), now)
    roles = [(row["postgres"], row["rabbitmq"], row["scheduler"]) for row in table.items]
    assert roles == [("primary", "single", "leader"), ("lagging", "", "")]
    assert [bool(row["backup_at"]) for row in table.items] == [False, True]
    assert table.footer == "without an agent: Postgres on db3 (silent)"
