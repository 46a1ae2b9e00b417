"""New passwords and certificates on real hosts, with servers that require TLS and client certificates."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import psycopg2
import pytest

from flowctl.base.clock import within
from flowctl.base.config import passwords
from flowctl.base.config.addresses import with_login
from flowctl.base.config.settings import known_contexts, load
from flowctl.base.config.url_files import files_in, without_files
from flowctl.broker.connect import open_broker
from flowctl.errors import Denied, Unavailable
from flowctl.features.hosts.services import host_logins, host_passwords
from flowctl.features.monitoring.services import certificates
from flowctl.state.store import open_store
from tests.servers import postgres
from tests.servers.authority import Authority
from tests.servers.ports import free_port
from tests.servers.postgres import PostgresServer
from tests.servers.rabbitmq import PASSWORD, RabbitServer
from tests.support.cluster import Cluster, until
from tests.support.needs import need
from tests.support.remote_hosts import NAMES, Load, RemoteHosts, flowctl, outcomes, running_workers

pytestmark = pytest.mark.slow("ssh")


USER = "keeper"
ACCOUNTS = ("far-h1-agent", "far-h1-scheduler", "far-h2-agent")


@dataclass
class Site:
    """A cluster of two hosts, and its operator with the context `prod`."""

    cluster: Cluster
    hosts: RemoteHosts
    database: PostgresServer
    rabbit: RabbitServer

    @property
    def records(self) -> str:
        """The URL of the database for its superuser."""
        return self.database.url_of("far")

    def workers(self) -> set[int]:
        """Return the pids of the workers, when both run."""
        with self.cluster.control() as control:
            return running_workers(control.store)

    def urls(self) -> tuple[str, str]:
        """Return the URLs as they are written in the context."""
        context = known_contexts(self.cluster.settings.paths.config)["prod"]
        return context.state, context.broker

    def passwd(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.invoke("host", "passwd", "-y", "-o", "json", *words)

    def files(self) -> dict[Path, bytes]:
        """Return the content of all files with passwords."""
        paths, places = self.cluster.settings.paths, [self.hosts.place(name) for name in NAMES]
        files = [paths.config, paths.passwords]
        files += [at / name for at in places for name in ("order.json", "home/data/passwords.json")]
        return {file: file.read_bytes() for file in files if file.exists()}

    def account_urls(self, host: str) -> list[str]:
        """Return the URLs of the daemons of a host, with the certificates of this machine."""
        order = json.loads((self.hosts.place(host) / "order.json").read_text())
        return [
            with_login(own, passwords.user_of(url), passwords.password_of(url))
            for urls in order["accounts"].values()
            for own, url in zip(self.urls(), (urls["state"], urls["broker"]), strict=True)
        ]

    def consumers(self) -> set[str]:
        """Return the connections by which workers consume."""
        return {
            key
            for user in ACCOUNTS
            for key, name in self.rabbit.connections(user).items()
            if "worker" in name and "consume" in name
        }

    def cut(self) -> None:
        """Close all connections of the daemons, and wait until the workers consume again."""
        before = self.consumers()
        assert before
        self.database.query(
            f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename IN {ACCOUNTS}"
        )
        for user in ACCOUNTS:
            self.rabbit.disconnect(user)
        until(lambda: len(self.consumers() - before) == len(before), "the workers consume again")

    def serves(self, name: str) -> None:
        """Check that new calls are recorded, agents report and the scheduler leads."""
        with self.cluster.control() as control:
            store, now = control.store, control.clock.now()
            lease = store.scheduling.lease()
            with Load(self.hosts, name).send_load(self.cluster.env) as calls:
                until(lambda: all(a.heartbeat_at > now for a in store.fleet.agents()), "heartbeats")
                until(lambda: store.scheduling.lease() != lease, "the scheduler renews its lease")
        calls.check(self.records)


@pytest.fixture(scope="module")
def site(rabbit_server: RabbitServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    need(postgres.is_installed(), "Postgres")
    folder = tmp_path_factory.mktemp("passwd")
    authority = Authority(folder / "authority")
    server, (own, key) = authority.issue("server"), authority.issue("client")
    with ExitStack() as stack:
        database = stack.enter_context(closing(PostgresServer()))
        database.require_tls(authority.certificate, *server)
        database.start()
        database.query(f"CREATE ROLE {USER} LOGIN CREATEROLE PASSWORD '{PASSWORD}'")
        database.query(f"CREATE DATABASE far OWNER {USER}")
        state = (
            f"postgresql://{USER}:{PASSWORD}@127.0.0.1:{database.port}/far?sslmode=verify-full"
            f"&sslrootcert={authority.certificate}&sslcert={own}&sslkey={key}"
        )
        port = stack.enter_context(rabbit_server.tls(authority.certificate, *server))
        plain = stack.enter_context(rabbit_server.administrator(USER))
        broker = plain.replace("amqp:", "amqps:").replace(f":{rabbit_server.port}/", f":{port}/")
        broker += f"?cacertfile={authority.certificate}&certfile={own}&keyfile={key}"
        stack.callback(rabbit_server.unmanage)
        hosts = stack.enter_context(closing(RemoteHosts(folder)))
        (folder / "here").mkdir()
        config = folder / "here/config.toml"
        config.touch(0o600)
        config.write_text(
            f'context = "prod"\n[contexts.prod]\nstate = "{state}"\nbroker = "{broker}"\n'
        )
        env = hosts.environment | {"FLOWCTL_MANAGEMENT": rabbit_server.manage()}
        cluster = Cluster(folder / "here", env=env)
        cluster.flowctl("db", "migrate")
        hosts.install(cluster.env)
        cluster.flowctl("apply", str(hosts.recipe), "--wait", "-y")
        yield Site(cluster, hosts, database, rabbit_server)


def accepts(url: str) -> bool:
    """Return whether a server accepts the password in a URL."""
    try:
        host_logins.log_in(url)
    except Denied:
        return False
    return True


def is_refused(url: str, reason: str) -> bool:
    """Check that a connection fails; return whether the reason was known within a short time."""
    is_broker = url.startswith("amqp")
    with (
        closing(open_broker(url, connect_timeout=0.3) if is_broker else open_store(url)) as server,
        within(None if is_broker else 0.3),
        pytest.raises(Unavailable) as caught,
    ):
        server.check()
    return reason in caught.value.message.lower()


def test_both_servers_require_a_client_certificate_and_are_verified(
    site: Site, tmp_path: Path
) -> None:
    settings, stranger = load(site.cluster.env), Authority(tmp_path / "stranger")
    assert {found.name for found in certificates.in_use(settings)} == {
        "certificate of the database", "client certificate for the database",
        "certificate of the broker", "client certificate for the broker",
    }  # fmt: skip
    trusted = str(site.hosts.folder / "authority/authority.pem")

    state, broker = site.urls()
    for url, reason in (
        (state.partition("&sslcert")[0], "requires a valid client certificate"),
        (state.replace("verify-full", "disable"), "no encryption"),
        (state.replace(trusted, str(stranger.certificate)), "certificate verify failed"),
        (broker.partition("&certfile")[0], "certificate required"),
        (broker.replace(trusted, str(stranger.certificate)), "certificate verify failed"),
    ):
        until(partial(is_refused, url, reason), f"refused with: {reason}")


def test_nothing_changes_in_a_dry_run_or_if_a_host_would_be_locked_out(site: Site) -> None:
    before, (first, second) = site.files(), map(site.hosts.address, NAMES)
    rehearsed = site.passwd("--dry-run")
    assert (rehearsed.returncode, outcomes(rehearsed)) == (0, {"h1": "ready", "h2": "ready"})
    assert f"would change the passwords of postgresql://{USER}@127.0.0.1" in rehearsed.stderr

    nobody = f"127.0.0.1:{free_port()}"
    away = site.passwd(first, second, nobody)
    assert (away.returncode, outcomes(away)[nobody]) == (5, "failed")
    forgotten = site.passwd(second)
    assert forgotten.returncode == 5
    assert "agent h1, scheduler h1 would not get new passwords" in forgotten.stderr
    assert site.files() == before

    # A host that fails after the check.
    obstacle = site.hosts.place("h2") / "home/data/passwords.json"
    obstacle.mkdir()
    late = site.passwd()
    obstacle.rmdir()
    assert (late.returncode, outcomes(late)) == (5, {"h1": "ready", second: "failed"})
    host_passwords.check_complete(load(site.cluster.env))
    assert all(map(accepts, site.urls()))


def test_an_interrupted_change_is_completed_and_no_call_is_dropped(site: Site) -> None:
    cluster, old, printed = site.cluster, site.urls(), []

    def interrupt(point: str) -> list[bool]:
        env = cluster.env | {"FLOWCTL_FAILPOINT": f"{point}:kill"}
        done = flowctl(None, env, "host", "passwd", "-y")
        assert done.returncode == -9, done.stderr
        printed.append(done.stdout + done.stderr)
        return [accepts(url) for url in old]

    workers = site.workers()
    old_accounts = [url for name in NAMES for url in site.account_urls(name)]
    with Load(site.hosts, "half").send_load(cluster.env) as calls:
        # From now on, the worker of this host has outlived its agent.
        cluster.flowctl("host", "install", site.hosts.address("h2"), "--slots", "3")
        assert interrupt("passwords.offered") == [True, True]
        assert interrupt("passwords.database") == [False, True]
    calls.check(site.records)
    site.cut()
    assert "was interrupted" in cluster.invoke("host", "upgrade", "@all").stderr
    chosen = [passwords.read_passwords(cluster.settings.paths.passwords, url)[-1] for url in old]

    with Load(site.hosts, "rest").send_load(cluster.env) as calls:
        assert interrupt("passwords.changed") == [False, False]
    calls.check(site.records)
    site.cut()

    with Load(site.hosts, "end").send_load(cluster.env) as calls:
        done = site.passwd()
    calls.check(site.records)
    assert (done.returncode, outcomes(done)) == (0, {"h1": "changed", "h2": "changed"})
    new = site.urls()
    assert [passwords.password_of(url) for url in new] == chosen
    assert [accepts(url) for url in (*old, *new)] == [False, False, True, True]
    site.cut()
    site.serves("after")
    assert site.workers() == workers

    for name in NAMES:
        order = json.loads((site.hosts.place(name) / "order.json").read_text())
        stored = (order["state"], order["broker"])
        assert list(map(without_files, stored)) == list(map(without_files, new))
    new_accounts = [url for name in NAMES for url in site.account_urls(name)]
    assert {passwords.user_of(url) for url in new_accounts} == set(ACCOUNTS)
    assert all(map(accepts, new_accounts))
    assert not any(map(accepts, old_accounts))
    for file, content in site.files().items():
        assert file.stat().st_mode & 0o777 == 0o600
        is_on_host = any(file.is_relative_to(site.hosts.place(name)) for name in NAMES)
        absent = (*old, *old_accounts, *(() if is_on_host else new_accounts))
        assert not any(passwords.password_of(url).encode() in content for url in absent)
    chosen += map(passwords.password_of, new_accounts)
    history = cluster.flowctl("history", "-o", "json")
    assert "flowctl host passwd" in history
    seen = [*printed, done.stdout, done.stderr, history, site.hosts.logs(), site.rabbit.log()]
    seen += [(site.database.folder / "server.out").read_text(), site.hosts.commands.read_text()]
    assert "ALTER ROLE" in seen[-2]
    assert "resident passwd" in seen[-1]
    assert not [password for password in chosen if password in "".join(seen)]


def test_a_host_that_was_locked_out_gets_the_passwords_later(site: Site, tmp_path: Path) -> None:
    out, second = tmp_path / "new.env", site.hosts.address("h2")
    done = site.passwd(site.hosts.address("h1"), "--force", "--out", str(out))
    assert (done.returncode, outcomes(done)) == (0, {"h1": "changed"})
    assert out.read_text() == "FLOWCTL_STATE='{}'\nFLOWCTL_BROKER='{}'\n".format(*site.urls())
    workers = site.workers()
    consumers = site.consumers()
    site.cluster.flowctl("user", "passwd", "far-h2-agent")
    site.cluster.flowctl("host", "install", second)
    until(lambda: len(site.consumers()) == len(consumers), "the worker consumes again")
    site.serves("late")
    assert site.workers() == workers


def test_open_connections_are_closed_on_request(site: Site) -> None:
    consumers = site.consumers()
    with closing(psycopg2.connect(site.urls()[0])) as former_colleague:
        done = site.passwd("--disconnect")
        assert done.returncode == 0, done.stderr
        with pytest.raises(psycopg2.OperationalError):
            former_colleague.cursor().execute("SELECT 1")
    until(lambda: len(site.consumers() - consumers) == len(consumers), "the workers reconnect")
    site.serves("reconnected")


def test_the_passwords_of_an_account_change_only_where_it_is_used(site: Site) -> None:
    cluster, place, own = site.cluster, site.hosts.place("h2"), site.urls()
    old = site.account_urls("h2")
    done = site.passwd("--account", "far-h2-agent")
    assert (done.returncode, outcomes(done)) == (0, {"h1": "not used", "h2": "changed"})
    new = site.account_urls("h2")
    assert [accepts(url) for url in (*old, *new, *own)] == [False] * 2 + [True] * 4
    assert [passwords.renew_url(place / "home/data/passwords.json", url) for url in old] == new
    assert "far-h2-agent" not in cluster.settings.paths.passwords.read_text()


def test_urls_that_the_hosts_cannot_use_change_nothing(site: Site) -> None:
    before, (state, broker) = site.files(), site.urls()
    env = site.cluster.env | {
        "FLOWCTL_STATE": state.replace("/far?", "/?"),
        "FLOWCTL_BROKER": broker,
        "PGDATABASE": "far",
    }
    done = flowctl(None, env, "host", "install", "@all", "-o", "json")
    assert set(outcomes(done).values()) == {"failed"}
    assert "the host cannot use the state database" in done.stderr
    assert site.files() == before


def test_a_new_certificate_reaches_the_workers_also_after_an_interruption(
    site: Site, tmp_path: Path
) -> None:
    before, env = site.workers(), site.cluster.env
    trusted = site.hosts.folder / "authority/authority.pem"
    next_authority = Authority(tmp_path / "next").certificate.read_text()
    with Load(site.hosts, "renewed").send_load(env) as calls:
        trusted.write_text(trusted.read_text() + next_authority)
        words = ("host", "install", "@all", "-o", "json")
        killed = flowctl(None, env | {"FLOWCTL_FAILPOINT": "hosts.activated:kill"}, *words)
        assert (killed.returncode, site.workers()) == (-9, before), killed.stderr
        done = flowctl(None, env, *words)
        assert outcomes(done) == {"h1": "changed", "h2": "changed"}, done.stderr
    calls.check(site.records)
    assert not site.workers() & before
    for name in NAMES:
        order = json.loads((site.hosts.place(name) / "order.json").read_text())
        copy = Path(files_in(order["broker"])[0].path)
        assert copy.is_relative_to(site.hosts.place(name))
        assert next_authority in copy.read_text()
