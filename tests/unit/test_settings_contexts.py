"""Contexts: named clusters, who chooses one, and what beats what."""

from pathlib import Path

import pytest

from flowctl.base.config.settings import Settings, load
from flowctl.errors import Misconfigured

FILE = """
context = "lab"
network = "shop"

[contexts.lab]
home = "{home}"
theme = "light"

[contexts.prod]
state = "postgresql://me:secret@db/flowctl"
broker = "amqp://me:secret@mq/flowctl"
network = "orders"
readonly = true
production = true
"""


@pytest.fixture
def config(tmp_path: Path) -> Path:
    file = tmp_path / "user" / "config.toml"
    file.parent.mkdir()
    file.write_text(FILE.format(home=tmp_path / "lab"))
    file.chmod(0o600)
    return file


def load_with(config: Path, line: str = "", **environ: str) -> Settings:
    return load({"FLOWCTL_CONFIG": str(config), **environ}, {"context": line})


def test_context_selected_in_the_file_applies_and_names_its_source(
    config: Path, tmp_path: Path
) -> None:
    found = load_with(config)
    assert (found.context, found.theme, found.network) == ("lab", "light", "shop")
    assert found.state == f"sqlite:///{tmp_path}/lab/data/state.db"
    assert found.paths.logs == tmp_path / "lab" / "logs"
    assert found.paths.config == config
    assert found.origin["theme"] == "context lab"
    assert found.origin["context"] == str(config)


def test_flag_overrides_environment_overrides_file(config: Path) -> None:
    assert load_with(config, FLOWCTL_CONTEXT="prod").context == "prod"
    found = load_with(config, "prod", FLOWCTL_CONTEXT="lab", FLOWCTL_STATE="sqlite:////tmp/x.db")
    assert found.state == "postgresql://me:secret@db/flowctl"
    assert (found.network, found.readonly, found.production) == ("orders", True, True)
    assert load_with(config, FLOWCTL_NETWORK="mine", FLOWCTL_CONTEXT="prod").network == "mine"


def test_project_file_selects_a_context_but_sets_no_address(
    config: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    inside = tmp_path / "project" / "deep"
    inside.mkdir(parents=True)
    monkeypatch.chdir(inside)
    file = inside.parent / "flowctl.toml"
    file.write_text('context = "prod"\nnetwork = "mine"\n')
    found = load_with(config)
    assert (found.context, found.network) == ("prod", "mine")
    assert found.origin["context"] == str(file)
    assert load_with(config, FLOWCTL_CONTEXT="lab").context == "lab"
    file.write_text('state = "sqlite:////tmp/theirs.db"\n')
    with pytest.raises(Misconfigured, match='unsupported setting "state"'):
        load_with(config)


def test_default_context_is_the_settings_without_a_context(config: Path, tmp_path: Path) -> None:
    found = load_with(config, "default", FLOWCTL_DATA=str(tmp_path / "data"))
    assert found.context == "default"
    assert found.state == f"sqlite:///{tmp_path}/data/state.db"
    assert not found.readonly


def test_home_file_applies_where_the_context_has_no_value(config: Path, tmp_path: Path) -> None:
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab" / "config.toml").write_text(
        f'theme = "mono"\nagent = "bench"\nstate = "sqlite:///{tmp_path}/other.db"\n'
        f'broker = "embedded:///{tmp_path}/other-broker.db"\n'
    )
    found = load_with(config)
    assert (found.theme, found.agent) == ("light", "bench")
    assert found.state == f"sqlite:///{tmp_path}/other.db"


def test_database_and_broker_of_different_clusters_are_never_mixed(config: Path) -> None:
    with pytest.raises(Misconfigured, match="two clusters"):
        load_with(config, FLOWCTL_STATE="sqlite:////tmp/x.db", FLOWCTL_CONTEXT="prod")


def test_child_processes_see_the_same_context(config: Path) -> None:
    found = load_with(config, "prod")
    daemon, another = load(found.environment()), load(found.same_person())
    assert (daemon.context, daemon.state, daemon.readonly) == ("default", found.state, False)
    assert (another.context, another.state, another.readonly) == ("prod", found.state, True)
    assert another.production


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("contexts = 3", "contexts must be a table"),
        ("contexts.x = 3", "context x must be a table"),
        ("[contexts.x]\nstat = 'a'", 'unknown setting "stat"'),
        ("[contexts.x]\nreadonly = 'yes'", "readonly must be true or false"),
        ("[contexts.x]\nstate = 'sqlite:////x.db'", "has a state URL but no broker URL"),
        ("[contexts.default]\nhome = '/x'", "invalid context name"),
        ("[contexts.x]\nhome = 'x'", "is not an absolute path"),
        ("context = 'nowhere'", 'unknown context "nowhere"'),
    ],
)
def test_errors_name_the_location(tmp_path: Path, text: str, complaint: str) -> None:
    file = tmp_path / "config.toml"
    file.write_text(text)
    with pytest.raises(Misconfigured) as caught:
        load_with(file)
    assert complaint in caught.value.message
    assert str(file) in caught.value.message


def test_passwords_in_contexts_make_the_file_private(config: Path) -> None:
    config.chmod(0o644)
    with pytest.raises(Misconfigured, match="is readable by other users"):
        load_with(config)


def test_unreadable_folder_has_no_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    there = Path.is_file

    def deny_access(path: Path) -> bool:
        if path.name == "flowctl.toml":
            raise PermissionError(13, "Permission denied")
        return there(path)

    monkeypatch.setattr(Path, "is_file", deny_access)
    assert load({"FLOWCTL_HOME": str(tmp_path)}).origin["context"] == "default"
