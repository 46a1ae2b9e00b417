"""What failed calls have in common: planted causes are found, and chance is not reported."""

from collections.abc import Callable, Iterable
from math import comb, exp
from random import Random

import pytest
from msgspec.structs import replace

from flowctl.model.calls.causes import CallCondition, CallSample, SampledCall
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import BYTES, Value
from flowctl.planning.causes.explaining import CauseReport, compare
from flowctl.planning.causes.search import CauseSearch
from flowctl.planning.causes.sentences import conditions_text
from tests.support.planted_causes import PLANTED, compared, sampled, subjects, trial


def explained(values: Iterable[object], fails: Callable[..., object]) -> CauseReport:
    """Compare calls with these inputs, which arrive in random order."""
    values = list(values)
    Random(1).shuffle(values)
    calls = [(bool(fails(value)), sampled(n, value)) for n, value in enumerate(values)]
    return compared([c for bad, c in calls if bad], [c for bad, c in calls if not bad])


def orders(field: str, *values: object) -> list[dict[str, object]]:
    return [{"id": n, field: values[n % len(values)]} for n in range(200)]


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_cause_is_found_among_noise(name: str) -> None:
    assert subjects(trial(1, 600, 0.01, PLANTED[name])) == [PLANTED[name].about]


@pytest.mark.slow
def test_random_failures_have_no_cause() -> None:
    found = [trial(seed, 250, (0.03, 0.2, 0.5)[seed % 3]).summary for seed in range(15)]
    assert set(found) == {"nothing stands out in input, version, host or time"}


def test_the_probability_is_a_close_upper_bound_of_the_exact_one() -> None:
    search = CauseSearch([], (1 << 20) - 1, [str(n) for n in range(100)])
    calls = (1 << 12) - 1 | 0b11111 << 20  # 12 of 20 failed calls, 5 of 80 others
    exact = sum(comb(20, k) * comb(80, 17 - k) for k in range(12, 18)) / comb(100, 17)
    assert exact <= exp(-search._surprise(calls, (1 << 100) - 1)) <= 1.01 * exact


def test_the_sentence_has_both_shares() -> None:
    bad = [sampled(5 * n, {"id": n, "country": "CH"}) for n in range(214)]
    good = [sampled(n, {"id": -n, "country": "DE" if n % 50 else "CH"}) for n in range(1000)]
    good = [replace(call, id=f"g{call.id}", run_id=f"g{call.id}") for call in good]
    assert compared(bad, good).summary == "all 214 have country=CH; 2% of the others do"
    found = compare(CallSample(bad, 5000), CallSample(good, 2_123_456, is_estimate=True))
    assert found.summary == "all 214 sampled have country=CH; 2% of the sampled others do"
    assert found.notes == (
        "compared a random sample of 214 of 5,000 failed calls",
        "compared a random sample of 1,000 of about 2,100,000 successful calls",
    )


@pytest.mark.parametrize(
    ("values", "fails", "text"),
    [
        (orders("n", 1, True, 0, False), lambda o: o["n"] is True, "have n=true"),
        (orders("n", 7, "7", 8, "8"), lambda o: o["n"] == "7", 'have n="7"'),
        (orders("n", *range(-20, 180)), lambda o: o["n"] < 0, "have n < 0"),
        (orders("n", *range(200)), lambda o: 50 < o["n"] <= 90, "have n > 50 and n <= 90"),
        (orders("items", [], [1], [2, 3]), lambda o: not o["items"], "have len(items)=0"),
        (orders("to", *"abcdefgh"), lambda o: o["to"] in "bg", "have to in (b, g)"),
        (orders("a", [{"k": 1}], [{"k": 1}, {"k": 1}], [{"k": 1}, {}]), lambda o: {} in o["a"], "have no a[].k"),
        (orders("\x1b", "\x1b[2J", "b"), lambda o: o["\x1b"] != "b", r'have input["\u001b"]="\u001b[2J"'),
        ([f"{'aaaü'[n % 4]}{n:03}" for n in range(200)], lambda o: "ü" in o, "non-ASCII characters"),
        ([f"u{n}@{'abcd'[n % 4]}.org" for n in range(200)], lambda to: "@b" in to, "have domain(input)=b.org"),
        ([f"https://{'abcdef'[n % 6]}.org:80/{n}" for n in range(200)], lambda url: url[8] in "bc", "have domain(input) in (b.org, c.org)"),
        ([f"{5 * n}.25" for n in range(200)], lambda amount: float(amount) > 900, "have input > 900"),
        ([f"{n / 8}" for n in range(-40, 160)], lambda amount: float(amount) < 0, "have input < 0"),
        ([f"2030-03-{1 + n % 28:02}" for n in range(200)], lambda day: day > "2030-03-15", 'have date(input) >= "2030-03-16"'),
        ([f"{1900 + n}-01-01T10:00:00Z" for n in range(200)], lambda at: at < "1970", 'have date(input) <= "1969-01-01"'),
        (range(200), lambda number: number >= 150, "have input >= 150"),
        (["CH", "DE", "FR"] * 9, lambda name: name == "CH", "have input=CH"),
    ],
)  # fmt: skip
def test_a_cause_is_worded(values: list[object], fails: Callable[..., object], text: str) -> None:
    (cause,) = explained(values, fails).causes
    assert cause.sentence.startswith("all ")
    assert cause.sentence.endswith(f"{text}; none of the others do")


def test_correlated_fields_are_one_cause_and_separate_causes_are_two() -> None:
    places = [("CH", "CHF"), ("DE", "EUR"), ("FR", "EUR"), ("US", "USD"), ("IT", "EUR")]
    values = [
        dict(zip(("country", "currency"), places[n % 5], strict=True), n=n) for n in range(300)
    ]
    first, second = explained(values, lambda o: o["country"] == "CH" or o["n"] >= 280).causes
    assert {one.field for one in (*first.conditions, *first.alike)} == {"country", "currency"}
    assert [one.field for one in second.conditions] == ["n"]


def test_ascending_ids_do_not_explain_an_outage() -> None:
    calls = [sampled(n, {"order_id": 900 + n, "userId": f"u{900 + n}"}) for n in range(200)]
    (cause,) = compared(calls[100:], calls[:100]).causes
    assert ([one.subject for one in cause.conditions], cause.alike) == (["time"], ())


def test_repeats_of_one_call_count_once() -> None:
    good = [sampled(n, {"id": n, "country": "DE"}) for n in range(100)]
    edited = [
        sampled(100 + n, {"id": -n, "country": "CH"}, replays=f"{99 + n:032x}") for n in range(30)
    ]
    resent = [sampled(100 + n, {"id": 4711, "country": "CH"}) for n in range(30)]
    found = compared(edited, good)
    assert found.summary == "too few to compare: 1 different failed call"
    assert found.notes[0].startswith("not counted: 29 repeats")
    (cause,) = compared(resent, good).causes  # neither its country nor its time
    assert [one.test for one in cause.conditions] == ["same"]


@pytest.mark.parametrize(
    ("zeros", "others", "summary"),
    [
        (20, 0, "all 20 have the same input 0; none of the others do"),
        (20, 5, "20 of 25 have the same input 0; none of the others do"),
        (5, 5, "nothing stands out in input, version, host or time"),
        (2, 0, "too few to compare: 1 different failed call"),
    ],
)
def test_one_input_of_most_failures_is_the_cause(zeros: int, others: int, summary: str) -> None:
    failing = {0, *range(10, 200, 40)[:others]}
    found = explained([0] * zeros + [*range(1, 200)], failing.__contains__)
    assert found.summary == summary
    assert any("not counted" in note for note in found.notes) == (not found.causes)


def test_a_period_within_one_second_is_one_time() -> None:
    at = sampled(0, None).at
    text = conditions_text([CallCondition("time", "", test, at) for test in (">=", "<=")])
    assert text.startswith("arrived at ")


def test_a_field_that_runs_inherit_counts_once_for_each_run() -> None:
    def call(n: int, runs: int) -> SampledCall:
        value = {"row": n // runs, "shop": "ab"[n % runs in (0, 4)], "file": n % runs}
        return sampled(n, value, run_id=str(n % runs))

    def split(calls: list[SampledCall], every: int) -> CauseReport:
        return compared(calls[::every], [c for n, c in enumerate(calls) if n % every])

    assert split([call(n, 8) for n in range(400)], 8).causes == ()
    one_run = [sampled(n, {"row": n, "shop": "ab"[n % 8 == 0]}, run_id="r") for n in range(400)]
    assert split(one_run, 8).summary == "all 50 have shop=b; none of the others do"


def test_an_argument_is_the_same_field_however_it_was_sent() -> None:
    def call(n: int) -> SampledCall:
        body = b'{"id": %d, "to": "%s"}' % (n, b"DE" if n % 5 else b"CH")
        named = Value(b'{"order": %b, "$celery": {"retries": %d}}' % (body, n % 5), ARGUMENTS)
        return sampled(n, None, input=named if n % 2 else Value(body))

    (cause,) = compared(
        [*map(call, range(0, 100, 5))], [call(n) for n in range(100) if n % 5]
    ).causes
    assert (cause.sentence, cause.alike) == ("all 20 have to=CH; none of the others do", ())


def test_what_was_not_seen_is_named() -> None:
    inputs = [
        Value(b"\xff", BYTES),
        Value(b"[" * 300 + b"]" * 300),
        Value(b"[%b0]" % (b"0," * 400)),
    ]
    good = [sampled(n, None, input=inputs[n % 3], version=0) for n in range(1, 100) if n % 10]
    bad = [sampled(n, None, input=None) for n in range(0, 100, 10)]
    found = compared(bad, [replace(call, version=7) if n else call for n, call in enumerate(good)])
    assert (found.summary, found.example) == (
        "all 10 have no recorded input; none of the others do",
        "",
    )
    assert found.notes == (
        "10 calls without a recorded input",
        "only the first 300 fields of 30 inputs were read",
        "1 call without a recorded version",
    )
    assert compared(bad, []).summary == "no successful call to compare with"
    assert compared([], []).causes == ()


@pytest.mark.parametrize(("error", "field"), [("'CH'", "country"), ("no rate: CHF", "currency")])
def test_the_error_decides_between_equal_conditions(error: str, field: str) -> None:
    places = [("CH", "CHF"), ("DE", "EUR"), ("FR", "EUR")]
    calls = [
        sampled(n, {"id": n, "country": a, "currency": b}) for n, (a, b) in enumerate(places * 20)
    ]
    found = compare(CallSample(calls[::3], 20), CallSample(calls[1::3] + calls[2::3], 40), error)
    assert subjects(found) == [{field}]
