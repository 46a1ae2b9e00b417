"""The time zone of one machine, as a process on another adopts it."""

import os
import time
import zoneinfo
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from importlib.resources import files
from pathlib import Path

import pytest

from flowctl.base.system import time_zones
from flowctl.cli.ssh import host


@pytest.fixture(autouse=True)
def restored_zone() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC")
        yield
    time.tzset()


def hours_ahead(month: int) -> float:
    return datetime(2030, month, 15, tzinfo=UTC).astimezone().utcoffset() / timedelta(hours=1)


@pytest.mark.parametrize(
    ("target", "zone"),
    [
        ("usr/share/zoneinfo/Europe/Berlin", "Europe/Berlin"),
        ("var/db/timezone/tz/2024a.1.0/zoneinfo/Europe/Berlin", "Europe/Berlin"),
        ("usr/share/zoneinfo.default/Europe/Berlin", "Europe/Berlin"),
        ("a copy", "CET-1CEST,M3.5.0,M10.5.0/3"),
    ],
)
def test_without_tz_the_zone_is_that_of_the_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str, zone: str
) -> None:
    (file := tmp_path / target).parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(files("tzdata").joinpath("zoneinfo/Europe/Berlin").read_bytes())
    (tmp_path / "localtime").symlink_to(file)
    monkeypatch.setattr(time_zones, "_SYSTEM_FILE", str(tmp_path / "localtime"))
    del os.environ["TZ"]

    assert time_zones.local_zone() == zone

    time_zones.adopt(zone)
    assert (hours_ahead(1), hours_ahead(7)) == (1, 2)


def test_a_zone_that_the_system_lacks_comes_from_tzdata(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TZDIR", str(tmp_path))
    monkeypatch.setattr(zoneinfo, "TZPATH", (str(tmp_path),))

    time_zones.adopt("Asia/Calcutta")

    assert hours_ahead(1) == 5.5


def test_an_unknown_zone_keeps_its_offset_with_a_warning(
    capsys: pytest.CaptureFixture[str],
) -> None:
    host._adopt_zone("Asia/Tokyo", 9 * 3600)
    assert capsys.readouterr().err == ""

    host._adopt_zone("America/Atlantis", -12600)
    assert hours_ahead(1) == -3.5
    assert "does not know the time zone" in capsys.readouterr().err
