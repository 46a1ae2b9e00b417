"""A colleague joins with an account file, cannot become the owner, and leaves."""

import json
import subprocess

import pytest

from flowctl.base.config import passwords
from tests.bare_hosts.administrator import Administrator
from tests.bare_hosts.machines import ADMIN, Site

HOST = "h1"
"""It carries everything, and is also the machine of the colleagues."""
INSTALL = ("host", "install", "@all", "--servers", HOST)
ACCOUNTS = {f"flowctl-{HOST}-{role}" for role in ("agent", "scheduler", "api")}
_CODE = """
import getpass, os, subprocess

def look(texts):
    places = ["/etc", "/run/credentials", "/var/lib/flowctl", "/var/log/flowctl"]
    places += ["/opt/flowctl/order.json", f"/proc/{os.getppid()}/environ"]
    def is_readable(text):
        search = ["grep", "-rqsF", "-D", "skip", "-f", "-", *places]
        return subprocess.run(search, input=text[::-1].encode()).returncode == 0
    return [getpass.getuser(), os.environ["KEY"], *map(is_readable, texts)]
"""
_CLOSE_LOGIN = """
usermod --expiredate 1 ana
sed -i '/ana@laptop/d' /root/.ssh/authorized_keys /home/*/.ssh/authorized_keys
"""


class Colleague:
    """An ordinary user of another machine than the administrator's, who has got one file."""

    def __init__(self, admin: Administrator, name: str, *options: str) -> None:
        self._admin = admin
        self._name = name
        admin.site.sh(HOST, f"useradd --create-home {name}")
        admin.run("user", "add", name, *options, "--out", f"{name}.toml")
        self.receive(f"{name}.toml", "--name", name)
        self.run("context", "use", name)

    def receive(self, file: str, *options: str) -> None:
        text = self._admin.site.sh(ADMIN, 'cat "$1"', str(self._admin.home / file))
        self.run("context", "import", *options, stdin=text)

    def attempt(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        login = ("runuser", "-u", self._name, "--", "/usr/local/bin/flowctl")
        return self._admin.site.run(HOST, *login, *words, stdin=stdin)

    def run(self, *words: str, stdin: str = "") -> str:
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"{' '.join(words)}:\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr


def recipe(**keys: object) -> str:
    processor = {"source": {"code": _CODE}, "sockets": {"look": "look"}}
    processor |= {"env": {"KEY": {"secret": "key"}}, **keys}  # type: ignore[dict-item]
    return json.dumps({"version": 1, "network": "orders", "processors": {"tasks": processor}})


def stored_passwords(site: Site) -> list[str]:
    """Return the passwords of the owner for both servers, and that of the agent."""
    order = json.loads(site.sh(HOST, "cat /opt/flowctl/order.json"))
    urls = (order["state"], order["broker"], order["accounts"]["agentd"]["state"])
    return [passwords.password_of(url) for url in urls]


def look(site: Site, colleague: Colleague) -> list[object]:
    """Return the user of a task, its secret, and whether it can read each stored password."""
    reversed_texts = [password[::-1] for password in stored_passwords(site)]  # calls are logged
    done = colleague.attempt("call", "tasks.look", "-", stdin=json.dumps(reversed_texts))
    assert done.returncode == 0, done.stderr
    return list(json.loads(done.stdout))


def query(site: Site, statement: str) -> set[str]:
    return set(site.sh(HOST, 'runuser -u postgres -- psql -At -c "$1"', statement).split())


@pytest.fixture(scope="module")
def ana(site: Site, admin: Administrator) -> Colleague:
    site.start(HOST)
    admin.run("host", "install", HOST, "--servers", HOST, "--api", HOST)
    (admin.home / "orders.yaml").write_text(recipe())
    admin.run("apply", "orders.yaml", "-y")
    colleague = Colleague(admin, "ana", "--role", "developer", "--network", "orders")
    colleague.run("secret", "set", "orders/key", "--wait", stdin="first")
    return colleague


def test_tasks_can_read_no_password(site: Site, ana: Colleague) -> None:
    user, *seen = look(site, ana)
    assert str(user).startswith("flowctl-app-")
    assert seen == ["first", False, False, False]
    connected = query(site, "SELECT usename FROM pg_stat_activity WHERE datname = 'flowctl'")
    assert ACCOUNTS - {f"flowctl-{HOST}-api"} <= connected <= ACCOUNTS
    api = site.sh(HOST, "systemctl cat flowctl-api | grep LoadCredential=flowctl.state")
    assert api.endswith("flowctl.host-api.state")


def test_somebody_leaves(site: Site, admin: Administrator, ana: Colleague) -> None:
    bob = Colleague(admin, "bob", "--role", "developer", "--network", "orders")
    old_passwords = stored_passwords(site)
    (old_authority,) = site.sh(HOST, "ls /home/bob/.config/flowctl/authority-*.pem").split()
    site.sh(HOST, _CLOSE_LOGIN)
    admin.run("user", "delete", "ana", "-y")
    assert ana.attempt("whoami").returncode != 0

    connections = "SELECT pid FROM pg_stat_activity WHERE datname = 'flowctl'"
    before = query(site, connections)
    admin.run("host", "passwd", "--disconnect", "--out", "new.env", "-y")
    assert not before & query(site, connections)
    assert not {*old_passwords} & {*stored_passwords(site)}
    assert site.run(HOST, "grep", "-rqF", stored_passwords(site)[0], "/var/lib/flowctl").returncode

    admin.run("secret", "new-key")
    admin.run("host", "install", "@all")
    admin.run("secret", "reencrypt")
    bob.run("secret", "set", "orders/key", "--wait", stdin="second")

    admin.run(*INSTALL, "--new-authority")
    assert look(site, bob)[1:4] == ["second", False, False]  # with the old authority
    admin.run("user", "passwd", "bob", "--out", "new.toml")
    bob.receive("new.toml", "--replace")
    assert old_authority not in site.sh(HOST, "cat /home/bob/.config/flowctl/config.toml")
    assert look(site, bob)[1] == "second"
    trusted = site.sh(
        HOST, "cat $(sed 's/.*sslrootcert=//' /etc/credstore/flowctl.host-agentd.state)"
    )
    assert trusted != site.sh(HOST, f"cat {old_authority}")
    assert "plan:" not in admin.run(*INSTALL).stderr


@pytest.mark.usefixtures("ana")
def test_the_accounts_end_with_their_host(site: Site, admin: Administrator) -> None:
    admin.run("host", "remove", HOST, "-y")
    assert not ACCOUNTS & query(site, "SELECT rolname FROM pg_roles")
    assert not ACCOUNTS & set(site.sh(HOST, "rabbitmqctl --silent list_users").split())
    assert "flowctl.host-" not in site.sh(HOST, "ls /etc/credstore")
