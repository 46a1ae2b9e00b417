"""Contexts with `ssh`, as far as they need no connection."""

import subprocess
from pathlib import Path

import pytest

from flowctl import Flow
from flowctl.base import exit_codes
from flowctl.base.config.settings import load
from flowctl.base.system import ssh_calls
from flowctl.cli.frame.output import save
from flowctl.cli.frame.session import read_bytes, read_text
from flowctl.cli.ssh import client, forwarding
from flowctl.errors import Misconfigured, Refused
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source, SourceKind
from flowctl.model.networks.secret import EnvFile
from flowctl.services.control import without_cluster
from flowctl.services.local import private_instances
from flowctl.services.sources import env_files, project_code
from tests.options.laws import commands
from tests.support.command import Command

ADDRESS = "deploy@127.0.0.1:1"


def test_the_address_has_the_precedence_of_urls(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(
        f'[contexts.far]\nssh = "{ADDRESS}/srv/flowctl"\n[contexts.near]\nhome = "{tmp_path}/near"\n'
    )
    home = {"FLOWCTL_HOME": str(tmp_path)}
    assert load(home).ssh == ""
    assert load(home, {"context": "far"}).ssh == f"{ADDRESS}/srv/flowctl"
    assert load(home | {"FLOWCTL_SSH": f"ssh://{ADDRESS}"}).ssh == ADDRESS
    assert load(home | {"FLOWCTL_SSH": ADDRESS}, {"context": "near"}).embedded
    with pytest.raises(Misconfigured, match="two clusters"):
        load(home | {"FLOWCTL_SSH": ADDRESS, "FLOWCTL_STATE": f"sqlite:///{tmp_path}/s.db"})


@pytest.mark.parametrize(
    "address", ["-oProxyCommand=x", "me@-h", "h 1", "h:0", "h:70000", "me:pw@h"]
)
def test_an_invalid_address_is_refused(tmp_path: Path, address: str) -> None:
    with pytest.raises(Misconfigured, match="is not an SSH address"):
        load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_SSH": address})
    assert Command(tmp_path)("context", "add", "far", f"--ssh={address}").code == exit_codes.USAGE


def test_the_name_of_the_clients_context_never_selects_one_of_the_host(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(f'[contexts.prod]\nhome = "{tmp_path}/other"\n')
    on_host = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_CLIENT_CONTEXT": "prod"}
    for settings in (
        load(on_host, {"context": "prod"}),
        load(on_host | {"FLOWCTL_CONTEXT": "prod"}),
    ):
        assert (settings.context, settings.paths.data) == ("prod", tmp_path / "data")


def test_a_program_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    monkeypatch.setenv("FLOWCTL_SSH", ADDRESS)
    with pytest.raises(Misconfigured, match="reached over SSH"), Flow(network="shop") as flow:
        flow.price.double.send(1)


@pytest.mark.parametrize(
    "line", ["down", "db dump", "plan shop:app --against 1h", "replay a --edit"]
)
def test_commands_for_the_host_itself_are_refused(tmp_path: Path, line: str) -> None:
    command = Command(tmp_path)
    command.environment |= {"FLOWCTL_SSH": ADDRESS, "PATH": ""}  # it cannot connect
    answer = command(*line.split())
    assert answer.code == exit_codes.USAGE
    assert "is not available over SSH" in answer.err


def test_a_private_instance_ignores_the_address(tmp_path: Path) -> None:
    variables = {"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_SSH": ADDRESS}
    assert private_instances.private_settings(tmp_path / "private", variables).embedded


def test_the_lists_name_existing_commands() -> None:
    known = {*commands(), *(command.partition(" ")[0] for command in commands())}
    assert {form.partition(" --")[0] for form in forwarding.HERE | forwarding.UNAVAILABLE} <= known


def test_the_host_gets_only_what_the_user_has_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("named", "private"):
        Path(name).write_text("A=1")
    monkeypatch.setattr(ssh_calls, "peers", {"host": None})
    monkeypatch.setattr(
        ssh_calls, "named", {*client._names_in(["plan", "named", "--out", "plan.json"])}
    )
    assert read_text("named") == "A=1"
    save("plan.json", b"[]")
    source = Source(kind=SourceKind.PROJECT, project=str(tmp_path))
    network = NetworkSpec(name="shop", processors=(ProcessorSpec(name="tasks", source=source),))
    control = without_cluster(load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_SSH": ADDRESS}))
    for request in (
        lambda: read_text("private"),
        lambda: read_bytes("private"),
        lambda: save("named", b""),
        lambda: env_files._present_values(
            EnvFile(secret="s", path="private"), {}, "shop", "", is_stored=False
        ),
        lambda: env_files._present_values(
            EnvFile(secret="s", path="", shell=("PATH",)), {}, "shop", "", is_stored=False
        ),
        lambda: project_code._pin_on_client(control, network, {}, is_recipe=True, warns=False),
    ):
        with pytest.raises(Refused, match="does not name it"):
            request()


@pytest.mark.parametrize("folder", ["bin", ".local/bin", ".local/lib/flowctl/current/bin"])
def test_the_host_finds_flowctl_in_the_usual_places(tmp_path: Path, folder: str) -> None:
    home = tmp_path / "a home"
    (program := home / folder / "flowctl").parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\necho "$0" "$@"\n')
    program.chmod(0o755)

    def start(given: str) -> str:
        words = ["/bin/sh", "-c", client._START, "sh", given]
        env = {"HOME": str(home), "PATH": str(home / "bin")}
        return subprocess.check_output(words, env=env, text=True).strip()

    assert start("") == start(str(program)) == f"{program} {ssh_calls.OPTION}"
    assert start(str(home / "other")) == "flowctl missing"


def test_an_empty_address_does_not_mean_a_local_cluster(tmp_path: Path) -> None:
    home = {"FLOWCTL_HOME": str(tmp_path)}
    with pytest.raises(Misconfigured, match="FLOWCTL_SSH is empty"):
        load(home | {"FLOWCTL_SSH": " "})
    assert load(home | {"FLOWCTL_SSH": ADDRESS} | load(home).environment()).embedded
