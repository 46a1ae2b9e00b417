"""Extensions follow a host into its next release."""

from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.features.hosts.services.installed_extensions import copy_extensions


def install(
    folder: Path, name: str, *requires: str, is_extension: bool = False, suffix: str = ".py"
) -> None:
    info = folder / f"{name}-1.0.dist-info"
    info.mkdir(parents=True)
    lines = [f"Name: {name}", "Version: 1.0", *(f"Requires-Dist: {text}" for text in requires)]
    (info / "METADATA").write_text("\n".join(lines))
    if is_extension:
        (info / "entry_points.txt").write_text(f"[flowctl.host_facts]\nrack = {name}:rack\n")
    (folder / f"{name}{suffix}").write_text(str(folder))
    files = [*(f"{info.name}/{file.name}" for file in info.iterdir()), f"{info.name}/RECORD"]
    (info / "RECORD").write_text("".join(f"{file},,\n" for file in [*files, f"{name}{suffix}"]))


def test_extensions_are_copied_with_what_only_they_need(tmp_path: Path) -> None:
    old, new = (tmp_path / name / "python3.11/site-packages" for name in ("old", "new"))
    install(old, "racks", "Rack.Client>=1", "typer", "absent; extra == 'x'", is_extension=True)
    install(old, "rack_client", "racks")
    install(old, "typer")
    install(old, "unused")
    install(new, "typer")
    assert copy_extensions(old, new) == ["rack-client", "racks"]
    assert {file.stem: file.read_text() for file in new.glob("*.py")} == {
        "racks": str(old), "rack_client": str(old), "typer": str(new),
    }  # fmt: skip
    assert copy_extensions(new, tmp_path / "next/python3.12/site-packages") == [
        "rack-client", "racks", "typer",
    ]  # fmt: skip


def test_the_client_that_an_extension_requires_is_not_copied(tmp_path: Path) -> None:
    old, new = (tmp_path / name / "python3.11/site-packages" for name in ("old", "new"))
    install(old, "racks", "flowctl-client", is_extension=True)
    install(old, "flowctl_client")
    assert copy_extensions(old, new) == ["racks"]


def test_what_was_compiled_for_another_python_is_refused(tmp_path: Path) -> None:
    old = tmp_path / "old/python3.11/site-packages"
    install(old, "racks", is_extension=True, suffix=".so")
    with pytest.raises(Refused, match=r"compiled for python3\.11"):
        copy_extensions(old, tmp_path / "new/python3.12/site-packages")
