"""The certificates of servers and clients that connections verify."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from flowctl.base.config.settings import Settings, load
from flowctl.errors import StateUnavailable
from flowctl.features.monitoring.services import certificates
from flowctl.state.store import open_store
from tests.servers.authority import Authority
from tests.servers.ports import free_port
from tests.servers.postgres import PostgresServer
from tests.support.cluster import until
from tests.support.needs import SERVERS, need_program


def make(folder: Path, name: str, days: int) -> tuple[Path, Path]:
    """Make a certificate for this many days; return it and its key."""
    need_program("openssl", SERVERS)
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=localhost"
    files = ["-keyout", str(key), "-out", str(certificate), "-days", str(days)]
    subprocess.run([*words.split(), *files], check=True, capture_output=True)
    return certificate, key


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[str]:
    """The URL of a server whose certificate is valid for ten days; the one of its client for 20."""
    certificate, key = make(tmp_path, "broker", 10)
    own, own_key = make(tmp_path, "own", 20)
    other, other_key = make(tmp_path, "other", 30)
    port = free_port()
    server = subprocess.Popen(
        ["openssl", "s_server", "-quiet", "-accept", f"127.0.0.1:{port}", "-cert", certificate,
         "-key", key, "-Verify", "1",
         "-servername", "mq.example", "-cert2", other, "-key2", other_key],
        stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        until(lambda: _answers(port), "the server listens")
        yield (
            f"amqps://localhost:{port}/?cacertfile={certificate}&certfile={own}&keyfile={own_key}"
        )
    finally:
        server.terminate()
        server.communicate()


def _answers(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def days_left(settings: Settings) -> dict[str, int]:
    """Return the days until each certificate expires."""
    now = datetime.now(UTC)
    return {
        found.name: round((found.expires_at - now) / timedelta(days=1))
        for found in certificates.in_use(settings)
    }


def test_expiry_of_broker_and_client_certificates_is_reported(broker: str, tmp_path: Path) -> None:
    settings = replace(load({"FLOWCTL_HOME": str(tmp_path)}), broker=broker)
    assert days_left(settings) == {
        "certificate of the broker": 10, "client certificate for the broker": 20,
    }  # fmt: skip
    unverified = replace(settings, broker=f"{broker}&verify=verify_none")
    assert days_left(unverified) == {"client certificate for the broker": 20}
    named = replace(settings, broker=f"{broker}&server_name_indication=mq.example")
    assert days_left(named)["certificate of the broker"] == 30


@pytest.mark.slow
def test_a_database_on_another_host_needs_a_certificate_that_is_trusted(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "authority")
    with closing(PostgresServer()) as server:
        # This spelling of the loopback address counts as the name of another host.
        url = server.url.replace("127.0.0.1", "127.1")
        server.start()
        with pytest.raises(StateUnavailable, match="SSL was required") as refusal:
            _connect(url)
        assert "sslmode=prefer" in refusal.value.remedy
        _connect(f"{url}?sslmode=prefer")

        server.stop()
        server.require_tls(authority.certificate, *authority.issue("server"))
        server.start()
        with pytest.raises(StateUnavailable, match="certificate"):
            _connect(url)

        trusting = f"{url}?sslrootcert={authority.certificate}"
        _connect(trusting)
        settings = replace(load({"FLOWCTL_HOME": str(tmp_path)}), state=trusting)
        assert days_left(settings) == {"certificate of the database": 100}


def _connect(url: str) -> None:
    with closing(open_store(url)) as store:
        store.migrate()


def test_expiry_of_the_database_certificate_is_reported(tmp_path: Path) -> None:
    server = PostgresServer()
    try:
        certificate, key = make(tmp_path, "server", 7)
        for file in (certificate, key):
            copy = shutil.copy(file, server.folder)
            shutil.chown(copy, server.folder.owner())
            Path(copy).chmod(0o600)
        server.start()
        url = f"{server.url}?sslmode=verify-full&sslrootcert={certificate}"
        settings = replace(load({"FLOWCTL_HOME": str(tmp_path)}), state=url)
        assert days_left(settings) == {}
        for name, value in (
            ("ssl_cert_file", f"{server.folder}/server.pem"),
            ("ssl_key_file", f"{server.folder}/server.key"),
            ("ssl", "on"),
        ):
            server.query(f"ALTER SYSTEM SET {name} = '{value}'")
        server.stop()
        server.start()
        assert days_left(settings) == {"certificate of the database": 7}
        # Without verification, an expired certificate changes nothing.
        assert days_left(replace(settings, state=server.url)) == {}
    finally:
        server.close()
