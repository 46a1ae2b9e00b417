"""An account file is all that another machine needs."""

from pathlib import Path

import pytest

from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import Settings, load
from flowctl.base.config.url_files import files_in
from flowctl.errors import Conflict, InvalidInput
from flowctl.services.access import account_files, contexts

CERTIFICATE = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n"
KEY = "-----BEGIN PRIVATE KEY-----\nREVG\n-----END PRIVATE KEY-----\n"


@pytest.fixture
def colleague(tmp_path: Path) -> Settings:
    return load({"FLOWCTL_HOME": str(tmp_path / "second machine")})


def context_with(authority: Path, name: str = "ana", password: str = "first") -> Context:
    return Context(
        name,
        state=f"postgresql://ana:{password}@h1/flowctl?sslrootcert={authority}",
        broker=f"amqps://ana:{password}@h1/flowctl?cacertfile={authority}&keyfile=/own.key",
    )


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\n  "])
def test_the_file_brings_the_authority_without_its_key(
    colleague: Settings, tmp_path: Path, line_end: str
) -> None:
    authority = tmp_path / "autorité.pem"
    authority.write_text(KEY + CERTIFICATE)
    context = context_with(authority)
    certificates = account_files.certificates_of(context)
    assert account_files.left_out(context, certificates) == ["/own.key"]
    text = account_files.to_toml(context, certificates)
    assert "PRIVATE" not in text
    authority.unlink()

    received = account_files.read(text.replace("\n", line_end), "ana.toml")
    account_files.add_context(colleague, received.contexts[0], received.certificates, replace=False)
    stored = contexts.find(colleague, "ana")
    for url in (stored.state, stored.broker):
        assert Path(files_in(url)[0].path).read_text() == CERTIFICATE
    assert list(account_files.missing_files(stored)) == ["/own.key"]
    with pytest.raises(Conflict):
        account_files.add_context(colleague, context, certificates, replace=False)


def test_a_file_of_an_earlier_release_has_no_certificates() -> None:
    text = (
        '[contexts."h1"]\nstate = "postgresql://h1/x?sslrootcert=/a.pem"\nbroker = "amqps://h1"\n'
    )
    received = account_files.read(text, "ana.toml")
    assert received.certificates == {}
    assert list(account_files.missing_files(received.contexts[0])) == ["/a.pem"]
    with pytest.raises(InvalidInput, match="damaged certificate"):
        account_files.read(f"{text}[certificates]\n'/a.pem' = '-----BEGIN CERT'", "ana.toml")


def test_a_new_password_replaces_the_context_of_the_account(colleague: Settings) -> None:
    contexts.add(colleague, context_with(Path("/a.pem"), "prod"))
    renewed = context_with(Path("/b.pem"), password="second")
    assert account_files.replaced_name(colleague, renewed) == "prod"
    elsewhere = Context("ana", state="postgresql://ana:x@h1/staging", broker="amqp://h1")
    assert account_files.replaced_name(colleague, elsewhere) == "ana"
