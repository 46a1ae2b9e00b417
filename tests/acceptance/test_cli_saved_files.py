"""Files for the command line as Windows saves them: UTF-16 with a mark, and CRLF."""

from pathlib import Path

import pytest

from tests.support.command import Command

RECIPE = """\
version: 1
network: shop
processors:
  orders: {type: data, sockets: {some: {csv: "id\\n1"}}}
"""
ECHO = """\
version: 1
network: echo
processors:
  echo: {source: {code: "def f(x): return x"}, sockets: {f: f}}
"""


def test_a_saved_plan_and_alert_rules_are_read(fresh: Command, tmp_path: Path) -> None:
    plan, rules = tmp_path / "plan", tmp_path / "alerts.toml"
    fresh.ok("plan", "-", "--out", str(plan), stdin=RECIPE)
    plan.write_bytes(plan.read_text().replace("\n", "\r\n").encode("utf-16"))
    fresh.ok("apply", "--plan", str(plan), "-y")
    assert fresh.ok("ls", "networks", "-o", "name").out == "shop\n"
    rules.write_bytes("# Zürich\r\n[queue-deep]\r\nabove = 7\r\n".encode("utf-16"))
    fresh.ok("alerts", "set", str(rules))
    assert "above 7 " in fresh.ok("alerts", "rules").out


def test_json_for_a_data_processor_is_checked(fresh: Command) -> None:
    fresh.ok("apply", "-", "-y", stdin=RECIPE)
    wrong = {"{'a': 1}": "column 2: expecting property", '{"a": 1, "a": 2}': 'duplicate key "a"'}
    for text, reason in wrong.items():
        answer = fresh("data", "add", "orders", "more", "--json", "-", stdin=text)
        assert answer.code == 2
        assert f"the data is not JSON: {reason}" in answer.err


@pytest.mark.parametrize("name", ["order.json", "orders.jsonl"])
def test_an_input_file_is_read_in_utf_16_and_named_if_it_is_in_a_code_page(
    fresh: Command, tmp_path: Path, name: str
) -> None:
    recipe, file = tmp_path / "echo.yaml", tmp_path / name
    recipe.write_text(ECHO)
    words = ("run", str(recipe), "--local", "--input", f"echo.f=@{file}")

    file.write_bytes('"Zoë"\r\n'.encode("utf-16-be"))
    assert "Zoë" in fresh.ok(*words).out

    file.write_bytes('\r\n"Zoë"\r\n'.encode("cp1252"))
    refused = fresh(*words)
    assert refused.code == 2
    assert f"{file}:2:4: the byte 0xEB is not UTF-8" in refused.err
    assert "save it as UTF-8" in refused.err
