"""Contexts on the command line: named, chosen, guarded."""

from pathlib import Path

from tests.support.command import Command

RECIPE = """\
version: 1
network: shop
processors:
  parse: {source: {code: "def do(x): return x"}, sockets: {do: do}}
"""


def test_import_selects_a_context_only_with_use(fresh: Command, tmp_path: Path) -> None:
    one, two = (f'[contexts.{name}]\nhome = "{tmp_path}/{name}"\n' for name in ("one", "two"))

    refused = fresh("context", "import", "--use", stdin=one + two)
    assert (refused.code, "--use needs a single context" in refused.err) == (2, True)

    fresh.ok("context", "import", "--use", stdin=one)
    fresh.ok("context", "import", stdin=two)
    assert fresh.ok("context", "show", "-o", "json").json["name"] == "one"


def test_contexts_can_be_added_selected_and_removed(fresh: Command, tmp_path: Path) -> None:
    config = fresh.home / "config.toml"
    fresh.home.mkdir()
    config.write_text("# mine\nnetwork = 'shop'\n")
    lab = str(tmp_path / "lab")
    fresh.ok("context", "add", "lab", "--home", lab, "--theme", "light")
    secret = "postgresql://me:secret@db/flowctl\n"
    fresh.ok("context", "add", "prod", "--state", "-", "--broker", "amqp://mq/x", stdin=secret)
    assert config.stat().st_mode & 0o777 == 0o600
    assert config.read_text().startswith("# mine\n")
    shown = fresh.ok("context", "ls").out
    assert "postgresql://me:***@db/flowctl" in shown
    assert fresh.ok("context", "ls", "-o", "name").out.split() == ["default", "lab", "prod"]

    result = fresh("context", "add", "other", "--state", secret.strip(), "--broker", "amqp://mq/x")
    assert result.code == 2
    assert "use --state - to read it from stdin" in result.err
    assert fresh("context", "add", "lab", "--home", lab).code == 5
    assert fresh("context", "use", "nowhere").code == 4

    fresh.ok("--context", "lab", "apply", "-y", "-", stdin=RECIPE)
    assert fresh.ok("ls", "processors", "-o", "name").out == ""
    fresh.ok("context", "use", "lab")
    assert "shop" in fresh.ok("ls", "processors").out
    assert fresh("ls", "processors", FLOWCTL_CONTEXT="default").out == ""
    view = fresh.ok("config", "view").out
    assert f"sqlite:///{lab}/data/state.db" in view
    assert "context lab" in view

    completed = fresh(
        COMP_WORDS="flowctl --context la", COMP_CWORD="2", _FLOWCTL_COMPLETE="complete_bash"
    )
    assert completed.out.split() == ["lab"]
    fresh.ok("context", "rm", "lab")
    assert fresh.ok("context", "show", "-o", "json").json["name"] == "default"


def test_cli_enforces_read_only_and_production_contexts(fresh: Command, tmp_path: Path) -> None:
    lab = str(tmp_path / "lab")
    fresh.ok("context", "add", "lab", "--home", lab)
    fresh.ok("--context", "lab", "apply", "-y", "-", stdin=RECIPE)
    fresh.ok("context", "add", "look", "--home", lab, "--readonly")
    fresh.ok("context", "add", "prod", "--home", lab, "--production")

    refused = fresh("scale", "shop/parse=3", "--context", "look")
    assert refused.code == 6
    assert "set by context look" in refused.err
    assert fresh("stop", "shop/parse", FLOWCTL_CONTEXT="look").code == 6

    result = fresh("delete", "network", "shop", "-y", "--context", "prod")
    assert result.code == 2
    assert "--confirm prod" in result.err
    wrong = fresh("delete", "network", "shop", "--context", "prod", "--confirm", "lab")
    assert wrong.code == 5
    assert "--confirm lab does not match context prod" in wrong.err
    fresh.ok("delete", "network", "shop", "--context", "prod", "--confirm", "prod")
    assert fresh.ok("ls", "networks", "--context", "lab", "-o", "name").out == ""
