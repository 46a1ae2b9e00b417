"""The only host of the servers is destroyed, and the commands of the manual bring the cluster back.

The tests are one story: each continues with the cluster that the one before has left.
"""

import gzip
import json
import re
import shlex
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.bare_hosts import downloads
from tests.bare_hosts.administrator import Administrator, timed
from tests.bare_hosts.chat import Chat
from tests.bare_hosts.machines import ADMIN, Site
from tests.support.cluster import until
from tests.support.command import ROOT

BACKUPS = "/var/backups/flowctl"
SECRET = "the-payment-key"
RECIPE = """
version: 1
network: shop
processors:
  pay:
    source: {code: "import os\\ndef pay(order): print('paid'); return f'{order} ' + os.environ['KEY'][::-1]"}
    env: {KEY: {secret: key}}
    sockets: {pay: pay}
"""
_COLLEAGUE = "h3"
"""The machine of the colleague and of a sender; it has none of the administrator's files."""
_POINT_NAME = 'sed "/\\s$1$/d" /etc/hosts > /tmp/hosts; echo "$2 $1" >> /tmp/hosts; cat /tmp/hosts > /etc/hosts'
_TIMER_OVERRIDE = "/etc/systemd/system/flowctl-backup.timer.d"
_FIRE_SOON = f"""
mkdir {_TIMER_OVERRIDE}
date -d '+10 seconds' '+[Timer]%nOnCalendar=%F %T%nAccuracySec=1s' > {_TIMER_OVERRIDE}/soon.conf
systemctl daemon-reload
systemctl restart flowctl-backup.timer
"""
"""Adds a time to the timer; the hosts share the clock of this machine, which cannot be set."""


def manual(beginning: str) -> list[str]:
    """Return the words of a command on the page for a lost host."""
    page = (ROOT / "docs/guides/lost-host.md").read_text()
    line = re.search(rf"^{re.escape(beginning)}.*", page, re.MULTILINE)
    assert line, beginning
    return shlex.split(line[0])


def as_colleague(site: Site, script: str) -> str:
    return site.sh(_COLLEAGUE, 'exec runuser -l ana -c "$1"', script)


def make_cluster(site: Site, admin: Administrator) -> None:
    """Install a cluster with a secret, a channel, a colleague, a sender and a waiting call."""
    site.start("h1", "h2", "h3")
    plan = admin.run("host", "install", "h1", "h2", "h3", "--servers", "h1").stderr
    assert f"h3    back up twice an hour into {BACKUPS}, for 14 days" in plan
    assert f"keep a copy of {recovery_keys(admin)} away from the hosts" in plan
    (admin.home / "shop.yaml").write_text(RECIPE)
    admin.run("apply", "shop.yaml")
    admin.run("secret", "set", "shop/key", stdin=SECRET)
    Chat(admin).subscribe()
    admin.run("host", "passwd", "-y")  # the first passwords are not the ones to restore
    admin.run("user", "add", "ana", "--role", "operator", "--network", "shop", "--out", "ana.toml")
    site.sh(_COLLEAGUE, "useradd --create-home ana")
    as_colleague(site, f"echo {shlex.quote((admin.home / 'ana.toml').read_text())} > ana.toml")
    as_colleague(site, "flowctl context import ana.toml --name ana && flowctl context use ana")
    site.sh(_COLLEAGUE, "cp /etc/credstore/flowctl.state /etc/credstore/flowctl.broker /root")


def recovery_keys(admin: Administrator) -> Path:
    return admin.home / ".local/share/flowctl/recovery.keys"


def leave_work_and_back_up(site: Site, admin: Administrator, order: str) -> str:
    """Let a call wait in RabbitMQ, and run what the timer starts; return the ID of the call."""
    admin.run("stop", "processor", "shop/pay", "--wait")
    call = admin.run("send", "shop/pay.pay", json.dumps(order)).stdout.strip()
    site.sh("h3", "systemctl start $(systemctl show --value -p Unit flowctl-backup.timer)")
    return call


def point_name(site: Site, messages: str) -> None:
    """Follow the advice of a recovery about DNS."""
    advice = re.search(r"try: point (\S+) at (\S+) in DNS", messages)
    assert advice, messages
    site.sh(_COLLEAGUE, _POINT_NAME, *advice.groups())


def replace_name(site: Site, messages: str) -> None:
    """Run the command that a recovery has printed for the files of clients."""
    advice = re.search(r"(sed -i .*) \"\$\(flowctl config path\)\"", messages)
    assert advice, messages
    as_colleague(site, advice[0])
    site.sh(_COLLEAGUE, f"{advice[1]} /root/flowctl.state /root/flowctl.broker")


def check_cluster(site: Site, admin: Administrator, hosts: list[str], servers: str) -> None:
    """Check that hosts, the secret, the channel, the colleague and the sender work."""
    admin.run("start", "processor", "shop/pay", "--wait")
    agents = {agent["name"]: agent["status"] for agent in admin.listing("agents")}
    assert agents == dict.fromkeys(hosts, "running")
    roles = [scheduler["role"] for scheduler in admin.listing("schedulers")]
    assert sorted(roles) == ["leader", "standby"]
    rows = json.loads(admin.run("top", "hosts", "-o", "json").stdout)["items"]
    assert [row["name"] for row in rows if row["postgres"] == row["rabbitmq"] == "single"] == [
        servers
    ]
    assert [row["name"] for row in rows if row["backup_at"]] == ["h3"]
    assert json.loads(as_colleague(site, "flowctl call pay.pay 1")) == f"1 {SECRET[::-1]}"
    urls = "FLOWCTL_STATE=@/root/flowctl.state FLOWCTL_BROKER=@/root/flowctl.broker"
    assert json.loads(site.sh(_COLLEAGUE, f"{urls} flowctl call shop/pay.pay 2")).startswith("2 ")
    began = time.time()
    admin.run("alerts", "test")
    assert Chat(admin).lines("tests this channel", since=began)
    status = json.loads(admin.run("status", "-o", "json").stdout)
    assert status["backup"]["host"] == "h3"
    assert not [note for note in status["notes"] if "backup" in note]
    assert "no password" not in admin.run("doctor").stdout


def result_of(admin: Administrator, call: str) -> str:
    return str(json.loads(admin.run("result", call, "--wait").stdout))


@pytest.fixture(scope="module")
def cluster(site: Site, admin: Administrator) -> None:
    make_cluster(site, admin)


@pytest.mark.usefixtures("cluster")
def test_backups_are_on_and_closed_to_tasks(site: Site, admin: Administrator) -> None:
    assert "15,45:00 UTC" in site.sh("h3", "systemctl show flowctl-backup.timer")
    assert re.search(
        r"backups +ok +the last good backup is .* old, on h3", admin.run("doctor").stdout
    )
    for path in (BACKUPS, "/etc/credstore/flowctl-backup.job", "/etc/credstore/flowctl.state"):
        done = site.run("h3", "runuser", "-u", "flowctl", "--", "grep", "-r", ".", path)
        assert "Permission denied" in done.stderr
    first = site.sh("h3", f"ls {BACKUPS}/*")
    site.sh("h3", _FIRE_SOON)
    until(lambda: site.sh("h3", f"ls {BACKUPS}/*.backup") != first, "the timer has fired", pause=2)
    site.sh("h3", f"rm -r {_TIMER_OVERRIDE}; systemctl daemon-reload")
    newest = site.sh("h3", f"ls {BACKUPS}/* | tail -n 1")
    packed = subprocess.run(site.command("h3", "cat", newest), capture_output=True, check=True)
    text = gzip.decompress(packed.stdout).decode()
    url = site.sh("h3", "cat /etc/credstore/flowctl.state")
    password = url.partition("@")[0].rpartition(":")[2]
    assert '"ana"' in text
    for secret in (password, SECRET, "SCRAM-SHA-256", "PRIVATE KEY", "flowctl-private-key"):
        assert secret not in text


@pytest.mark.usefixtures("cluster")
def test_a_survivor_takes_over(site: Site, admin: Administrator) -> None:
    recover = [*manual("flowctl host recover --servers h2")[1:], "-y"]
    waiting = leave_work_and_back_up(site, admin, "waiting")
    admin.run("agent", "drain", "h1", "--move", "--wait")
    admin.run("start", "processor", "shop/pay", "--wait")
    assert result_of(admin, waiting).startswith("waiting ")
    assert "the database on h1 still answers" in admin.attempt(*recover).stderr
    site.remove("h1")
    hosts = json.loads(admin.attempt("host", "status", "-o", "json").stdout)["items"]
    assert [host["done"] for host in hosts] == ["failed", "runs", "runs"]
    refused = admin.attempt("host", "install", "h2", "h3", "--servers", "h2")
    assert "Move h2, h3 into an empty cluster?" in refused.stderr
    with timed("recovery onto a survivor"):
        messages = admin.run(*recover).stderr
    assert "lost: all since" in messages
    assert "repeated: 1 message" in messages
    assert re.search(r"h[23]: lost: the records of at least 1 call .*shop/pay.pay: 1", messages)
    assert "warning: the accounts ana, and whoever" in messages
    replace_name(site, messages)
    check_cluster(site, admin, ["h2", "h3"], servers="h2")
    assert result_of(admin, waiting).startswith("waiting ")
    assert "they work" in admin.attempt(*recover).stderr


@pytest.mark.usefixtures("cluster")
def test_a_new_host_takes_over_with_only_the_key(site: Site, admin: Administrator) -> None:
    recover = [*manual("flowctl host recover --servers h4")[1:], "-y"]
    waiting = leave_work_and_back_up(site, admin, "later")
    site.remove(*({"h1", "h2"} & set(site.hosts)))
    site.start("h4")
    deputy = Administrator(site, "deputy")
    assert "needs the recovery key" in deputy.attempt(*recover).stderr
    shutil.copy(recovery_keys(admin), deputy.home)
    interrupted = deputy.attempt(*recover, FLOWCTL_FAILPOINT="hosts.restored:kill")
    assert interrupted.returncode == 128 + signal.SIGKILL, interrupted.stderr
    assert "is incomplete" in deputy.attempt("host", "install", "h4", "--servers", "h4").stderr
    point_name(site, deputy.run(*recover).stderr)
    check_cluster(site, deputy, ["h3", "h4"], servers="h4")
    assert result_of(deputy, waiting).startswith("later ")


@pytest.mark.skipif(
    downloads.codename() != "bookworm", reason="the hosts have this machine's release"
)
def test_the_servers_move_from_debian_12_to_13(site: Site) -> None:
    if site.hosts:
        site.remove(*site.hosts)
        site.sh(ADMIN, "rm ~/.ssh/known_hosts")
    admin = Administrator(site, "upgrading")
    make_cluster(site, admin)
    site.sh("h1", "echo 'work_mem = 7MB' > /etc/postgresql/15/flowctl/conf.d/20-local.conf")
    admin.run("stop", "processor", "shop/pay", "--wait")
    waiting = admin.run("send", "shop/pay.pay", '"upgraded"').stdout.strip()
    admin.run(*manual("flowctl agent stop")[1:])
    until(
        lambda: {agent["status"] for agent in admin.listing("agents")} == {"stopped"}, "agents stop"
    )
    site.sh(ADMIN, shlex.join(manual("ssh h3")))
    with timed("upgrade of Debian"):
        assert site.upgrade_system("h1") == ["rabbitmq-server"]
    with timed("recovery onto the same host"):
        admin.run(*manual("flowctl host recover --servers h1")[1:], "-y")
    assert "Postgres 17" in admin.run("doctor").stdout
    assert site.sh("h1", "dpkg --audit") == ""
    assert site.sh("h1", "cd /; runuser -u postgres -- psql -At -c 'SHOW work_mem'") == "7MB"
    assert (
        site.sh("h1", "cat /var/lib/flowctl-replaced/*/var/lib/postgresql/*/*/PG_VERSION") == "15"
    )
    check_cluster(site, admin, ["h1", "h2", "h3"], servers="h1")
    assert result_of(admin, waiting).startswith("upgraded ")
