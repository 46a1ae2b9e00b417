"""A daemon that was installed with servers never starts without them."""

import shutil
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Misconfigured
from flowctl.features.hosts.services import systemd_units
from tests.support.systemd import complaints

URLS = {"state": "postgresql://me@db/flowctl", "broker": "amqp://me:secret@mq/"}
UNITS = Path(__file__).parents[2] / "systemd"


def unit_variables(unit: str, tmp_path: Path, files: dict[str, str]) -> dict[str, str]:
    """Return the variables that systemd gives to a unit while these files are in the credstore."""
    folder = tmp_path / "credentials"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    environ = {"CREDENTIALS_DIRECTORY": str(folder)}
    for key, _, value in (line.partition("=") for line in unit.splitlines()):
        name, _, rest = value.partition(":")
        if key == "Environment" and value.startswith("FLOWCTL_REQUIRED"):
            environ["FLOWCTL_REQUIRED"] = value.partition("=")[2]
        elif key == "LoadCredential" and rest in files:
            (folder / name).write_text(files[rest])
        elif key == "SetCredential" and not (folder / name).exists():
            (folder / name).write_text(rest.encode().decode("unicode_escape"))
    return environ | {"FLOWCTL_HOME": str(tmp_path / "home")}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """The root folder of a machine whose credstore holds both URLs."""
    store = tmp_path / "root/etc/credstore"
    store.mkdir(parents=True)
    for name, url in URLS.items():
        (store / f"flowctl.{name}").write_text(f"{url}\n")
    return tmp_path / "root"


def unit_in(root: Path) -> str:
    file, _ = systemd_units.install(["agentd"], root=root)
    return file.read_text()


def test_an_installed_unit_reads_the_files_by_their_path(root: Path, tmp_path: Path) -> None:
    files = {f"/etc/credstore/flowctl.{name}": f"{url}\n" for name, url in URLS.items()}
    settings = load(unit_variables(unit_in(root), tmp_path, files))
    assert (settings.state, settings.broker) == (URLS["state"], URLS["broker"])


def test_daemon_prefers_its_dedicated_files(root: Path, tmp_path: Path) -> None:
    own = {"state": "postgresql://host7@db/flowctl", "broker": "amqp://host7:secret@mq/"}
    for name, url in own.items():
        (root / f"etc/credstore/flowctl-agentd.{name}").write_text(url)
    files = {f"/{file.relative_to(root)}": file.read_text() for file in root.rglob("flowctl*.*")}
    settings = load(unit_variables(unit_in(root), tmp_path, files))
    assert (settings.state, settings.broker) == (own["state"], own["broker"])
    file, _ = systemd_units.install(["schedulerd"], root=root)
    assert load(unit_variables(file.read_text(), tmp_path, files)).state == URLS["state"]


@pytest.mark.parametrize("lost", ["state", "broker"])
def test_daemon_with_a_missing_file_reports_it_and_does_not_start(
    root: Path, tmp_path: Path, lost: str
) -> None:
    files = {f"/etc/credstore/flowctl.{name}": url for name, url in URLS.items() if name != lost}
    with pytest.raises(Misconfigured, match="this daemon was installed with one") as refused:
        load(unit_variables(unit_in(root), tmp_path, files))
    assert f"/etc/credstore/flowctl.{lost}" in refused.value.remedy


def test_servers_of_the_configuration_file_are_required_too(tmp_path: Path) -> None:
    file = tmp_path / "root/etc/flowctl/config.toml"
    file.parent.mkdir(parents=True)
    file.write_text('state = "postgresql://me@db/flowctl"\n')
    environ = unit_variables(unit_in(tmp_path / "root"), tmp_path, {})
    with pytest.raises(Misconfigured, match="the URL of the state database is missing"):
        load(environ)
    assert load(environ | {"FLOWCTL_CONFIG": str(file)}).broker.startswith("embedded:")


def test_standalone_installation_uses_embedded_servers(tmp_path: Path) -> None:
    environ = unit_variables(unit_in(tmp_path / "root"), tmp_path, {})
    assert load(environ).embedded


@pytest.mark.slow("systemd")
@pytest.mark.parametrize(
    "name", ["flowctl-agentd.service", "flowctl-schedulerd.service", "flowctl-api.service"]
)
def test_systemd_takes_every_line_of_an_installed_unit(root: Path, name: str) -> None:
    file, _ = systemd_units.install(
        [name.removeprefix("flowctl-").removesuffix(".service")], root=root
    )
    assert complaints(file) == []
