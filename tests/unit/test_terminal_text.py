"""What is left of a program's output on a terminal: no redrawn lines, no control sequences."""

import pytest

from flowctl.base.text.terminal_text import (
    LONGEST,
    MOST_ROWS,
    Screen,
    final_text,
    without_sequences,
)

NESTED = "\repochs 0/2\n\rbatch 0/9\x1b[A\n\rbatch 9/9\x1b[A\repochs 1/2\n\rbatch 3/9\x1b[A"


@pytest.mark.parametrize(
    ("printed", "left"),
    [
        ("a\nb", "a\nb"),
        ("a\r\nb\r\n", "a\nb\n"),
        ("\r 1%|#\r50%|##\r99%|###\nsaved\n", "99%|###\nsaved\n"),
        ("50%\r100%\r\nsaved\n", "100%\nsaved\n"),
        ("50%\r    \rsaved\n", "saved\n"),
        ("spin\x1b[2K\x1b[1Gdone\n", "done\n"),
        ("spin\r\x1b[Kdone\n", "done\n"),
        (NESTED + "\repochs 2/2\n\rbatch 9/9\ndone\n", "epochs 0/2\nepochs 2/2\nbatch 9/9\ndone\n"),
        (NESTED, "epochs 0/2\nepochs 1/2\nbatch 3/9"),
        ("top\x1b[999999999A\rover\n", "over\ntop"),
        ("\x1b[1;31merror\x1b[0m: \x1b[38;5;9mfull\x1b[m\n", "error: full\n"),
    ],
)
def test_the_last_state_of_each_line_is_left(printed: str, left: str) -> None:
    assert final_text(printed) == left
    screen = Screen()
    pieces = [screen.feed(character) for character in printed]
    assert "".join(pieces) + screen.rest() == left, "however it arrives"


@pytest.mark.parametrize(
    ("text", "left"),
    [
        ("\x1b]0;a title\x07a", "a"),
        ("\x1b]8;;https://example.org\x1b\\link\x1b]8;;\x1b\\", "link"),
        ("\x1b]52;c;aGVsbG8=\x07a", "a"),
        ("\x1bP1$r0m\x1b\\a\x1b(Bb\x1bMc\x1b7d", "abcd"),
        ("\x9b31ma\x9d0;title\x9cb", "ab"),
        ("\x1b]0;no end\na", "0;no end\na"),
        ("a\x1b", "a"),
    ],
)
def test_no_sequence_of_any_kind_is_left(text: str, left: str) -> None:
    assert without_sequences(text) == left


def test_a_progress_bar_takes_no_memory() -> None:
    screen = Screen()
    assert "".join(screen.feed(f"\r{n}") for n in range(10_000)) == ""
    assert screen.rest() == "9999"


def test_a_long_line_and_a_tall_screen_are_given_early() -> None:
    screen = Screen()
    assert len(screen.feed("x" * 3 * LONGEST)) == 3 * LONGEST
    tall = "".join(f"\x1b[A\x1b[A\r{n}" for n in range(10 * MOST_ROWS))
    assert len(screen.feed(tall) + screen.rest()) < 10 * MOST_ROWS
