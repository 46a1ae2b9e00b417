"""Lines of what a person wrote."""

import pytest

from flowctl.base.config.toml_source import line_of, parse
from flowctl.errors import Misconfigured

TEXT = """\
preset = "vim"

[keys]
"look.logs" = "L"    # comment
[ls.queues]
columns = [
  "name",
  "redy",
]
["odd name"]
a.b = 1
"""


@pytest.mark.parametrize(
    ("keys", "word", "line"),
    [
        (["preset"], "", 1),
        (["keys", "look.logs"], "", 4),
        (["ls", "queues", "columns"], "redy", 8),
        (["ls", "queues", "columns"], "nowhere", 6),
        (["ls", "queues", "sort"], "", 5),
        (["odd name", "a", "b"], "", 11),
        (["absent"], "", 0),
    ],
)
def test_line_of_a_key_is_found(keys: list[str], word: str, line: int) -> None:
    assert line_of(TEXT, keys, word) == line


def test_invalid_toml_is_reported_with_its_line() -> None:
    with pytest.raises(Misconfigured, match=r"x\.toml:3: "):
        parse("a = 1\n\nb = = 2\n", "x.toml")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a = 1\n```toml\n", "x.toml:2: Invalid statement"),
        ("a =\u00a01", "x.toml:1: Invalid value, found U+00A0 (no-break space)"),
        (
            "[a]\r\nb = \u201cvim\u201d",
            "x.toml:2: Invalid value, found U+201C (left double quotation mark)",
        ),
    ],
)
def test_pasted_characters_are_named(text: str, message: str) -> None:
    with pytest.raises(Misconfigured) as refused:
        parse(text, "x.toml")
    assert refused.value.message == message
    assert refused.value.remedy == "correct or remove the file"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_lines_may_end_as_on_any_system(end: str) -> None:
    found = parse(TEXT.replace("\n", end), "x.toml")
    assert found.document == parse(TEXT, "x.toml").document
    assert found.wrong(["ls", "queues", "columns"], "no", word="redy").message == "x.toml:8: no"
