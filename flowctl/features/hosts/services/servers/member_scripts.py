"""The shell scripts that run as root on a member of replicated servers, as those of `scripts`."""

from flowctl.features.hosts.rules.servers.changes import FOLDER
from flowctl.features.hosts.rules.servers.configuration import (
    AMQP_PORT,
    ETCD_PORT,
    NAME,
    PATRONI_PORT,
    POSTGRES_PORT,
)
from flowctl.features.hosts.rules.servers.member_files import (
    AUTHORITY,
    PATRONI_FILE,
    PEMS,
    VERSION,
)
from flowctl.features.hosts.rules.servers.member_settings import REVISION, TIMER
from flowctl.features.hosts.services.servers.scripts import FUNCTIONS, LOG, WITH_INPUT

_MEMBER_FUNCTIONS = f"""
# await SECONDS COMMAND...: repeat a command until it succeeds
await() {{
    deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt "$deadline" ] || return 1
        sleep 1
    done
}}

etcd_control() {{
    ETCDCTL_API=3 etcdctl --endpoints https://127.0.0.1:{ETCD_PORT} --cacert {AUTHORITY} \\
        --cert {PEMS["etcd"]} --key {PEMS["etcd"]} "$@"
}}

await_etcd() {{
    await 120 logged etcd_control endpoint health ||
        fail "etcd has no majority" "journalctl -u etcd on each member, and check their firewalls"
}}

query() {{
    runuser -u postgres -- psql --no-psqlrc --port {POSTGRES_PORT} --no-align --tuples-only \\
        --command "$1" 2>>{LOG}
}}

is_copying() {{ grep -qsx pg_basebackup /proc/[0-9]*/comm; }}

# On a busy host, the tools of RabbitMQ sometimes fail to connect, so each use is repeated.
try_nodes() {{
    # `cluster_status` also waits for the other nodes. The second function is that of RabbitMQ 3.10.
    listed=$(rabbitmqctl eval 'try rabbit_nodes:list_members()
        catch error:undef -> rabbit_nodes:all() end.' 2>>{LOG}) || return
    nodes=$(echo "$listed" | grep -o "{NAME}@[^],' ]*")
}}

# Sets `nodes`.
read_nodes() {{ await 120 try_nodes || fail "RabbitMQ does not list its nodes"; }}

# count_queues NODE true|false: print the number of queues that have a replica there, or have none
count_queues() {{
    # For `list_queues`, the other nodes would have to reach a further port of this host.
    rabbitmqctl eval "length([Queue || Queue <- rabbit_amqqueue:list(),
        amqqueue:get_type(Queue) == rabbit_quorum_queue,
        lists:member('$1', maps:get(nodes, amqqueue:get_type_state(Queue))) == $2])." 2>>{LOG}
}}
"""
_FUNCTIONS = f"{FUNCTIONS}{_MEMBER_FUNCTIONS}"

NAME_MEMBER = f"""{FUNCTIONS}
install -d -m 700 {FOLDER}
echo "$1" | put {FOLDER}/member root 600
printf '%s\\n' $2 | put {FOLDER}/names root 600
printf '%s\\n' $3 | put {FOLDER}/members root 600
sync {FOLDER}
"""
"""Takes the name of the member, the names that URLs have had, and the names of all members."""

BEGIN_RENEWAL = f"touch {FOLDER}/renewing; sync {FOLDER}"
END_RENEWAL = f"rm -f {FOLDER}/renewing; sync {FOLDER}"

RELOAD = f"""{_FUNCTIONS}
if systemctl is-active --quiet patroni; then
    logged systemctl reload patroni || fail "Patroni did not load its files"
    logged query 'SELECT pg_reload_conf()' || true  # Patroni does that only in its next round
fi
if systemctl is-active --quiet rabbitmq-server; then
    # Connections between nodes have a cache of their own. If that has an expired certificate,
    # the tools cannot connect until Erlang notices the new file, within two minutes.
    await 150 logged rabbitmqctl eval 'ssl:clear_pem_cache(),
        gen_server:call(ssl_pem_cache_dist, {{unconditionally_clear_pem_cache, self()}}).' ||
        fail "RabbitMQ did not load its certificate"
fi
"""
"""Lets running servers load their certificates; etcd reads its own for each connection."""

TRUST = f"""{_FUNCTIONS}
wanted=$(printf %s "$1")
if [ "$2" = also ] && [ -e {AUTHORITY} ]; then
    case $(cat {AUTHORITY}) in
    *"$wanted"*) wanted=$(cat {AUTHORITY}) ;;
    *) wanted=$(cat {AUTHORITY}; echo "$wanted") ;;
    esac
fi
echo "$wanted" | put {AUTHORITY} root 644
# etcd reads that file only when it starts.
if ! cmp --silent {AUTHORITY} {FOLDER}/trusted && systemctl is-active --quiet etcd; then
    logged systemctl restart etcd || fail "etcd did not start" "journalctl -u etcd"
fi
put {FOLDER}/trusted root 600 <{AUTHORITY}
"""
"""Takes the certificate of the authority, and `also` or `only`."""

CONFIGURE_PATRONI = f"""{WITH_INPUT}
# The data keeps its version, also if a newer Postgres has been installed since.
version=$(ls -d /var/lib/postgresql/*/{NAME} 2>/dev/null | cut -d/ -f5)
[ -n "$version" ] || version=$(newest_postgres)
given | sed "s/{VERSION}/$version/" | put {PATRONI_FILE} root:postgres 640
if systemctl is-active --quiet patroni; then
    logged systemctl reload patroni || fail "Patroni did not load its settings"
fi
"""

ADD_SHARED_SETTINGS = f"""{_FUNCTIONS}
control() {{ patronictl -c {PATRONI_FILE} "$@"; }}
is_added() {{
    shared=$(control show-config) || return
    key=${{1%%=*}}
    echo "$shared" | grep -q "^ *${{key##*.}}:" || control edit-config --force --set "$1"
}}
for setting; do
    await 60 logged is_added "$setting" || fail "Patroni does not accept its settings"
done
"""
"""Takes `KEY=VALUE` for each setting; one that Patroni has keeps its value."""

ENABLE_KHEPRI = f"""{_FUNCTIONS}
if dpkg --compare-versions "$(dpkg-query -W -f '${{Version}}' rabbitmq-server)" ge 4; then
    await 120 logged rabbitmqctl enable_feature_flag --experimental khepri_db ||
        fail "RabbitMQ cannot enable khepri_db" "start RabbitMQ on all members, and try again"
fi
"""
"""Lets any two nodes start after a power cut; with Mnesia, both wait for the third.

RabbitMQ supports Khepri from release 4.0, although that release still calls the flag experimental.
"""

END_UPDATE = f"""{FUNCTIONS}
logged systemctl daemon-reload || fail "systemd did not load the units"
logged systemctl start {TIMER} || fail "{TIMER} did not start"
echo {REVISION} | put {FOLDER}/revision root 600
"""

RESTART_PATRONI = f"""{_FUNCTIONS}
# An orderly stop would end Postgres, too. After a kill, systemd starts Patroni again, and that
# continues with the running Postgres before its lock expires.
before=$(systemctl show --value --property MainPID patroni)
logged systemctl kill --kill-whom=main --signal KILL patroni || fail "Patroni does not run"
is_back() {{
    [ "$(systemctl show --value --property MainPID patroni)" != "$before" ] &&
        ss -Hltn 'sport = {PATRONI_PORT}' | grep -q .
}}
await 60 is_back || fail "Patroni did not start again" "journalctl -u patroni"
sleep 8  # two rounds of Patroni; in the first, it writes the settings of Postgres
"""
"""Lets Patroni read the addresses of etcd again, which a reload does not."""

NAME_STANDBY = f"""{_FUNCTIONS}
names() {{ query 'SHOW synchronous_standby_names'; }}
is_named() {{ [ "$(names)" != '*' ]; }}
has_one() {{ names | grep -qv '[*,]'; }}
set_count() {{
    logged patronictl -c {PATRONI_FILE} edit-config --force --set "synchronous_node_count=$1"
}}
if ! is_named; then
    {{ set_count 2 && await 60 is_named && set_count 1 && await 60 has_one; }} ||
        fail "Patroni does not choose a synchronous standby" "journalctl -u patroni"
fi
"""
"""For the primary. After a restart, the Patroni of Debian 12 lets any standby confirm commits, but
would promote the one that it has recorded. A change of their number makes it name that again."""

START = f"""{_FUNCTIONS}
for unit in "$@"; do
    systemctl is-enabled --quiet "$unit" || logged systemctl enable "$unit" ||
        fail "$unit cannot be enabled"
done
logged systemctl start --no-block "$@" || fail "the servers did not start"
"""
"""Takes units; it does not wait, because each needs those of the other members."""

AWAIT_NEW_ETCD = f"""{_FUNCTIONS}
await_etcd
# A new cluster first reports the version 3.0. Patroni would keep that, and use the wrong API.
has_version() {{
    logged python3 -c 'import http.client, json, ssl, sys
context = ssl.create_default_context(cafile="{AUTHORITY}")
context.load_cert_chain("{PEMS["etcd"]}")
etcd = http.client.HTTPSConnection("127.0.0.1", {ETCD_PORT}, timeout=10, context=context)
etcd.request("GET", "/version")
sys.exit(json.load(etcd.getresponse())["etcdcluster"] in ("not_decided", "3.0.0"))'
}}
await 120 has_version || fail "etcd does not reach all members" "journalctl -u etcd"
"""

DROP_PARTIAL_COPY = f"""{_FUNCTIONS}
# Patroni does not continue a copy that a power cut has interrupted. Its last file is pg_control.
if ! ls /var/lib/postgresql/*/{NAME}/global/pg_control >/dev/null 2>&1 && ! is_copying; then
    logged systemctl stop patroni
    rm -rf /var/lib/postgresql/*/{NAME}
fi
"""
"""For a new member."""

REPLACE_IN_ETCD = f"""{_FUNCTIONS}
await_etcd
members=$(etcd_control member list) || fail "etcd does not list its members"
# etcd refuses changes during the first seconds of a connection between members.
for id in $(echo "$members" | awk -F', ' -v kept=" $1 " '!index(kept, " " $4 " ") {{print $1}}'); do
    await 60 logged etcd_control member remove "$id" || fail "etcd cannot remove a member"
done
if [ -n "$2" ]; then
    await 60 logged etcd_control member add "$2" --peer-urls "$3" || fail "etcd cannot add $2"
fi
"""
"""Takes the URLs of the members that stay, and the name and the URL of a new one, if any."""

AWAIT_POSTGRES = f"""{_FUNCTIONS}
await_etcd
is_ready() {{
    while is_copying; do sleep 1; deadline=$((deadline + 1)); done
    [ "$(query "SELECT NOT pg_is_in_recovery()
        OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')")" = t ]
}}
copy="patronictl -c {PATRONI_FILE} reinit {NAME} $(cat {FOLDER}/member)"
await 180 is_ready || {{
    logged echo "it is not the primary, and follows none"
    fail "Postgres is not ready" "journalctl -u patroni; if the standby is too far behind: $copy"
}}
"""

ROLE = f"""{_FUNCTIONS}
[ "$(query 'SELECT pg_is_in_recovery()')" != f ] || echo flowctl-primary
"""

AWAIT_RABBITMQ = f"""{_FUNCTIONS}
listens() {{ ss -Hltn 'sport = {AMQP_PORT}' | grep -q .; }}
remedy="read /var/log/rabbitmq on the host, and check the firewalls of the members"
await 300 listens || fail "RabbitMQ does not listen on port {AMQP_PORT}" "$remedy"
if [ -n "$1" ]; then
    read_nodes
    if [ "$(echo "$nodes" | wc -l)" = 1 ]; then
        # It has no user that a client knows, and so no messages. Only a node without data joins.
        logged systemctl stop rabbitmq-server
        rm -rf /var/lib/rabbitmq/mnesia/*
        fail "RabbitMQ did not join $1" "$remedy"
    fi
fi
"""
"""Takes the node that a new one must have joined, if any."""

FORGET_NODES = f"""{_FUNCTIONS}
is_shrunk() {{
    logged rabbitmq-queues shrink "$1"
    [ "$(count_queues "$1" true)" = 0 ]
}}
read_nodes
for node in $nodes; do
    case " $1 " in *" $node "*) continue ;; esac
    # Forgetting a node shrinks the queues, too, but ignores those where that fails.
    await 120 is_shrunk "$node" || fail "some queues keep their replica on $node"
    await 120 logged rabbitmqctl forget_cluster_node "$node" || fail "RabbitMQ cannot forget $node"
done
"""
"""Takes the nodes that stay."""

GROW_QUEUES = f"""{_FUNCTIONS}
is_grown() {{
    logged rabbitmq-queues grow "$1" all
    [ "$(count_queues "$1" false)" = 0 ]
}}
await 300 is_grown "$1" || fail "some queues get no replica on $1"
"""
"""Takes a node."""
