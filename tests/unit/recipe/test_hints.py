"""The words of other tools lead to keys that exist."""

import re

import pytest

from flowctl.model.networks.flow import SocketSpec
from flowctl.recipe.syntax import hints
from flowctl.recipe.syntax.hints import meaning_of
from flowctl.recipe.syntax.schema import PROCESSOR, RECIPE, SOCKET
from flowctl.recipe.syntax.struct_keys import keys

KEYS: dict[str, set[str]] = {}
for title, name, _ in hints._keys(RECIPE, ""):
    KEYS.setdefault(title, set()).add(name)


@pytest.mark.parametrize("title", hints._WORDS)
def test_every_hint_target_is_a_key_and_no_hint_source_is(title: str) -> None:
    answers = {re.match(r"\w+", answer)[0] for answer in hints._WORDS[title]}  # type: ignore[index]
    assert answers <= KEYS[title] | KEYS[RECIPE.title]
    assert not hints._MEANT[title].keys() & KEYS[title]


@pytest.mark.parametrize(
    ("record", "word", "answer"),
    [
        (SOCKET.long, "interval", 'did you mean "every"?'),
        (SOCKET.long, "schedule-interval", 'did you mean "every"?'),
        (SOCKET.long, "timeZone", 'did you mean "timezone"?'),
        (PROCESSOR, "maxRetries", 'did you mean "retry"?'),
        (PROCESSOR, "mem_limit", 'did you mean "memory"?'),
        (PROCESSOR, "every", '"every" belongs in processors.NAME.sockets.NAME'),
        (SOCKET.long, "memory", '"memory" belongs in processors.NAME'),
        (keys(SocketSpec)[1].kind.long, "nonsense", ""),
    ],
)
def test_synonym_suggests_its_key(record: hints.RecordKind, word: str, answer: str) -> None:
    assert meaning_of(record, word) == answer
