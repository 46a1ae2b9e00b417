"""The settings of a member that change without a restart, also on servers that are in use."""

import json

from flowctl.features.hosts.rules.servers.configuration import NAME, POSTGRES_PORT

REVISION = 4
"""Increase it after a change of these settings; members with a lower one then get them."""
CHANGE = (
    "update the settings of the member, without a restart: fail over during large writes, "
    "copy a standby that is too far behind, always restart a failed server, stop RabbitMQ before "
    "Postgres at a shutdown, and let RabbitMQ 4 start with two of three nodes (the feature flag "
    "khepri_db, which cannot be disabled again)"
)

PATRONI: dict[str, object] = {
    # Only the synchronous standby is promoted, and it has every commit. With the default of
    # 1 MiB, uncommitted writes would prevent that.
    "maximum_lag_on_failover": 1 << 50,
}
POSTGRES: dict[str, object] = {
    # Commits may be waiting for a new copy, which by default first waits minutes for a checkpoint.
    "basebackup": {"checkpoint": "fast"},
}
"""Both are added to the settings that Patroni shares, unless the administrator has set them."""

TIMER = "flowctl-standby.timer"
_UNITS = "/etc/systemd/system"
_SCRIPT = "/usr/local/lib/flowctl-standby.sh"
_BROKER_SCRIPT = "/usr/local/lib/flowctl-broker.sh"
_HEADING = "# Written by `flowctl host install`, and again by `flowctl host upgrade`.\n"

COPY_STALE_STANDBY = f"""{_HEADING}\
# A standby whose next changes the primary has removed never catches up, and Patroni leaves it so.
# Commits then stop as soon as the other standby does. Takes the settings of Patroni, and a name.
query() {{
    timeout 20 runuser -u postgres -- psql --no-psqlrc --no-align --tuples-only --dbname "$1" \\
        --command "$2"
}}
ask_here() {{ query port={POSTGRES_PORT} "$1" 2>/dev/null; }}
ask_primary() {{ query "$primary dbname=postgres" "$1"; }}

# Only a standby that has applied all that it has, and has just failed to get more, waits for this.
position=$(ask_here "SELECT pg_last_wal_replay_lsn() FROM pg_stat_activity
    WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval'")
[ -n "$position" ] || exit 0
primary=$(ask_here 'SHOW primary_conninfo')
slot=$(ask_here 'SHOW primary_slot_name')
[ -n "$primary" ] || exit 0

# From Postgres 18 on, a lost slot serves no standby, not even a new copy. Patroni does not always
# notice that a slot was dropped, so it is also created here.
renewed=$(ask_primary "SELECT slot_name, pg_drop_replication_slot(slot_name),
        pg_create_physical_replication_slot(slot_name, true)
    FROM pg_replication_slots WHERE slot_name = '$slot' AND wal_status = 'lost' AND NOT active")
[ -z "$renewed" ] || echo "<4>the replication slot of this standby was lost, and is created again"

# A slot that Patroni has created again is not lost, but has no older changes either. The name of
# a file begins with eight digits for the timeline. Patroni permits pg_ls_dir for pg_rewind.
is_removed=$(ask_primary "SELECT '$position' < pg_current_wal_lsn() AND NOT EXISTS (
    SELECT FROM pg_ls_dir('pg_wal', false, false) AS file
    WHERE substr(file, 9) = substr(pg_walfile_name('$position'::pg_lsn + 1), 9))")
[ "$is_removed" = t ] || exit 0
echo "<4>this standby is too far behind, and copies the database again"
exec patronictl -c "$1" reinit --force {NAME} "$2"
"""

START_LAST_TWO_NODES = f"""{_HEADING}\
# After a power cut, two nodes of RabbitMQ 3 wait for the third, even if both saw it stop earlier.
# A single node is paused, so the third has nothing newer. The first of the two then loads its
# tables, as it would when the third returns. In all other cases, a person must decide.
[ "$(systemctl is-active rabbitmq-server)" = activating ] || exit 0
answer=$(timeout 60 rabbitmqctl eval 'Running = mnesia:system_info(running_db_nodes),
    Absent = mnesia:system_info(db_nodes) -- Running,
    Stopped = fun(Node) -> erpc:call(Node, mnesia_recover, get_mnesia_downs, []) end,
    length(Running) == 2 andalso length(Absent) == 1 andalso node() == lists:min(Running)
        andalso lists:all(fun(Node) -> Absent -- Stopped(Node) == [] end, Running)
        andalso mnesia:table_info(rabbit_durable_queue, where_to_read) == nowhere
        andalso rabbit_table:force_load().' 2>&1)
[ "$answer" != ok ] || echo "<4>RabbitMQ starts without the member that had stopped earlier"
"""


def shared_changes() -> list[str]:
    """Return the shared settings as `patronictl edit-config --set` takes them."""
    nested = {f"postgresql.{key}": value for key, value in POSTGRES.items()}
    return [f"{key}={json.dumps(value)}" for key, value in (PATRONI | nested).items()]


def files(name: str, patroni_file: str) -> dict[str, str]:
    """Return the files of the member with a name, by path."""
    restarted = f"{_HEADING}[Unit]\nStartLimitIntervalSec=0\n"
    return {
        f"{_UNITS}/etcd.service.d/flowctl-restart.conf": f"""{restarted}\
[Service]
# If tasks use up the memory, the kernel should end them first.
OOMScoreAdjust=-500
""",
        f"{_UNITS}/patroni.service.d/flowctl-restart.conf": f"""{restarted}\
Wants={TIMER}
[Service]
# Postgres recovers from the loss of one process; by default, systemd would stop Patroni, too.
OOMPolicy=continue
# When RabbitMQ stops, workers need Postgres to lease the calls whose messages return to the queues.
# With `Before=`, RabbitMQ would also wait for Patroni at a boot, which waits for other hosts.
ExecStop=-+/usr/bin/timeout 25 /bin/sh -c \\
    'while systemctl list-jobs --no-legend rabbitmq-server.service | grep -qw stop; \\
    do sleep 0.5; done'
""",
        _SCRIPT: COPY_STALE_STANDBY,
        _BROKER_SCRIPT: START_LAST_TWO_NODES,
        f"{_UNITS}/flowctl-standby.service": f"""{_HEADING}\
[Unit]
Description=flowctl standby: copies a stale database again, and starts a waiting RabbitMQ

[Service]
Type=oneshot
ExecStart=/bin/sh {_BROKER_SCRIPT}
ExecStart=/bin/sh {_SCRIPT} {patroni_file} {name}
TimeoutStartSec=180
SyslogLevel=notice
LogLevelMax=notice
""",
        f"{_UNITS}/{TIMER}": f"""{_HEADING}\
[Unit]
Description=flowctl standby: while Patroni runs
PartOf=patroni.service

[Timer]
# Longer than Patroni takes to stop Postgres for a copy, which the script would else begin again.
OnActiveSec=40
OnUnitInactiveSec=40
AccuracySec=1
""",
    }
