"""One listing in every format."""

import json
from datetime import UTC, datetime

import pytest
import yaml

from flowctl.cli.frame.flags import Color, Flags, OutputFormat
from flowctl.cli.frame.output import colorize_status, emit, grid, show_sheet, show_table
from flowctl.output.render.basics.table import Field, Sheet, build, values_table

NOW = datetime(2026, 11, 5, tzinfo=UTC)
FIELDS = (
    Field("name", lambda thing: thing["name"]),
    Field("status", lambda thing: thing["status"]),
    Field("cpus", lambda thing: thing["cpus"], right=True),
    Field("secret", lambda thing: "only wide", wide=True),
)
THINGS = [
    {"name": "007", "status": "running", "cpus": 2},
    {"name": "b", "status": "1e5", "cpus": 10},
]
TABLE = build("things", FIELDS, THINGS, NOW, name=lambda thing: thing["name"])


def render(capsys: pytest.CaptureFixture[str], output: OutputFormat, **flags: object) -> str:
    show_table(TABLE, Flags(output=output, color=Color.NEVER, **flags))  # type: ignore[arg-type]
    return capsys.readouterr().out


def test_a_table_shows_names_as_they_are(capsys: pytest.CaptureFixture[str]) -> None:
    lines = render(capsys, OutputFormat.TABLE).splitlines()
    assert lines[0].split() == ["NAME", "STATUS", "CPUS"]
    assert lines[1].split() == ["007", "running", "2"]
    assert lines[2].split() == ["b", "1e5", "10"]


def test_wide_shows_more_and_no_headers_shows_less(capsys: pytest.CaptureFixture[str]) -> None:
    assert "only wide" in render(capsys, OutputFormat.WIDE)
    assert "NAME" not in render(capsys, OutputFormat.TABLE, headers=False)


def test_json_has_kind_version_and_items(capsys: pytest.CaptureFixture[str]) -> None:
    document = json.loads(render(capsys, OutputFormat.JSON))
    assert document["version"] == 1
    assert document["kind"] == "things"
    assert document["items"][0] == {
        "name": "007",
        "status": "running",
        "cpus": 2,
        "secret": "only wide",
    }


def test_jsonl_is_one_item_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    items = [json.loads(line) for line in render(capsys, OutputFormat.JSONL).splitlines()]
    assert [item["name"] for item in items] == ["007", "b"]


def test_yaml_has_the_same_content_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    text = render(capsys, OutputFormat.YAML)
    assert yaml.safe_load(text) == json.loads(render(capsys, OutputFormat.JSON))


def test_name_output_is_usable_by_other_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert render(capsys, OutputFormat.NAME) == "007\nb\n"


def test_an_empty_table_writes_nothing_to_stdout(capsys: pytest.CaptureFixture[str]) -> None:
    show_table(build("things", FIELDS, [], NOW), Flags())
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err == "no things\n"


def test_only_the_first_status_is_coloured() -> None:
    assert colorize_status("parse  running  running") == "parse  \x1b[32mrunning\x1b[0m  running"
    assert colorize_status("running-late.x  -") == "running-late.x  -"


def test_colours_do_not_change_the_text() -> None:
    colored = grid(TABLE, Flags(color=Color.ALWAYS))
    bare = grid(TABLE, Flags(color=Color.NEVER))
    assert colored.replace("\x1b[32m", "").replace("\x1b[0m", "") == bare


def test_wide_characters_take_two_cells() -> None:
    table = values_table("things", "name size", [("東京", 1), ("abcde", 2)])
    assert grid(table, Flags(color=Color.NEVER)) == "NAME   SIZE\n東京      1\nabcde     2\n"


def test_detail_view_has_properties_tables_and_texts(capsys: pytest.CaptureFixture[str]) -> None:
    sheet = Sheet(
        kind="thing", name="a", properties=(("name", "a"), ("longer key", "b")),
        document={"name": "a"}, tables=(("Parts", TABLE),), texts=(("Code", "x = 1\ny = 2"),),
    )  # fmt: skip
    show_sheet(sheet, Flags(color=Color.NEVER))
    text = capsys.readouterr().out
    assert text.startswith("name:        a\nlonger key:  b\n\nParts\n  NAME")
    assert text.endswith("Code\n  x = 1\n  y = 2\n")
    show_sheet(sheet, Flags(output=OutputFormat.JSON))
    assert json.loads(capsys.readouterr().out) == {"version": 1, "kind": "thing", "name": "a"}


def test_only_the_colours_of_flowctl_reach_a_terminal(capsys, monkeypatch) -> None:
    text = "Bad\x1b]0;title\x07\x1b[31mRow\n"
    emit(text)
    assert capsys.readouterr().out == text
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    emit(text)
    assert capsys.readouterr().out == "BadRow\n"
    show_table(TABLE, Flags(color=Color.ALWAYS))
    assert "\x1b[32mrunning" in capsys.readouterr().out
