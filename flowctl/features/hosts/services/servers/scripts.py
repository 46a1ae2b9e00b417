"""The shell scripts that run as root on a host of the servers.

Each can be repeated after an interruption.

Secrets reach them on stdin, never as arguments.
"""

from flowctl.base.config.credentials import STORE
from flowctl.features.hosts.rules.servers import member_files
from flowctl.features.hosts.rules.servers.changes import FOLDER, REPLACED
from flowctl.features.hosts.rules.servers.configuration import (
    AMQP_PORT,
    NAME,
    POSTGRES_PEM,
    POSTGRES_PORT,
    RABBITMQ_FILE,
    RABBITMQ_PEM,
)

LOG = "/var/log/flowctl-servers.log"
SECRETS = f"{FOLDER}/secrets.json"

_PATH = 'export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"'
FUNCTIONS = f"""
{_PATH}
cd /

# Output goes to the log, so that a lost connection does not end a program halfway.
# The lock makes the next run wait for such a program.
logged() {{
    echo "+ $*" >>{LOG}
    "$@" >>{LOG} 2>&1 9>&-
}}
exec 9>/run/flowctl-servers.lock
flock 9

fail() {{
    echo "error: $1: $(grep . {LOG} | tail -n 1)" >&2
    echo "try: ${{2:-read {LOG} on the host}}, then repeat this command" >&2
    exit 1
}}

# put FILE OWNER MODE: replace a file with stdin, in one step
put() {{
    mkdir -p "$(dirname "$1")"
    (umask 077; cat >"$1.new")
    chown "$2" "$1.new"
    chmod "$3" "$1.new"
    sync "$1.new"
    mv -f "$1.new" "$1"
}}

newest_postgres() {{
    ls /usr/lib/postgresql/*/bin/initdb | cut -d/ -f5 | sort -n | tail -n 1
}}

postgres_version() {{
    pg_lsclusters --no-header | awk '$2 == "{NAME}" && $3 == {POSTGRES_PORT} {{print $1}}'
}}
"""

END_OF_INPUT = "end-of-input"
WITH_INPUT = f"""
input=$(cat)
# A lost connection looks like the end of stdin.
[ "${{input%{END_OF_INPUT}}}" != "$input" ]
given() {{ printf %s "${{input%{END_OF_INPUT}}}"; }}
{FUNCTIONS}"""

FACTS = f"""
{_PATH}
facts() {{ awk -v key="$1" '{{print "flowctl-fact", key, $0}}'; }}
exec 2>/dev/null
(. /etc/os-release; echo "$ID" | facts system; echo "$VERSION_ID" | facts version)
ls -d /run/systemd/system | facts systemd
awk '$1 == "MemTotal:" {{print $2}}' /proc/meminfo | facts memory
(hostname -f; uname -n) | facts hostname
(ip -o -4 address show scope global; ip -o -6 address show scope global) | facts address
ss -Hltn | awk '{{print $4}}' | facts listening
packages() {{
    dpkg-query -W -f '${{db:Status-Status}} ${{Package}}\\n' "$@" |
        awk '$1 != "not-installed" {{print $2}}'
}}
packages 'postgresql-[0-9]*' rabbitmq-server | facts package
packages patroni etcd-server | facts member-package
ls -d {member_files.FOLDER} | facts member-files
ls -d {member_files.ETCD_DATA}/member/wal | facts etcd
ls /var/lib/postgresql/*/*/PG_VERSION /etc/postgresql/*/*/postgresql.conf |
    awk -F/ '{{print $(NF-1)}}' | facts cluster
ls -d /var/lib/rabbitmq/mnesia/*@*/ | awk -F/ '!/-plugins-expand/ {{print $(NF-1)}}' | facts node
ls /etc/rabbitmq | facts rabbitmq
ls {FOLDER} | facts file
cat {FOLDER}/names | facts name
cat {FOLDER}/member | facts member
cat {FOLDER}/members | facts members
cat {FOLDER}/revision | facts revision
cat {FOLDER}/recovering | facts recovering
for file in {POSTGRES_PEM} {RABBITMQ_PEM}; do
    openssl x509 -in $file -outform DER | base64 -w 0 | facts certificate
done
"""

KEEP_SECRETS = f"""{WITH_INPUT}
install -d -m 700 {FOLDER}
[ -e {SECRETS} ] || given | put {SECRETS} root 600
sync {FOLDER}
"""
"""Stores the secrets on stdin, unless the host has some.

From then on, its servers count as ours.
"""

BEGIN_RECOVERY = f"""{WITH_INPUT}
if [ -e {SECRETS} ]; then
    [ ! -e {FOLDER}/member ] || logged systemctl disable --now patroni etcd || true
    logged systemctl stop rabbitmq-server 'postgresql@*-{NAME}.service' || true
    logged systemctl stop epmd.socket epmd.service || true  # it may get other addresses
    if ss -Hltn '( sport = {POSTGRES_PORT} or sport = {AMQP_PORT} )' | grep -q .; then
        fail "the former servers do not stop" "stop them"
    fi
    aside={REPLACED}/$(date -u +%Y%m%dT%H%M%SZ)
    install -d -m 700 {REPLACED} "$aside"
    cp -a {FOLDER} "$aside/secrets"
    rm -f {FOLDER}/complete {FOLDER}/postgres-created {FOLDER}/recovering
    # With this file, apt could start RabbitMQ, and that would create its user with an old password.
    [ ! -e {RABBITMQ_FILE} ] || mv {RABBITMQ_FILE} "$aside"
    if [ -e {FOLDER}/member ]; then
        for path in {member_files.PATRONI_FILE} {member_files.ETCD_FILE}; do
            [ ! -e $path ] || mv $path "$aside"
        done
        [ ! -e {member_files.ETCD_DATA} ] || mv {member_files.ETCD_DATA} "$aside/etcd"
    fi
    for file in /etc/postgresql/*/{NAME}/conf.d/*.conf; do
        [ ! -e "$file" ] || install -D -m 644 -t {FOLDER}/postgres-settings "$file"
    done
    for folder in /etc/postgresql/*/{NAME} /var/lib/postgresql/*/{NAME} \\
        /var/lib/rabbitmq/mnesia/*; do
        [ -e "$folder" ] || continue
        mkdir -p "$aside${{folder%/*}}"
        mv "$folder" "$aside$folder"
    done
    rm -f {FOLDER}/member {FOLDER}/members {FOLDER}/renewing {FOLDER}/revision
    systemctl reset-failed rabbitmq-server 2>/dev/null || true
fi
install -d -m 700 {FOLDER}
given | put {SECRETS} root 600
echo "$1" | put {FOLDER}/recovering root 600
sync {FOLDER}
"""
"""Takes the identity of a backup, and its secrets on stdin; earlier servers are moved aside."""
END_RECOVERY = f"rm -f {FOLDER}/recovering; sync {FOLDER}"

REPLACE_SECRETS = f"""{WITH_INPUT}
touch {FOLDER}/renewing
sync {FOLDER}
given | put {SECRETS} root 600
sync {FOLDER}
"""
"""Stores the secrets on stdin; this run or the next one renews the certificate."""

READ_SECRETS = f"echo; cat {SECRETS}"
READ_DAEMON_URLS = f"echo; awk 1 {STORE}/flowctl.state {STORE}/flowctl.broker 2>/dev/null || true"

WRITE_FILE = f"""{WITH_INPUT}
given | put "$@"
"""
"""Takes the path, the owner and the mode."""

INSTALL_PACKAGES = f"""{FUNCTIONS}
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
# A fresh host often installs updates by itself, and holds the locks of apt for some minutes.
patiently() {{
    for attempt in $(seq 100); do
        logged "$@" && return
        tail -n 4 {LOG} | grep -qE 'Could not get lock|lock was locked|is locked' || return 1
        [ "$attempt" != 1 ] || echo "waiting for another program that installs packages" >&2
        sleep 5
    done
    return 1
}}
logged systemctl daemon-reload
patiently dpkg --force-confold --configure --pending || true
# One broken source need not keep the others from being used.
patiently apt-get update || true
patiently apt-get install --yes --fix-broken --no-remove --no-install-recommends \\
    -o Dpkg::Options::=--force-confold "$@" || fail "apt cannot install $*"
"""
"""Takes the names of the packages."""

PUT_CERTIFICATE = f"""{WITH_INPUT}
touch {FOLDER}/renewing
given | put {POSTGRES_PEM} root:postgres 640
given | put {RABBITMQ_PEM} root:rabbitmq 640
# Open connections stay; new ones get the new certificate.
unit=postgresql@$(postgres_version)-{NAME}
if systemctl is-active --quiet "$unit"; then
    logged systemctl reload "$unit" || fail "Postgres did not load its certificate"
fi
if systemctl is-active --quiet rabbitmq-server; then
    logged rabbitmqctl eval 'ssl:clear_pem_cache().' || fail "RabbitMQ did not load its certificate"
fi
rm {FOLDER}/renewing
"""
"""Gives both servers the certificate and the key on stdin."""

CREATE_POSTGRES = f"""{FUNCTIONS}
if [ ! -e {FOLDER}/postgres-created ]; then
    version=$(newest_postgres)
    # What an interrupted attempt has left was never started.
    rm -rf "/etc/postgresql/$version/{NAME}" "/var/lib/postgresql/$version/{NAME}"
    logged pg_createcluster --port {POSTGRES_PORT} --locale C.UTF-8 --start-conf manual \\
        "$version" {NAME} -- --data-checksums || fail "Postgres cannot create its data directory"
    sync -f /etc/postgresql
    touch {FOLDER}/postgres-created
    sync {FOLDER}
fi
folder=/etc/postgresql/$(postgres_version)/{NAME}
if [ -d {FOLDER}/postgres-settings ]; then  # those of the servers that a recovery has replaced
    install -o postgres -g postgres -m 644 -t "$folder/conf.d" {FOLDER}/postgres-settings/*
    rm -r {FOLDER}/postgres-settings
fi
printf %s "$1" | put "$folder/conf.d/10-flowctl.conf" postgres:postgres 644
printf %s "$2" | put "$folder/pg_hba.conf" postgres:postgres 640
echo auto | put "$folder/start.conf" postgres:postgres 644
logged systemctl daemon-reload
"""
"""Takes the settings and the rules of access."""

START = f"""{FUNCTIONS}
unit=postgresql@$(postgres_version)-{NAME}
logged systemctl enable postgresql rabbitmq-server || fail "the servers cannot be enabled"
logged systemctl start postgresql "$unit" || fail "Postgres did not start" "journalctl -u $unit"
for attempt in $(seq 120); do
    logged pg_isready --port {POSTGRES_PORT} && break
    [ "$attempt" != 120 ] || fail "Postgres did not start" "read /var/log/postgresql on the host"
    sleep 1
done
remedy="read /var/log/rabbitmq on the host"
logged systemctl start rabbitmq-server || fail "RabbitMQ did not start" "$remedy"
for attempt in $(seq 120); do
    ss -Hltn 'sport = {AMQP_PORT}' | grep -q . && break
    [ "$attempt" != 120 ] || fail "RabbitMQ does not listen on port {AMQP_PORT}" "$remedy"
    sleep 1
done
"""

CREATE_DATABASE = f"""{WITH_INPUT}
sql() {{
    logged setsid --wait runuser -u postgres -- psql --no-psqlrc --port {POSTGRES_PORT} \\
        --set ON_ERROR_STOP=1 "$@" || fail "Postgres cannot create the database"
}}
sql <<'END'
SELECT 'CREATE ROLE {NAME} LOGIN CREATEROLE'
    WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{NAME}') \\gexec
SELECT 'CREATE DATABASE {NAME} OWNER {NAME}'
    WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = '{NAME}') \\gexec
END
# Without a terminal, psql reads the password from stdin. The server gets only a verifier.
given | sql --command '\\password {NAME}'
"""
"""Takes the password twice on stdin."""

SHARE_VERIFIERS = f"""{FUNCTIONS}
logged runuser -u postgres -- psql --no-psqlrc --port {POSTGRES_PORT} --dbname {NAME} \\
    --command 'GRANT SELECT (rolname, rolpassword) ON pg_authid TO {NAME}' ||
    fail "Postgres cannot let backups read the digests of passwords"
"""
"""The owner can set the password of each account anyway."""

RECORD = f"""{FUNCTIONS}
printf '%s\\n' "$@" | put {FOLDER}/names root 600
# The packages and the data of the servers must be on the disk before the record is.
[ -e {FOLDER}/complete ] || sync -f /usr /var/lib/postgresql /var/lib/rabbitmq
touch {FOLDER}/complete
sync {FOLDER}
"""
"""Takes the names that URLs have had."""
