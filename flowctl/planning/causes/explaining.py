"""Compares samples of failed and of successful calls, and names what it could not see.

Repeats of one failure would look like a pattern, so replays and inputs that were sent again count
once. A set of calls is an integer with a bit for each (see `candidates.py`); the failed calls,
`bad`, have the lowest bits.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.model.calls.causes import CallCondition, CallSample, Cause, SampledCall, SampleSize
from flowctl.model.calls.values import Value
from flowctl.planning.causes import candidates
from flowctl.planning.causes.candidates import LEAST_CALLS, InputFields
from flowctl.planning.causes.search import CauseSearch, FoundCause
from flowctl.planning.causes.sentences import cause_text, count_text
from flowctl.portable.formats.references import full_size

_UNIQUE = 0.9
"""Share of different inputs among successful calls from which equal inputs are taken as repeats."""


class CauseReport(NamedTuple):
    """The fields of `Explanation` that follow from the calls."""

    summary: str
    causes: tuple[Cause, ...]
    failed: SampleSize
    successful: SampleSize
    notes: tuple[str, ...]
    example: str


def compare(
    failed: CallSample, successful: CallSample, error: str = "", *, has_inputs: bool = True
) -> CauseReport:
    """Return what failed calls have in common.

    Without `has_inputs`, only version, host and time are compared.
    """
    good = _without_replays(successful.calls)
    all_bad = _without_replays(failed.calls)
    bad, resent = _without_resent(all_bad, good)
    calls = [*bad, *good]
    bad_set = (1 << len(bad)) - 1

    fields = InputFields(candidates.decoded_inputs([c.input for c in calls]) if has_inputs else [])
    families = [*fields.families(bad_set), *candidates.circumstances(calls, bad_set)]
    selections = [*CauseSearch(families, bad_set, [call.run_id for call in calls]).causes(error)]

    if not selections and has_inputs and resent and (same := _same_input(all_bad, resent)):
        # The resent input is the cause, so its repeats count again. From here on, bit n is
        # `all_bad[n]`; `calls` is used only for notes, which need no order.
        selections = [same]
        bad = all_bad
        bad_set = (1 << len(all_bad)) - 1
        resent = None

    sides = _side(failed, bad), _side(successful, good)
    causes = tuple(_cause(selection, bad_set, *sides) for selection in selections)
    # The failed calls that meet the first cause; the example is one of them.
    typical = [call for n, call in enumerate(bad) if selections and selections[0].calls >> n & 1]
    notes = [
        *_sample_notes(*sides),
        *_repeat_notes(len(failed.calls) - len(bad), resent, bad),
        *_blind_spots(calls, fields, has_inputs=has_inputs),
    ]
    summary = (
        causes[0].sentence if causes else _no_cause(len(bad), len(good), has_inputs=has_inputs)
    )

    return CauseReport(summary, causes, *sides, tuple(notes), _smallest(typical) or _smallest(bad))


def _without_replays(calls: Sequence[SampledCall]) -> list[SampledCall]:
    """Keep one of the calls that repeat each other. The attempts of a call have only one record."""
    origins = {call.id: call.replays for call in calls if call.replays}
    kept: dict[str, SampledCall] = {}
    for call in calls:
        first = call.id
        for _ in range(len(origins)):
            if first not in origins:
                break
            first = origins[first]
        kept.setdefault(first, call)
    return [*kept.values()]


def _without_resent(
    bad: list[SampledCall], good: Sequence[SampledCall]
) -> tuple[list[SampledCall], Value | None]:
    """Keep one failed call of each input if inputs are otherwise unique.

    Also return the most repeated input.
    """
    inputs = [call.input for call in good if call.input]
    successful = set(inputs)
    if len(inputs) < LEAST_CALLS or len(successful) < _UNIQUE * len(inputs):
        return bad, None
    counts = Counter(call.input for call in bad if call.input and call.input not in successful)
    # Calls with an input that never succeeded share a key; any other call has its ID as key.
    kept = {call.input if call.input in counts else call.id: call for call in bad}
    return [*kept.values()], next((value for value, n in counts.most_common(1) if n > 1), None)


def _same_input(bad: Sequence[SampledCall], resent: Value) -> FoundCause | None:
    """Return an input that never succeeded as the cause, if most failed calls have it.

    It may be one call that was sent again and again, so none of its fields is singled out.
    """
    same = candidates.as_set(n for n, call in enumerate(bad) if call.input == resent)
    if same.bit_count() < max(LEAST_CALLS, len(bad) // 2 + 1):
        return None
    return FoundCause((CallCondition("input", ".", "same", _input_text(resent)),), same, ())


def _input_text(value: Value) -> str:
    return one_line(printable(" ".join(value.body[:400].decode(errors="replace").split())))


def _side(sample: CallSample, compared: Sequence[SampledCall]) -> SampleSize:
    is_sample = sample.is_estimate or len(sample.calls) < sample.total
    return SampleSize(len(compared), sample.total, sample.is_estimate, is_sample)


def _cause(selection: FoundCause, bad_set: int, *sides: SampleSize) -> Cause:
    cause = Cause(
        conditions=tuple(map(_with_time, selection.conditions)),
        failed=(selection.calls & bad_set).bit_count(),
        successful=(selection.calls & ~bad_set).bit_count(),
        alike=tuple(map(_with_time, selection.alike)),
    )
    return replace(cause, sentence=cause_text(cause, *sides))


def _with_time(condition: CallCondition) -> CallCondition:
    if condition.subject != "time":
        return condition
    return replace(condition, value=datetime.fromtimestamp(condition.value, UTC))


def _no_cause(bad: int, good: int, *, has_inputs: bool) -> str:
    if not good:
        return "no successful call to compare with"
    if bad < LEAST_CALLS:
        return f"too few to compare: {plural(bad, 'different failed call')}"
    compared = "input, version, host or time" if has_inputs else "version, host or time"
    return f"nothing stands out in {compared}"


def _smallest(calls: Sequence[SampledCall]) -> str:
    """Return the ID of the call with the smallest input that a worker has run."""
    known = [(full_size(call.input.body), call.id) for call in calls if call.input and call.agent]
    return min(known, default=(0, ""))[1]


def _sample_notes(failed: SampleSize, successful: SampleSize) -> Iterator[str]:
    for side, outcome in ((failed, "failed"), (successful, "successful")):
        if side.is_sample:
            yield f"compared a random sample of {side.compared:,} of {count_text(side, outcome)}"
        if side.is_estimate and side.compared < 100:
            yield (
                f"few {outcome} calls were found among so many records; a shorter period finds more"
            )


def _repeat_notes(repeats: int, resent: Value | None, bad: Sequence[SampledCall]) -> Iterator[str]:
    if repeats:
        text = _input_text(resent) if resent else ""
        most = f", most often {text}" if text else ""
        yield f"not counted: {plural(repeats, 'repeat')} of a failed call or its input{most}"
    if 2 * (runs := len({call.run_id for call in bad})) < len(bad):
        yield (
            f"the failed calls belong to {plural(runs, 'run')}; "
            "a field that is the same in a run counts once"
        )


def _blind_spots(
    calls: Sequence[SampledCall], fields: InputFields, *, has_inputs: bool
) -> Iterator[str]:
    if not has_inputs:
        yield "inputs were not compared: your account may not read them"
    elif unrecorded := sum(call.input is None for call in calls):
        yield f"{plural(unrecorded, 'call')} without a recorded input"
    if large := sum(full_size(c.input.body) != len(c.input.body) for c in calls if c.input):
        yield f"{plural(large, 'call')} with large values, of which only the size was compared"
    if fields.cut:
        yield (
            f"only the first {candidates.MOST_FIELDS} fields of "
            f"{plural(len(fields.cut), 'input')} were read"
        )
    if fields.left_out:
        yield (
            f"not compared: {plural(fields.left_out, 'field')} beyond the "
            f"{candidates.MOST_PATHS} most frequent"
        )
    if unknown := sum(not call.version for call in calls if call.agent):
        yield f"{plural(unknown, 'call')} without a recorded version"
