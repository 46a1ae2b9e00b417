"""The IDs that podman needs to run containers without root."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from flowctl.features.hosts.services import subordinate_ids


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    found = tmp_path / "subuid", tmp_path / "subgid"
    monkeypatch.setattr(subordinate_ids, "FILES", found)
    return found


def test_a_new_range_overlaps_no_other(files: tuple[Path, Path]) -> None:
    ran: list[Sequence[str]] = []
    subordinate_ids.allocate("flowctl", ran.append)
    files[0].write_text("ann:100000:65536\n# a comment\nbob:165536:65536\n")
    files[1].write_text("ann:100000:65536\n")
    subordinate_ids.allocate("flowctl", ran.append)
    assert ran == [
        ["usermod", "--add-subuids", ids, "--add-subgids", ids, "flowctl"]
        for ids in ("100000-165535", "231072-296607")
    ]


def test_only_missing_ranges_are_allocated(files: tuple[Path, Path]) -> None:
    ran: list[Sequence[str]] = []
    files[0].write_text("0:100000:65536\n")
    subordinate_ids.allocate("root", ran.append)
    files[1].write_text("root:165536:65536\n")
    subordinate_ids.allocate("root", ran.append)
    assert ran == [["usermod", "--add-subgids", "165536-231071", "root"]]
    assert subordinate_ids.describe("root") == [
        f"user root has the IDs 100000-165535 in {files[0]}",
        f"user root has the IDs 165536-231071 in {files[1]}",
    ]
