"""Tags as senders give them, and their limits."""

from decimal import Decimal
from uuid import UUID

import pytest

from flowctl.broker.properties import from_properties
from flowctl.errors import InvalidInput, Malformed
from flowctl.model.calls.field_paths import canonical
from flowctl.model.calls.messages import SendOptions
from flowctl.model.calls.tags import selector, split_term


@pytest.mark.parametrize("value", [4711, 4711.0, "4711", -0.5, True, 10**30, "a=b", "Zürich"])
def test_a_given_value_equals_the_same_field_of_an_input_and_its_selector(value: object) -> None:
    (tag,) = SendOptions().with_tags({"order": value}).tags
    assert selector({"order": value}) == (tag,)
    assert split_term(tag) == ("order", canonical(value))


def test_decimals_and_uuids_are_given_as_their_text() -> None:
    options = SendOptions().with_tags({"a": Decimal("1.50")}).with_tags({"b": UUID(int=1)})
    assert options.tags == ("a=1.50", f"b={UUID(int=1)}")


@pytest.mark.parametrize(
    ("tags", "problem"),
    [
        (["order"], "expected NAME=VALUE"),
        (["order="], "1 to 200 printable"),
        (["=1"], "invalid name"),
        ({"a b": 1}, "invalid name"),
        ({"a": "x" * 201}, "201 characters"),
        ({"a": "\x1b[2J"}, r"got \"\\u001b"),
        ({"a": None}, "got NoneType"),
        ({f"a{number}": 1 for number in range(11)}, "at most 10"),
        ("order=1", "expected a mapping"),
    ],
)
def test_invalid_tags_are_refused(tags: object, problem: str) -> None:
    with pytest.raises(InvalidInput, match=problem):
        SendOptions().with_tags(tags)


def test_a_message_of_another_program_with_an_invalid_tag_is_malformed() -> None:
    with pytest.raises(Malformed, match="x-fc-tags"):
        from_properties({"headers": {"x-fc-tags": '["a=\\u0000"]'}}, b"1")


@pytest.mark.parametrize("terms", ["", ["a" * 1001], ["\udcff"], list(range(11))])
def test_invalid_selectors_are_refused(terms: object) -> None:
    with pytest.raises(InvalidInput):
        selector(terms)
