"""`flowctl serve`: what it says before it listens."""

import pytest
from typer.testing import CliRunner

from flowctl.api import server
from flowctl.cli.app import app


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "warned"),
    [
        (["--host", "192.0.2.1"], True),
        (["--host", "192.0.2.1", "--behind-proxy"], False),
        (["--host", "192.0.2.1", "--certificate", "a.pem", "--key", "b.pem"], False),
        (["--host", "127.0.0.1"], False),
        ([], False),
    ],
)
def test_tokens_without_tls_get_a_warning(tmp_path, monkeypatch, options, warned):
    listened = []
    monkeypatch.setattr(server, "serve", lambda _settings, chosen, _ready: listened.append(chosen))
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))

    done = CliRunner().invoke(app, ["serve", *options])

    assert done.exit_code == 0, done.output
    assert [chosen.host for chosen in listened] == [options[1] if options else "127.0.0.1"]
    assert ("sent unencrypted" in done.output) is warned
