from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.features.hosts.services import wheels
from flowctl.features.monitoring.services import doctor
from flowctl.services.control import Control
from flowctl.services.daemons import distribution


def describe(folder: Path, name: str, program: str, version: str = "0.1.0") -> None:
    info = folder / f"{name.replace('-', '_')}-{version}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
    (info / "entry_points.txt").write_text(f"[console_scripts]\n{program} = flowctl:main\n")


def test_own_installation_is_not_a_conflict() -> None:
    assert distribution.find_installed() is not None
    assert list(distribution.conflicting_distributions()) == []


@pytest.mark.parametrize("name", ["flowctl", "somebody-elses"])
def test_other_distribution_with_a_conflicting_program_is_detected(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str
) -> None:
    describe(tmp_path, name, "flowctl")
    describe(tmp_path, "harmless", "other")
    monkeypatch.syspath_prepend(tmp_path)
    assert list(distribution.conflicting_distributions()) == [f"{name} 0.1.0"]


def test_hosts_get_no_wheel_while_the_client_has_another_version(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    describe(tmp_path, "flowctl-client", "flowctl")
    monkeypatch.syspath_prepend(tmp_path)
    assert list(distribution.conflicting_distributions()) == []
    with pytest.raises(Refused, match=r"and flowctl-client 0\.1\.0 install the same files"):
        wheels.own()


@pytest.mark.slow
def test_doctor_warns_before_one_distribution_can_break_the_other(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, control: Control
) -> None:
    describe(tmp_path, "flowctl-client", "flowctl", distribution.find_installed().version)
    monkeypatch.syspath_prepend(tmp_path)

    (finding,) = [found for found in doctor.examine(control) if found.check == "installation"]
    assert finding.text.endswith("removing one breaks the other")
