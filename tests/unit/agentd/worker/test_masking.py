"""No piece of a secret is printed, however its text arrives."""

import json
import traceback
from itertools import pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from agentd.worker.call.masking import Mask
from agentd.worker.call.transcript import Transcript
from flowctl.services.access.redaction import Redactor
from tests.acceptance.planted_secrets_app import printed_forms

KEY = "sk_live_51H8"
PEM = "-----BEGIN KEY-----\nMIIEvQIBADAN\nq2f5Lx0Wz9aB\n-----END KEY-----\n"


def recorded_output(mask: Mask, pieces: list[str]) -> str:
    """Return what the record of a call contains after these writes."""
    transcript = Transcript(mask)
    for piece in pieces:
        transcript.take("stdout", piece)
    transcript.finish()
    return transcript.text()


@pytest.mark.slow
@given(st.lists(st.integers(0, 200), max_size=8), st.sampled_from([KEY, PEM, "aab", "a\na\nab"]))
def test_a_value_is_masked_wherever_writes_divide_it(cuts: list[int], value: str) -> None:
    mask = Mask([value.ljust(4, "x")])
    value = value.ljust(4, "x")
    text = f"aa begin {value} and {value}{value} end, a\n"
    places = sorted({min(cut, len(text)) for cut in cuts} | {0, len(text)})
    pieces = [text[begin:end] for begin, end in pairwise(places)]
    assert recorded_output(mask, pieces) == "aa begin *** and ****** end, a\n"


@pytest.mark.parametrize("value", ["pass\rx", "\x1b[31m", "\x1b[31mab"])
def test_short_remainder_of_a_value_after_control_sequences_is_not_masked(value: str) -> None:
    assert recorded_output(Mask([value]), ["abx 31m\n"]) == "abx 31m\n"


@pytest.mark.slow
@given(st.lists(st.text("abc\n", max_size=4), max_size=12))
def test_text_without_a_value_is_unchanged(pieces: list[str]) -> None:
    assert recorded_output(Mask(["abcabcx", "bb\nbbx"]), pieces) == recorded_output(Mask(), pieces)


def test_a_value_that_begins_another_is_masked_as_far_as_it_is_printed() -> None:
    mask = Mask(["pass", "password1"])
    assert recorded_output(mask, ["pass", "word1 pass", "word2"]) == "*** ***word2"


def test_each_line_of_a_value_with_several_lines_is_masked() -> None:
    text = "".join(f"  {line}\n" for line in PEM.splitlines())
    assert recorded_output(Mask([PEM]), [text]) == "  ***\n" * 4


def test_colours_within_a_value_do_not_reveal_it() -> None:
    assert recorded_output(Mask([KEY]), [f"{KEY[:4]}\x1b[31m{KEY[4:]}\x1b[0m\n"]) == "***\n"


def test_errors_and_json_that_quote_a_value_are_masked() -> None:
    value = 'one "two"\nthree\\\N{SNOWMAN}'
    mask = Mask([value])
    try:
        raise KeyError(value)
    except KeyError as error:
        text = "".join(traceback.format_exception_only(error))
    assert mask.hide(text) == "KeyError: '***'\n"
    for is_ascii in (True, False):
        assert mask.hide(json.dumps({"key": value}, ensure_ascii=is_ascii)) == '{"key": "***"}'


@pytest.mark.parametrize("value", ["", "1", "abc"])
def test_short_values_are_not_masked(value: str) -> None:
    assert Mask([value]).hide("1 abc") == "1 abc"


def test_text_is_not_held_back_longer_than_necessary() -> None:
    transcript = Transcript(Mask([PEM]))
    assert transcript.take("stdout", "working\n") == ["working"]
    assert transcript.take("stdout", "-----BEGIN KEY-----\n") == []
    assert transcript.take("stdout", "of another\n") == ["***", "of another"]


@pytest.mark.slow
@given(st.lists(st.integers(0, 200), max_size=8))
@example([81])  # after the last digit of the link, which could begin another
def test_a_link_is_masked_wherever_writes_divide_it(cuts: list[int]) -> None:
    link = "fca_" + "0f" * 32
    text = f"see /approve/{link} or {link[:60]}… {KEY} fca_0 of"
    places = sorted({min(cut, len(text)) for cut in cuts} | {0, len(text)})
    stream = Mask([KEY]).stream()
    shown = "".join(stream.feed(text[begin:end]) for begin, end in pairwise(places))
    assert shown + stream.finish() == "see /approve/*** or ***… *** fca_0 of"


@given(st.integers(0, 60))
def test_the_password_of_any_url_is_masked(cut: int) -> None:
    text = 'at redis://:p%40ss@cache/0 {"a":"http://web:80","b":"ann@shop"}\n'
    assert recorded_output(Mask(), [text[:cut], text[cut:]]) == text.replace("p%40ss", "***")


def test_a_secret_url_is_masked_whole() -> None:
    assert Mask(["amqp://a:bcde@mq/x"]).hide("to amqp://a:bcde@mq/x") == "to ***"


@pytest.mark.parametrize("secret", ["sk_live_47110815", 'pä\'ss "wort" <4711>/+\\'])
def test_logs_and_reports_mask_the_forms_in_which_programs_print(secret: str) -> None:
    for form in printed_forms(secret):
        for hide in (Mask([secret]).hide, Redactor([secret]).text):
            before, mark, after = hide(form).partition("***")
            assert (mark, len(before) <= 8, len(after) <= 4) == ("***", True, True), form
