"""A number without a unit in `--since`, and in `since` of the HTTP API."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from flowctl.api.openapi import document
from flowctl.errors import InvalidInput
from flowctl.recipe.syntax.times import moment

NOW = datetime(2026, 11, 5, 12, 30, tzinfo=UTC)


@pytest.mark.parametrize("number", ["90", "1.5", "86400"])
def test_a_number_means_seconds_ago(number: str) -> None:
    assert moment(number, NOW) == NOW - timedelta(seconds=float(number))


@pytest.mark.parametrize("number", ["1793881800", "1793881800.25", "1793881800000"])
def test_a_unix_time_is_refused(number: str) -> None:
    with pytest.raises(InvalidInput, match="looks like a Unix time") as caught:
        moment(number, NOW)
    assert "2026-11-05T14:00" in caught.value.remedy


def test_api_description_documents_bare_times() -> None:
    paths = document([])["paths"]
    found = [
        parameter
        for path in ("/v1/logs", "/v1/{kind}")
        for parameter in paths[path]["get"]["parameters"]
        if parameter["name"] in ("since", "until")
    ]
    assert len(found) == 3
    for parameter in found:
        assert "90 (seconds ago)" in parameter["description"]
        assert re.fullmatch(parameter["schema"]["pattern"], "90")
