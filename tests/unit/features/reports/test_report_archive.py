"""Archives that are not reports are refused before anything is written outside of the folder."""

import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, Refused, TooLarge
from flowctl.features.reports.services import report_archive


def pack(file: Path, *names: str, size: int = 10, method: int = zipfile.ZIP_DEFLATED) -> None:
    with zipfile.ZipFile(file, "w", method) as archive:
        for name in names:
            archive.writestr(name, b"0" * size)


def damage(file: Path) -> None:
    pack(file, "about.json", size=100_000, method=zipfile.ZIP_STORED)
    content = bytearray(file.read_bytes())
    content[5_000] ^= 1
    file.write_bytes(content)


def larger_than_declared(file: Path) -> None:
    """Declare 10 bytes for a member with 100,000."""
    pack(file, "about.json", size=100_000)
    content = file.read_bytes().replace((100_000).to_bytes(4, "little"), (10).to_bytes(4, "little"))
    file.write_bytes(content)


@pytest.mark.parametrize(
    ("write", "why"),
    [
        (lambda file: pack(file, "../evil"), "unexpected member '../evil'"),
        (lambda file: pack(file, "/etc/evil"), "unexpected member"),
        (lambda file: pack(file, "logs/../../evil"), "unexpected member"),
        (lambda file: pack(file, "logs/workers/a/b"), "unexpected member"),
        (lambda file: pack(file, "a", "A", "a"), "unexpected member 'a'"),
        (lambda file: pack(file, "a", method=zipfile.ZIP_LZMA), "unexpected member"),
        (lambda file: pack(file, "a", "b", size=60_000), "it is larger than any report"),
        (lambda file: file.write_bytes(b"PK no"), "it is damaged"),
        (damage, "it is damaged"),
        (larger_than_declared, "it is damaged"),
    ],
)
@pytest.mark.filterwarnings("ignore:Duplicate name")
def test_a_hostile_or_damaged_archive_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, write: Callable[[Path], None], why: str
) -> None:
    file, folder = tmp_path / "report.zip", tmp_path / "inner/folder"
    folder.mkdir(parents=True)
    write(file)
    monkeypatch.setattr(report_archive, "MOST_BYTES", 110_000)
    with pytest.raises(InvalidInput, match="is not a report of flowctl") as refused:
        report_archive.unpack(file, folder)
    assert why in refused.value.message
    outside = [
        path for path in tmp_path.rglob("*") if path.is_file() and folder not in path.parents
    ]
    assert outside == [file]
    assert all(path.stat().st_size <= 110_000 for path in folder.iterdir())


def test_a_report_is_private_and_has_a_maximum_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(report_archive, "MOST_BYTES", 30)
    monkeypatch.setattr(report_archive, "_RESERVE", 5)
    file = tmp_path / "report.zip"
    with report_archive.create(file) as archive:
        archive.add("a", [b"0123456789"] * 2)
        with pytest.raises(TooLarge, match=r"logs/b.log is incomplete"):
            archive.add("logs/b.log", [b"01234", b"56789"])
        archive.free_reserve()
        archive.add("about.json", [b"01234"])
    assert file.stat().st_mode & 0o777 == 0o600
    report_archive.unpack(file, tmp_path / "out")
    assert (tmp_path / "out/logs/b.log").read_bytes() == b"01234"


def test_an_existing_file_is_kept_and_a_failed_report_removed(tmp_path: Path) -> None:
    file = tmp_path / "report.zip"
    with pytest.raises(ZeroDivisionError), report_archive.create(file):
        raise ZeroDivisionError
    assert not file.exists()
    file.write_text("mine")
    with pytest.raises(Refused, match="exists"), report_archive.create(file):
        pass
    assert file.read_text() == "mine"
