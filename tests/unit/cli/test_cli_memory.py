"""However long a listing is, only a few of its pages are in memory at once."""

import gc
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.output import show_whole
from flowctl.output.render.basics.table import Field, Table, build

PAGES, ROWS = 60, 10
NOW = datetime(2026, 11, 5, tzinfo=UTC)


@pytest.mark.parametrize(
    "output",
    [OutputFormat.JSON, OutputFormat.JSONL, OutputFormat.YAML, OutputFormat.NAME, OutputFormat.CSV],
)
def test_few_rows_are_kept_in_memory(
    capsys: pytest.CaptureFixture[str], output: OutputFormat
) -> None:
    held = []

    def pages() -> Iterator[Table]:
        fields = [Field("name", str)]
        for number in range(PAGES):
            names = [f"n{number}-{row}" for row in range(ROWS)]
            yield build("numbers", fields, names, NOW, name=str)
            held.append(
                sum(
                    len(get_object.rows)
                    for get_object in gc.get_objects()
                    if type(get_object) is Table and get_object.kind == "numbers"
                )
            )

    # get_objects() skips what there was before. No unfreeze(): later collections would look at all tests.
    gc.freeze()
    show_whole(pages(), Flags(output=output, filter="!name=none"), lambda: None)
    assert capsys.readouterr().out.count(f"n{PAGES - 1}-") >= ROWS
    assert len(held) == PAGES
    assert max(held) <= 5 * ROWS
