"""What a trial run did, as notes on the cards and lines of a graph. Pure.

A `Trial` runs a network on this machine with a test message. An `Item` is a line, or the card (box)
of a processor or socket. A processor that stands for another network has one card for all calls in
that network; `Trial.shown` maps their names to it.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.addresses import processor_of
from flowctl.model.calls.calls import Result
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.local_run import Trial
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import body_text, failure_text
from flowctl.output.render.calls.trials import count_calls, failures

Records = Sequence[CallRecords]


def summary(trial: Trial) -> Span:
    """Return the state of a trial run, for the bottom bar."""
    if not trial.calls and trial.ending is None:
        return Span(" trial: loading the code ", Tone.CHIP)
    failed = len(failures(trial.calls))
    parts = [
        plural(count_calls(trial.calls), "call"),
        f"{failed} failed" if failed else "",
        "partial" if trial.partial else "",
        trial.stopped,
    ]
    state = "trial" if trial.ending else "trial running"
    return Span(f" {state}: {', '.join(filter(None, parts))} ", Tone.CHIP)


def marks(trial: Trial) -> dict[Item, Span]:
    """Return the result or failure on each card, and the value on each line.

    The first word is a sign, which says enough where there is no room for more.
    """
    results: dict[str, Result | None] = {records.call.id: records.result for records in trial.calls}
    return {
        item: Span(_sent_text(calls, results), Tone.NOTE)
        if item.is_edge
        else _outcome(_calls_through(calls))
        for item, calls in _by_item(trial).items()
    }


def prints(trial: Trial) -> dict[Item, Span]:
    """Return what the functions of each card printed last."""
    notes = {}
    for item, calls in _by_item(trial).items():
        printed = [records.call.output for records in calls if records.call.output.strip()]
        if printed and not item.is_edge:
            last = printed[-1].rstrip().splitlines()[-1]
            notes[item] = Span(f"printed {printable(one_line(last))}", Tone.DIM)
    return notes


def describe_item(trial: Trial, item: Item) -> list[Span]:
    """Return what an object received, returned and printed."""
    calls = _calls_through(_by_item(trial).get(item, ()))
    if not calls:
        return [Span("not reached", Tone.DIM)]
    chosen = next(iter(failures(calls)), calls[-1])
    spans = [Span(f"{plural(len(calls), 'call')}, such as ", Tone.DIM)] if len(calls) > 1 else []
    call = chosen.call
    given = Span(_input_text(chosen))
    if item.is_edge:
        return [*spans, given]
    if call.failure:  # first, as the end of the line may be cut
        spans += [Span(printable(failure_text(call)), Tone.BAD), Span(" with ", Tone.DIM), given]
    else:
        spans += [given, Span(" → ", Tone.DIM), Span(_result_text(chosen), Tone.NOTE)]
    if call.output:
        spans += [Span("  printed ", Tone.DIM), Span(printable(one_line(call.output)))]
    return spans


def _by_item(trial: Trial) -> dict[Item, list[CallRecords]]:
    """Return the calls of each card, by socket and by processor, and those over each line."""
    calls: dict[Item, list[CallRecords]] = defaultdict(list)
    for records in trial.calls:
        call = records.call
        items = [Item(call.plug, True)] if call.plug else []
        if call.status is not CallStatus.JOINED:  # its value is part of another call
            items += [Item(call.socket), Item(processor_of(call.socket))]
        items += [Item(trial.shown.get(item.name, item.name), item.is_edge) for item in items]
        for item in dict.fromkeys(items):
            calls[item].append(records)
    return calls


def _calls_through(calls: Records) -> Records:
    """Return the calls of a card.

    For the card of a network, these are only the last ones, with the values that entered it.
    """
    if len({processor_of(records.call.socket) for records in calls}) < 2:
        return calls
    known: dict[str, CallRecords] = {records.call.id: records for records in calls}
    senders = {records.call.parent for records in calls}
    last = []
    for records in calls:
        if records.call.id in senders and records.call.status is not CallStatus.FAILED:
            continue
        first = records
        while first.call.parent in known:
            first = known[first.call.parent]
        last.append(replace(records, given=first.given))
    return last


def _outcome(calls: Records) -> Span:
    """Return the outcome of the only call, or the number of calls."""
    failed = failures(calls)
    last = calls[-1]
    if last.call.status is CallStatus.RUNNING:
        return Span(f"● running{f', call {len(calls)}' if len(calls) > 1 else ''}", Tone.WARN)
    is_partial = not failed and any(records.call.is_omitted for records in calls)
    if len(calls) > 1 and not is_partial:
        text = plural(len(calls), "call")
        if failed:
            return Span(f"✗ {len(failed)} of {text}", Tone.BAD)
        return Span(f"✓ {text}", Tone.GOOD)
    if failed:
        return Span(f"✗ {failure_text(last.call)}", Tone.BAD)
    if last.call.status is CallStatus.FINISHED and not is_partial:
        return Span(f"✓ {_result_text(last)}", Tone.GOOD)
    return Span("◌ partial" if is_partial else f"◌ {last.call.status}", Tone.WARN)


def _sent_text(calls: Records, results: Mapping[str, Result | None]) -> str:
    """Return the only value of a line.

    That is the input of a call, or what its sender returned if it is part of a join.
    """
    if len(calls) > 1:
        return f"{len(calls)} values"
    given = calls[0].given
    call = calls[0].call
    result = results.get(call.parent) if call.parent else None
    if result and (given is None or given.content_type == ARGUMENTS):
        return body_text(result)
    return _input_text(calls[0])


def _input_text(records: CallRecords) -> str:
    given = records.given
    return body_text(given) if given else "a value"


def _result_text(records: CallRecords) -> str:
    """Return the result of a call, or its status if there is none."""
    result = records.result
    if result is None:
        return records.call.status.value
    return "no result" if result.body == b"null" else body_text(result)
