"""The person who decides sees each short field, each omission, and each character."""

from __future__ import annotations

import json

from flowctl.model.calls.values import BYTES, Value
from flowctl.render.calls.approvals import approvals, value_text
from tests.stores import NOON


def shown(value: object) -> str:
    return value_text(Value(json.dumps(value, ensure_ascii=False).encode()))


def test_a_full_page_names_the_next_one() -> None:
    for page in (1, 2):
        footer = approvals([], NOON, page=page, is_cut=True).footer
        assert footer.endswith(f"; --page {page + 1} lists the next")


def test_a_short_value_keeps_its_digits() -> None:
    assert value_text(Value(b'{"amount":19.90}')) == '{\n  "amount": 19.90\n}'


def test_long_texts_and_lists_give_way_to_short_fields() -> None:
    text = shown({"receipt": "x" * 120_000, "rows": ["y" * 50] * 9000, "amount": 98765})
    assert '"amount": 98765' in text
    assert "[119,800 characters not shown]" in text
    assert "[8,800 items not shown]" in text


def test_an_omission_is_named_if_even_the_fields_are_too_many() -> None:
    assert shown({f"field {n}": n for n in range(20_000)}).endswith("characters not shown]")


def test_invisible_characters_are_escaped() -> None:
    assert '"\\u202e9100\\u200b 1\u00a0000 é"' in shown({"amount": "\u202e9100\u200b 1\u00a0000 é"})
    assert shown("a\u202eb\nc") == "a\\u202eb\nc"


def test_files_and_bytes_are_described() -> None:
    reference = {"$flowctl": "0" * 32, "type": "bytes", "size": 2048}
    assert json.loads(shown({"scan": reference})) == {"scan": "<bytes, 2 KiB>"}
    assert value_text(Value(b"\xff", BYTES)) == "<1 B of application/octet-stream>"
