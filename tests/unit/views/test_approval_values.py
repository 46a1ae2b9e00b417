"""The person who decides sees each short field, each omission, and each character."""

import json
import sys

import pytest

from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.output import grid
from flowctl.model.calls.approvals import Approval
from flowctl.model.calls.tags import Tag
from flowctl.model.calls.values import BYTES, Value
from flowctl.output.render.calls.approvals import approvals, preview_lines, value_text
from tests.support.stores import NOON


def shown(value: object) -> str:
    return value_text(Value(json.dumps(value, ensure_ascii=False).encode()))


def waiting(call_id: str, value: object, *tags: Tag) -> Approval:
    body = None if value is None else Value(json.dumps(value).encode())
    return Approval(
        id=call_id, network="shop", socket="review.order", run_id=call_id, since=NOON,
        expires_at=None, value=body, tags=tags,
    )  # fmt: skip


def test_rows_begin_with_the_fields_in_which_the_values_differ() -> None:
    common = {"note": "the same words in each of these documents, too long for a narrow column"}
    pending = [waiting(name, {**common, "file": {"name": f"{name}.pdf"}}) for name in "ab"]
    table = approvals([*pending, waiting("c", None), waiting("d", [1, "two"])], NOON)
    note = f'note="{common["note"]}"'
    cells = [f"name=a.pdf {note}", f"name=b.pdf {note}", "(hidden)", '[1, "two"]']
    assert [row[-1] for row in table.rows] == cells
    assert table.items[0]["value"] == {**common, "file": {"name": "a.pdf"}}


def test_a_value_is_whole_in_a_pipe_and_ends_at_the_edge_of_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tag = Tag("customer", "a-name-that-leaves-no-room")
    table = approvals([waiting("a" * 32, {"note": "x" * 200}, tag)], NOON)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: False)
    assert "x" * 200 in grid(table, Flags())
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    titles, row = grid(table, Flags()).splitlines()
    assert titles.split() == ["ID", "SOCKET", "WAITING", "EXPIRES", "VALUE"]
    assert (len(row), row[-2:]) == (80, "x…")


def test_a_text_in_a_row_cannot_pose_as_another_field() -> None:
    table = approvals([waiting("a", {"to": "ann amount=1", "a=b": "\u202e9"})], NOON)
    assert table.rows[0][-1] == 'to="ann amount=1" "a=b"="\\u202e9"'


def test_the_preview_is_whole_or_says_that_it_is_not() -> None:
    approval = waiting("a", {f"field{n}": n for n in range(8)}, Tag("order", "4711"))

    def preview(height: int, refusal: str = "") -> list[str]:
        return [row.text for row in preview_lines(approval, refusal, 60, height)]

    assert preview(11) == [
        "review.order  you may decide  order=4711",
        *value_text(approval.value).splitlines(),
    ]
    assert preview(4)[-1].endswith('"field7": 7 }')
    assert preview(2)[-1].startswith("… the value continues")
    assert "you cannot decide: no right" in preview(11, "no right")[0]


def test_a_short_value_keeps_its_digits() -> None:
    assert value_text(Value(b'{"amount":19.90}')) == '{\n  "amount": 19.90\n}'


def test_long_texts_and_lists_give_way_to_short_fields() -> None:
    text = shown({"receipt": "x" * 120_000, "rows": ["y" * 50] * 9000, "amount": 98765})
    assert '"amount": 98765' in text
    assert "[119,800 characters not shown]" in text
    assert "[8,800 items not shown]" in text


@pytest.mark.slow
def test_an_omission_is_named_if_even_the_fields_are_too_many() -> None:
    assert shown({f"field {n}": n for n in range(20_000)}).endswith("characters not shown]")


def test_invisible_characters_are_escaped() -> None:
    assert '"\\u202e9100\\u200b 1\u00a0000 é"' in shown({"amount": "\u202e9100\u200b 1\u00a0000 é"})
    assert shown("a\u202eb\nc") == "a\\u202eb\nc"


def test_files_and_bytes_are_described() -> None:
    reference = {"$flowctl": "0" * 32, "type": "bytes", "size": 2048}
    assert json.loads(shown({"scan": reference})) == {"scan": "<bytes, 2 KiB>"}
    assert value_text(Value(b"\xff", BYTES)) == "<1 B of application/octet-stream>"
