"""Single words: what they take and what they refuse."""

import pytest

from flowctl.recipe.syntax import scalars
from flowctl.recipe.syntax.document import Position, Scalar, resolve
from flowctl.recipe.syntax.kinds import Plain


def read(word: Plain, text: str) -> object:
    return word.convert(Scalar(Position(1, 1), text, resolve(text)))


@pytest.mark.parametrize(
    ("word", "text", "value"),
    [
        (scalars.TEXT, "1.10", "1.10"),
        (scalars.NAMED, "on", "on"),
        (scalars.HOST, "10.0.0.1", "10.0.0.1"),
        (scalars.BOOLEAN, "true", True),
        (scalars.whole(0), "7", 7),
        (scalars.choice("zip", "latest"), "ZIP", "zip"),
        (scalars.CALLS, "2", 2.0),
        (scalars.MODULE, "a.b:C", "a.b:C"),
        (scalars.MOMENT, "2027-01-31T06:00:00Z", "2027-01-31T06:00:00Z"),
        (scalars.COMMAND, "sh -c 'a b'", ("sh", "-c", "a b")),
        (scalars.PLUG, "a.b  ->  c.d", {"from": "a.b", "to": "c.d", "on": "result"}),
        (scalars.PLUG, "a.b!>c.d", {"from": "a.b", "to": "c.d", "on": "error"}),
        (scalars.SOCKET, "größe", {"task": "größe"}),
    ],
)
def test_words_are_read(word: Plain, text: str, value: object) -> None:
    assert read(word, text) == value


@pytest.mark.parametrize(
    ("word", "text"),
    [
        (scalars.NAMED, "1a"),
        (scalars.NAMED, "a.b"),
        (scalars.NAMED, "a" * 64),
        (scalars.NAMED, "a\n"),
        (scalars.NAMED, "ä"),
        (scalars.VARIABLE, "A-B"),
        (scalars.BOOLEAN, "yes"),
        (scalars.whole(0), "-1"),
        (scalars.whole(0), "1.0"),
        (scalars.whole(0), "true"),
        (scalars.whole(0), "9999999999"),
        (scalars.CALLS, "0"),
        (scalars.CALLS, "1e13"),
        (scalars.MODULE, "a..b"),
        (scalars.MODULE, "a:b:c"),
        (scalars.MODULE, "import"),
        (scalars.TASK, "class"),
        (scalars.MOMENT, "2027-01-31T06:00:00"),
        (scalars.MOMENT, "tomorrow"),
        (scalars.COMMAND, "'open"),
        (scalars.COMMAND, "''"),
        (scalars.FOLDER, "~/x"),
        (scalars.PLUG, "a.b => c.d"),
        (scalars.PLUG, "a.b -> c.d -> e.f"),
        (scalars.ADDRESS, "a.b.c"),
        (scalars.SPAN, "0s"),
        (scalars.TEXT, "a\0"),
        (scalars.TEXT, "~"),
        (scalars.SOME_TEXT, " "),
    ],
)
def test_other_words_are_refused(word: Plain, text: str) -> None:
    with pytest.raises(ValueError, match=r"^"):
        read(word, text)
