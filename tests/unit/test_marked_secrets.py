"""A marked secret is the same value for programs, and stars for people."""

import json

import pytest

from flowctl.base.text.marked_secrets import KnownSecrets, masked, unmarked
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.values import HIDDEN, Value

LINK = "fca_" + "0" * 64


@pytest.mark.parametrize("secret", ["live-4711", 'a"b\\c\n4711', "größe-😀-4711", "12345678"])
@pytest.mark.parametrize("is_ascii", [True, False])
def test_only_the_spelling_changes(secret: str, is_ascii: bool) -> None:
    def document(text: str) -> object:
        return {text: [f"\\u0061{text}\\", 12345678, "größer als", "postgres"]}

    secrets = KnownSecrets([secret, "postgres"])
    marked = secrets.marked(json.dumps(document(secret), ensure_ascii=is_ascii).encode())

    assert json.loads(marked) == json.loads(unmarked(marked)) == document(secret)
    assert json.loads(masked(marked)) == document("***")
    assert masked(unmarked(marked)) == unmarked(marked)
    assert b"***" in (secrets.removed(marked) or b"")


def test_what_flowctl_finds_by_its_spelling_is_not_marked() -> None:
    reference = {"$flowctl": "live-4711", "name": "}", "data": "live-4711"}
    body = json.dumps([reference, {"$flowctl_unset": ["live-4711"]}, LINK]).encode()
    assert KnownSecrets(["live-4711", LINK]).marked(body) == body


def test_a_stand_in_is_recorded_without_links_and_originals() -> None:
    shown = {"link": LINK, "token": "(hidden)", "$flowctl_original": "aHVzaA=="}
    recorded = keep(Value(json.dumps(shown).encode(), HIDDEN))
    assert json.loads(recorded.text) == {"link": "fca_***", "token": "(hidden)"}
