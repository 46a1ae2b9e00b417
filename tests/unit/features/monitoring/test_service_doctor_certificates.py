"""`flowctl doctor` warns a month before a certificate expires."""

from dataclasses import replace
from datetime import timedelta

import pytest

from flowctl.features.monitoring.services import certificates, doctor
from flowctl.features.monitoring.services.certificates import Certificate
from flowctl.services.control import Control


@pytest.mark.parametrize(
    ("days", "grade", "expected"),
    [(90, "ok", "expires on"), (20, "warn", "expires on"), (-1, "fail", "expired on")],
)
def test_the_grade_depends_on_the_time_left(
    control: Control, monkeypatch: pytest.MonkeyPatch, days: int, grade: str, expected: str
) -> None:
    at = control.clock.now() + timedelta(days=days)
    found = Certificate("certificate of the broker", at)
    monkeypatch.setattr(certificates, "in_use", lambda _settings: [found])
    (finding,) = [item for item in doctor.examine(control) if item.check == "certificates"]
    assert finding.grade == grade
    assert finding.text == f"the certificate of the broker {expected} {at:%Y-%m-%d}"
    assert bool(finding.remedy) is (grade != "ok")


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me@db1:5432,db2:5433/x?sslmode=verify-full",
        "postgresql:///x?host=db1,db2&port=5432,5433&sslmode=verify-full",
    ],
)
def test_several_database_servers_are_left_out(control: Control, url: str) -> None:
    assert certificates.in_use(replace(control.settings, state=url)) == []
