"""YAML that is written here is read by YAML as the same value."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from flowctl.output.render.basics.yaml import to_yaml

scalars = (
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False)
)
values = st.recursive(
    scalars
    | st.text()
    | st.text(" #:|-'aé\t\n")
    | st.from_regex(r"(?:[ab #:-]*\n){2,4}", fullmatch=True),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=4),
    max_leaves=20,
)


@pytest.mark.slow
@given(values)
def test_yaml_round_trips(value: object) -> None:
    assert yaml.safe_load(to_yaml(value)) == value


def test_words_that_yaml_would_turn_into_something_else_are_quoted() -> None:
    awkward = {"a": "yes", "b": "1.5", "c": "null", "d": "12:30", "e": "- x", "f": "2026-11-05"}
    assert yaml.safe_load(to_yaml(awkward)) == awkward


@pytest.mark.parametrize("text", ["1e3", "08", "0o7", "y", "N", "Zoë"])
def test_words_that_other_readers_would_misread_are_quoted(text: str) -> None:
    assert to_yaml([text]) == f'- "{text}"\n'


def test_half_a_character_is_written_as_its_escape() -> None:
    assert yaml.safe_load(to_yaml(["caf\udce9"])) == ["caf\\udce9"]


def test_a_repeated_value_and_a_long_text_are_written_out() -> None:
    text = " ".join(["word"] * 100)
    labels = {"note": text}
    assert to_yaml([labels, labels]) == f"- note: {text}\n" * 2


def test_plain_text_stays_plain() -> None:
    assert to_yaml({"name": "parse", "tags": ["a b"]}) == "name: parse\ntags:\n- a b\n"


def test_lists_of_things_and_code_are_laid_out() -> None:
    value = {"sockets": ({"name": "one", "task": "f"},), "code": "def f(x):\n\n    return x\n"}
    assert to_yaml(value).splitlines() == [
        "sockets:",
        "- name: one",
        "  task: f",
        "code: |",
        "  def f(x):",
        "",
        "      return x",
    ]
