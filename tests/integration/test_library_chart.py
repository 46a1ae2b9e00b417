"""The library entry `chart`: what arrives becomes numbers that the cockpit draws."""

from pathlib import Path

import pytest

from tests.integration.library_entries import load
from tests.support.command import Command


def test_numbers_are_kept() -> None:
    show = load("chart")["show"]
    assert (show(3), show("2.5")) == (3.0, 2.5)
    assert show({"price": "4.20", "name": "tea", "paid": True, "count": 2}) == {
        "price": 4.2,
        "count": 2.0,
    }
    for value in ("tea", None, [1], {"name": "tea"}, float("nan"), "inf"):
        with pytest.raises(ValueError, match="no number to draw"):
            show(value)


def test_human_formatted_numbers_are_parsed(capsys: pytest.CaptureFixture[str]) -> None:
    show = load("chart")["show"]
    texts = ("12,5", "0,125", "1.234,5", "-1,234.5", "1\u00a0234,5", "1,234,567", "1.234")
    assert list(map(show, texts)) == [12.5, 0.125, 1234.5, -1234.5, 1234.5, 1234567, 1.234]
    with pytest.raises(ValueError, match=r'price: "1,234" is ambiguous; write 1234 or 1\.234'):
        show({"price": "1,234", "count": 2})
    assert show({"price": "12 EUR", "day": "01.02.2024", "count": 2}) == {"count": 2}
    assert capsys.readouterr().out.endswith("not numbers: price, day\n")


def test_rows_of_a_file_are_charted(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    for name in ("csv-files", "chart"):
        flowctl.ok("library", "insert", name, "--into", "sales")
    flowctl.ok("add", "plug", "csv-files.read", "chart.show")
    recipe, rows = tmp_path / "sales.yaml", tmp_path / "in.csv"
    recipe.write_text(flowctl.ok("export", "sales").out)
    rows.write_text("name,price\ntea,4\ncup,9\n")
    done = flowctl.ok("run", str(recipe), "--input", f'csv-files.read="{rows}"')
    assert done.out.split() == ["price", "4.00", "9.00"]
