"""The order of options while a user types in a list."""

from flowctl.output.render.basics.lines import line
from flowctl.tui.commands.helping import filter_options


def test_equal_matches_keep_their_order() -> None:
    """A shorter word before the match must not put the plug for errors before that for results."""
    texts = ["a.x -> b.y   result as argument amount", "a.x !> b.y   error as argument amount"]
    options = [(line(text), lambda: None) for text in texts]
    assert [option[0].text for option in filter_options(options, "amount")] == texts


def test_a_match_in_an_earlier_word_is_first() -> None:
    options = [(line(text), lambda: None) for text in ("5 hosts  all calls", "9 calls  recent")]
    assert filter_options(options, "calls")[0] is options[1]
