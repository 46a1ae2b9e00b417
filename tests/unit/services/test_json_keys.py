"""Repeated keys in JSON are refused with their name."""

import pytest

from flowctl.errors import InvalidInput
from flowctl.services.calls.calls import json_payload, line_payloads
from flowctl.services.calls.json_text import normalize


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"a": 1, "a": 2}', 'duplicate key "a"'),
        ('[{"a": ["a", "a", {"b": "}"}],\n  "b": ",",\n  "a": null}]', 'duplicate key "a"'),
        ('{"b": {}, "\\u0062": 1}', 'duplicate key "b"'),
        ('[{"é": 1}, {"é": 1, "é": 1}]', 'duplicate key "é"'),
    ],
)
def test_a_repeated_key_is_refused(text: str, reason: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        normalize(text)
    assert reason in caught.value.message
    assert "rename" in caught.value.remedy


def test_equal_keys_of_different_objects_are_fine() -> None:
    text = '{"a": {"a": ["a", "a"]}, "b": [{"a": 1}, {"a": 1}]}'
    assert normalize(text) == text.encode()


def test_a_line_with_a_repeated_key_is_named() -> None:
    lines = line_payloads([b'{"a": 1}', b'{"a": 1, "a": 1}'], json_payload)
    assert next(lines).body == b'{"a": 1}'
    with pytest.raises(InvalidInput, match="line 2"):
        next(lines)
