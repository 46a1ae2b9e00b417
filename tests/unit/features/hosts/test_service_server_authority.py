"""The certificates that flowctl issues to its servers."""

import ssl
from base64 import b64encode
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from flowctl.features.hosts.rules.servers.changes import LIFETIME
from flowctl.features.hosts.services.servers import authority

NAMES = frozenset({"db.example.org", "10.0.0.5", "2001:db8::7"})


def shake_hands(server_file: Path, trusted: str, name: str) -> None:
    """Verify a server in memory, as strictly as the newest Python does."""
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(server_file)
    client_context = ssl.create_default_context(cadata=trusted)
    client_context.verify_flags |= ssl.VERIFY_X509_STRICT
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname=name)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def test_a_certificate_is_valid_for_its_names_and_its_authority_only(tmp_path: Path) -> None:
    ahead = datetime.now(UTC) + timedelta(hours=2)
    issuer = authority.create(ahead)
    file = tmp_path / "server.pem"
    file.write_text(authority.issue(issuer, NAMES, ahead))
    for name in NAMES:
        shake_hands(file, issuer.certificate, name)
    with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
        shake_hands(file, issuer.certificate, "other.example.org")
    with pytest.raises(ssl.SSLCertVerificationError, match="issuer"):
        shake_hands(file, authority.create(ahead).certificate, "10.0.0.5")


def test_clients_of_former_keys_accept_a_new_one_but_not_the_reverse(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    first = authority.create(now)
    second = authority.successor(first, now)
    third = authority.successor(second, now)
    file = tmp_path / "server.pem"
    file.write_text(authority.issue(third, NAMES, now))
    for trusted in (first, second, third):
        shake_hands(file, trusted.certificate, "10.0.0.5")
    for leaked in (first, second):
        file.write_text(authority.issue(leaked, NAMES, now))
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(file, third.certificate, "10.0.0.5")


def test_a_certificate_is_read_unless_it_is_damaged() -> None:
    now = datetime(2030, 1, 1, tzinfo=UTC)
    text = authority.issue(authority.create(now), NAMES, now)
    content = ssl.PEM_cert_to_DER_cert(text.partition("-----BEGIN PRIVATE")[0])
    found = authority.read(b64encode(content).decode())
    assert found is not None
    assert (found.names, found.expires_at) == (NAMES, now + LIFETIME)
    assert authority.read(b64encode(content[:-9]).decode()) is None
    assert authority.read("no certificate") is None
