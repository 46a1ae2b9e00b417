"""A preview reaches nothing of production: on a new host, without root, and after an upgrade.

These hosts cannot run containers; `tests/acceptance/test_apps_apart.py` tries those.
"""

import json
import re
import secrets
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import pytest

from tests.bare_hosts import downloads
from tests.bare_hosts.administrator import Administrator, timed
from tests.bare_hosts.machines import Site
from tests.support.cluster import until
from tests.support.previous_release import PREVIOUS
from tests.support.prying_shop import NOTHING, PLANTED, write_project

HOST = "h1"
INSTALL = ("host", "install", HOST, "--servers", HOST, "--slots", "6", "--api", HOST)
PREVIEW = ("--environment", "pr-1")
_FILES_OF_SERVICES = """
find /etc/credstore /run/credentials/flowctl-* /opt/flowctl/order.json /var/log/flowctl*/ \\
    /var/lib/flowctl-* /var/lib/flowctl/run /var/lib/flowctl/data/secret.keys -type f \\
    ! -name '*.status' ! -name '.*'
"""
_FILES_WITHOUT_ROOT = (
    "find /home/plain -name order.json -o -name secret.keys -o -name authorized_keys"
)
_LOGS_OF_SERVICES = "journalctl --no-pager; find /var/log/flowctl* -type f -exec cat {} +; ps axww"
_LOGS_WITHOUT_ROOT = "find /home/plain -name '*.log*' -type f -exec cat {} +; ps axww"
_ADD_PLAIN_USER = """
useradd --create-home --shell /bin/bash plain
cp -r /home/deploy/.ssh /home/plain
chown -R plain: /home/plain
"""
_ALLOW_USER = """
useradd --system --create-home --home-dir /srv/orders orders
echo 'allowed_users = ["orders"]' >> /etc/flowctl/config.toml
install -d -m 700 -o flowctl /srv/closed
echo 'def who(n): return n' > /srv/closed/work.py
mkdir -p /etc/systemd/system/flowctl-agentd.service.d
cat > /etc/systemd/system/flowctl-agentd.service.d/override.conf <<END
[Service]
CapabilityBoundingSet=CAP_CHOWN CAP_DAC_OVERRIDE CAP_KILL CAP_SETGID CAP_SETUID CAP_SYS_PTRACE
AmbientCapabilities=CAP_CHOWN CAP_DAC_OVERRIDE CAP_KILL CAP_SETGID CAP_SETUID CAP_SYS_PTRACE
SystemCallFilter=@setuid @chown
CacheDirectoryMode=0711
ReadWritePaths=/srv/orders
END
systemctl daemon-reload
systemctl restart flowctl-agentd
"""
"""What the manual of the previous release asks for `run_as`, and code that only the agent can read."""
_SCHEDULER_FAILS = f"""
cat > /usr/local/bin/fail-late <<'END'
readlink /opt/flowctl/current | grep -q ^{PREVIOUS.version} && exit 0
if mkdir /var/tmp/has-failed; then
    flowctl restart books/tasks
    until pgrep -U "$(stat -c %u /var/lib/flowctl/data/apps/*/home | grep ..... | paste -sd,)"; do sleep 1; done
    flowctl call books/tasks.add 1 > /var/tmp/has-failed/call
fi
exit 1
END
mkdir -p /etc/systemd/system/flowctl-schedulerd.service.d
printf '[Service]\\nExecStartPre=+/usr/bin/env -i PATH=/usr/local/bin:/usr/bin HOME=/root sh /usr/local/bin/fail-late\\n' \\
    > /etc/systemd/system/flowctl-schedulerd.service.d/fail.conf
systemctl daemon-reload
"""
"""The new scheduler fails to start, but only after the new agent has run a call as an app's user."""
_LEDGER = """
import getpass, os
def add(n):
    with open(os.environ["FLOWCTL_FILES"] + "/ledger", "a+") as file:
        file.write("x")
        return [getpass.getuser(), file.name, file.tell()]
"""


@pytest.fixture
def site() -> Iterator[Site]:
    with closing(Site(has_previous=True)) as made:
        made.start(HOST)
        yield made


@pytest.fixture
def admin(site: Site) -> Administrator:
    return Administrator(site)


@dataclass
class Shop:
    """The app that plants and pries, operated with one release of flowctl."""

    admin: Administrator
    program: Sequence[str] = ("flowctl",)

    def run(self, *words: str, stdin: str = "") -> str:
        folder = self.admin.site.shared / "shop"
        return self.admin.run(*words, program=self.program, folder=folder, stdin=stdin).stdout

    def call(self, task: str, *words: str, targets: object = None) -> Any:
        return json.loads(
            self.run(*words, "call", f"shop/{task}", "-", stdin=json.dumps(targets or {}))
        )

    def apply_production(self) -> None:
        write_project(self.admin.site.shared / "shop", of_build=NOTHING)
        self.run("apply", "shop:app", "-f", "production.yaml", "-y")
        self.run("secret", "set", "shop/bank-key", "--wait", stdin=PLANTED)

    def check_preview(self, of_host: str, flowctl: str) -> None:
        """The task and the build of a preview try all places and commands, and both apps work."""
        site = self.admin.site
        targets = self.call("plant")
        files = site.sh(HOST, of_host).split()
        targets["read"] += files
        targets["write"] += [*files, flowctl]

        waiting = self.run("-q", "send", "shop/who", "{}", "--delay", "1h").strip()
        commands = (["send", "who", "{}"], ["cancel", waiting, "-y"], ["ls", "calls"])
        clean = ["env", "-u", "FLOWCTL_PARENT_NETWORK", "-u", "FLOWCTL_ENVIRONMENT"]
        targets["run"] = [[*clean, flowctl, "-n", "shop", *words] for words in commands]

        write_project(site.shared / "shop", of_build=targets)
        self.run(*PREVIEW, "apply", "shop:app", "-y", "--wait")

        assert self.call("built", *PREVIEW) == []
        assert self.call("pry", *PREVIEW, targets=targets) == []
        version = NOTHING | {"run": [[flowctl, "--version"]]}
        assert len(self.call("pry", *PREVIEW, targets=version)) == 1
        assert self.call("who")["files"] != self.call("who", *PREVIEW)["files"]
        assert "cancelled" not in self.run("show", "call", waiting)

    def query_api(self, *paths: str) -> list[str]:
        name = f"reader-{secrets.token_hex(2)}"
        token = self.run("-q", "token", "add", name, "--role", "viewer").split()[-1]
        return json.loads(self.admin.site.sh(HOST, 'python3 -c "$@"', _GET, token, *paths))

    def check_outputs(self, logs_of_host: str, *, has_api: bool = True) -> None:
        """No output, log, report or reply of the API has the secret that production has printed."""
        listed = json.loads(self.run("-n", "shop", "ls", "calls", "-o", "json"))["items"]
        calls = [call["id"] for call in listed]

        # These must have the line with the secret, or the search would prove nothing.
        printed = {
            "show call": "".join(self.run("show", "call", call) for call in calls),
            "logs": self.run("-n", "shop", "logs"),
            "report": self.report(),
            "host": self.admin.site.sh(HOST, logs_of_host),
        }
        texts = {}
        if has_api:
            paths = [f"calls/{call}" for call in calls]
            printed["API calls"] = "".join(self.query_api("calls", *paths))
            printed["API logs"], texts["API"] = self.query_api("logs", "processors")
        assert [name for name, text in printed.items() if "the key is ***" not in text] == []

        for words in ("status -o json", "history", "errors", "events", "export", "db json"):
            done = self.admin.run("-n", "shop", *words.split())
            texts[words] = done.stdout + done.stderr
        assert [name for name, text in texts.items() if not text.strip()] == []

        assert [name for name, text in (printed | texts).items() if PLANTED in text] == []
        assert "cannot answer" not in printed["host"]

    def report(self) -> str:
        file = self.admin.site.shared / "report.zip"
        self.run("report", "--payloads", "--out", str(file))
        with zipfile.ZipFile(file) as report:
            texts = [report.read(name).decode(errors="replace") for name in report.namelist()]
        file.unlink()
        return "".join(texts)


_GET = """
import json, sys, urllib.request
def get(path):
    login = {"Authorization": f"Bearer {sys.argv[1]}"}
    request = urllib.request.Request(f"http://127.0.0.1:8080/v1/{path}", headers=login)
    return urllib.request.urlopen(request).read().decode()
print(json.dumps([get(path) for path in sys.argv[2:]]))
"""


def check_users_of_daemons(site: Site) -> None:
    pids = "$(systemctl show -P MainPID flowctl-agentd flowctl-schedulerd flowctl-api)"
    users = site.sh(HOST, f"ps -o user:32= -p $(echo {pids} | tr ' ' ,)").split()
    assert sorted(users) == ["flowctl", "flowctl-api", "flowctl-scheduler"]


def test_a_new_host_keeps_apps_apart_also_without_root(site: Site, admin: Administrator) -> None:
    shop = Shop(admin)
    admin.run(*INSTALL)
    shop.apply_production()

    shop.check_preview(_FILES_OF_SERVICES, "/usr/local/bin/flowctl")
    assert shop.call("who")["uid"] != shop.call("who", *PREVIEW)["uid"]
    check_users_of_daemons(site)
    shop.check_outputs(_LOGS_OF_SERVICES)
    assert "schedulerd" in admin.run("logs", "schedulerd").stdout

    site.sh(HOST, _ADD_PLAIN_USER)
    admin.run("host", "remove", HOST, "-y")
    admin.run("host", "install", f"plain@{HOST}", "--slots", "6", "--scheduler")

    shop.check_preview(
        _FILES_WITHOUT_ROOT, site.sh(HOST, "readlink -f /home/plain/.local/bin/flowctl")
    )
    assert shop.call("who")["uid"] == int(site.sh(HOST, "id -u plain"))
    shop.check_outputs(_LOGS_WITHOUT_ROOT, has_api=False)


def apply_recipe(shop: Shop, network: str, **keys: object) -> None:
    processor = {"source": {"code": _LEDGER}, "sockets": {"add": "add"}, **keys}
    recipe = {"version": 1, "network": network, "processors": {"tasks": processor}}
    shop.run("apply", "-", "-y", "--wait", stdin=json.dumps(recipe))


def add_to_ledgers(shop: Shop) -> list[Any]:
    return [json.loads(shop.run("call", f"{app}/tasks.add", "1")) for app in ("orders", "books")]


def test_an_upgrade_keeps_users_and_files_and_can_return(site: Site, admin: Administrator) -> None:
    old = Shop(admin, [downloads.install_previous(site.shared / "previous"), "-P", "-m", "flowctl"])
    shop = Shop(admin)
    admin.run(*INSTALL, program=old.program)
    site.sh(HOST, _ALLOW_USER)
    old.apply_production()
    apply_recipe(old, "orders", run_as="orders")
    apply_recipe(old, "books")
    apply_recipe(
        old, "closed", source={"path": "/srv/closed", "module": "work"}, sockets={"who": "who"}
    )
    (_, of_orders, _), (_, of_books, _) = add_to_ledgers(old)
    old.call("plant")

    with timed("refused upgrade"):
        refused = admin.attempt("host", "upgrade", "-y")
    assert refused.returncode, refused.stderr
    assert re.search("closed/tasks would not work .*cannot open /srv/closed", refused.stderr)
    assert "app_users" in refused.stderr
    assert add_to_ledgers(old) == [["orders", of_orders, 2], ["flowctl", of_books, 2]]

    site.sh(HOST, "chmod 755 /srv/closed")
    site.sh(HOST, _SCHEDULER_FAILS)
    failed = admin.attempt("host", "upgrade", "-y")
    assert "returned to the earlier version" in failed.stdout, failed.stdout + failed.stderr
    assert "HTTP API" not in failed.stdout
    assert PREVIOUS.version in site.sh(HOST, "readlink /opt/flowctl/current")
    site.sh(HOST, "systemctl restart flowctl-api")
    assert "books" in shop.query_api("processors")[0]
    assert "flowctl-app-" in site.sh(HOST, "cat /var/tmp/has-failed/call")
    assert add_to_ledgers(shop) == [["orders", of_orders, 3], ["flowctl", of_books, 4]]
    site.sh(HOST, "echo 'exit 0' > /usr/local/bin/fail-late")

    with timed("upgrade"):
        upgraded = admin.run("host", "upgrade", "-y")
    orders, (user, *books) = add_to_ledgers(shop)
    assert (orders, books) == (["orders", of_orders, 4], [of_books, 5])
    assert user.startswith("flowctl-app-")
    assert site.sh(HOST, "cat /etc/flowctl/config.toml") == 'app_users = ["orders=orders"]'

    shop.check_preview(_FILES_OF_SERVICES, "/usr/local/bin/flowctl")
    check_users_of_daemons(site)
    shop.check_outputs(_LOGS_OF_SERVICES)

    rotation = re.findall(r"try: (flowctl (?:host passwd|secret new-key).*)", upgraded.stderr)
    assert len(rotation) == 2, upgraded.stderr
    for command in rotation:
        admin.run("-ec", command.replace("passwd", "passwd -y"), program=["sh"])
    until(
        lambda: admin.listing("schedulers")[0]["role"] == "leader", "the scheduler leads", pause=2
    )
    assert shop.call("plant")
