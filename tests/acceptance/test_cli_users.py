"""Accounts on one machine, and contexts that somebody else made."""

import json
import stat

from tests.support.command import Command

CONTEXT = {
    "state": "postgresql://ana:secret@db/flow",
    "broker": "amqp://ana:secret@mq/",
    "network": "shop",
}
TEXT = "[contexts.prod]\n" + "".join(
    f"{key} = {json.dumps(value)}\n" for key, value in CONTEXT.items()
)


def test_the_owner_of_a_file_is_its_only_account(fresh: Command) -> None:
    refused = fresh("user", "add", "ana")
    assert refused.code == 5
    assert "the only account of a SQLite file is its owner" in refused.err
    assert "flowctl backup" in refused.err
    assert fresh.ok("user", "ls", "-o", "json").json["items"] == []
    identity = fresh.ok("whoami", "-o", "json").json
    assert (identity["name"], identity["context"]) == ("", "default")
    assert "administer" in identity["rights"]


def test_a_context_is_imported_from_stdin_or_a_file(fresh: Command) -> None:
    assert "secret" not in fresh.ok("context", "import", stdin=TEXT).err
    config = fresh.home / "config.toml"
    assert stat.S_IMODE(config.stat().st_mode) == 0o600
    assert fresh("context", "import", stdin=TEXT).code == 5
    fresh.ok("context", "import", "-", "--replace", stdin=TEXT)
    file = fresh.home / "new.json"
    file.write_text(json.dumps({"kind": "account", "contexts": {"prod": CONTEXT}}))
    fresh.ok("context", "import", str(file), "--name", "other")
    shown = fresh.ok("context", "show", "other", "-o", "json").json
    assert (shown["network"], shown["broker"]) == ("shop", "amqp://ana:***@mq/")


def test_a_text_without_a_context_is_refused(fresh: Command) -> None:
    for text, reason in (
        ("", "contains no context"), ("hello", "stdin:1: Expected"), ("{", "invalid JSON"),
        ("[contexts.prod]\nstat = 1", 'unknown setting "stat"'),
        ("[contexts.prod]\nstate = 'postgresql://db/flow'", "no broker URL"),
    ):  # fmt: skip
        refused = fresh("context", "import", stdin=text)
        assert refused.code == 2, refused
        assert reason in refused.err
