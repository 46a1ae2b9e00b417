"""Failures grouped by socket and exception, with their dead letters and common traits."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import NotFound, StateDenied
from flowctl.model.addresses import QueueName, SocketName, dead_queue, has_socket, processor_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.causes import CallSample, Explanation, SampledCall
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.flow import Socket, Track
from flowctl.model.states import CallStatus
from flowctl.model.summaries import FailureGroup
from flowctl.planning.causes.explaining import compare
from flowctl.services.control import Control
from flowctl.services.object_names import scope
from flowctl.services.repairs.failed_calls import ErrorCount
lazy from flowctl.services.records import call_pages
lazy from flowctl.services.repairs import failed_calls, handled_failures

ALL = 100_000
"""The limit where all failures of a group are requested."""
_ANY = CallFilter()
MOST_EXPLAINED = 10
"""Kinds of errors that one request explains."""
_FAILED_SAMPLE = 1_000
_SUCCESSFUL_SAMPLE = 2_000
_SAMPLE_BYTES = 8 << 20
"""Of inputs, after which a sample ends early."""
_MOST_SAMPLE_BYTES = 32 << 20
"""The same for a sample that has few calls."""
_CHUNK = 100

ErrorKind = tuple[str, SocketName, str]
"""Network, socket and exception."""


def groups(control: Control, network: str = "", within: CallFilter = _ANY) -> list[FailureGroup]:
    """Return the failures of a network, or of all, the newest first."""
    chosen = scope(control, network)
    which = failed_calls.Choice(filter=replace(within, network=chosen), with_left=True)
    summed = _by_kind(control, which)
    letters = _letters(control, chosen)
    shown = [_group(count, letters) for count in summed.values()]
    shown_sockets = {(group.network, group.socket) for group in shown}
    return shown + [
        FailureGroup(name, socket, "", 0, count, None, "calls no longer on record")
        for (name, socket), count in letters.items()
        if count and (name, socket) not in shown_sockets and within == _ANY
    ]


def narrowed(group: FailureGroup, calls: Sequence[Call]) -> FailureGroup:
    """Return a group that consists of only these of its calls, of which the first is the newest."""
    count = ErrorCount(calls[0], len(calls), len({*map(message_of, calls)}))
    return replace(_group(count, None), letters=group.letters)


def as_row(call: Call) -> FailureGroup:
    """Return a failed call in the form of a group, without numbers."""
    return _group(ErrorCount(call, 0, 1), None)


def kind_of(call: Call) -> ErrorKind:
    """Return the group of a failed call."""
    return call.network, call.socket, call.failure.type if call.failure else ""


def message_of(call: Call) -> str:
    """Return the message of the exception of a call."""
    return call.failure.message if call.failure else ""


def _by_kind(control: Control, which: failed_calls.Choice) -> dict[ErrorKind, ErrorCount]:
    """Count the failures of each kind of error."""
    by_kind: dict[ErrorKind, ErrorCount] = {}
    # The database tells a reserved type that a task has raised from flowctl's own.
    for call, calls, messages in failed_calls.count_by_error(control, which):
        newer = by_kind.get(kind_of(call), ErrorCount(call, 0, 0))
        by_kind[kind_of(call)] = ErrorCount(
            newer.newest, newer.calls + calls, newer.messages + messages
        )
    return by_kind


def _group(count: ErrorCount, letters: Mapping[tuple[str, SocketName], int] | None) -> FailureGroup:
    newest, calls, messages = count
    network, socket, exception = kind_of(newest)
    held = None if letters is None else letters.get((network, socket), 0)
    return FailureGroup(
        network,
        socket,
        exception,
        calls,
        held,
        newest.finished_at,
        message_of(newest),
        newest,
        messages,
    )


def _letters(control: Control, network: str) -> dict[tuple[str, SocketName], int]:
    """Return the number of dead letters by network and socket."""
    sockets: dict[QueueName, Socket] = {
        dead_queue(socket.queue): socket for socket in control.store.flows.sockets(network)
    }
    counts = control.store.traffic.parked.counts(sockets)
    return {(sockets[name].network, sockets[name].name): count for name, count in counts.items()}


def is_passed_on(control: Control, call: Call) -> bool:
    """Return whether an error plug has received a failure, or that of a composition around it."""
    return bool(handled_failures.handlers(control, [call]))


def of_group(
    control: Control,
    network: str,
    socket: str,
    kind: str,
    within: CallFilter = _ANY,
    *,
    repeated: bool = False,
) -> list[Call]:
    """Return all failed calls of a socket that ended with one exception.

    Those that ran again are left out, unless `repeated` is set.
    """
    call_filter = replace(within, network=network, limit=ALL)
    which = failed_calls.Choice(
        socket=socket, type=kind, filter=call_filter, repeated=repeated, with_left=True
    )
    return failed_calls.failures(control, which)


def of_letter(control: Control, name: str) -> Failure | None:
    """Return the failure of the call of a dead letter; None if it is not on record."""
    try:
        return control.store.traffic.calls.get(name).failure
    except NotFound:
        return None


def is_explainable(kind: ErrorKind) -> bool:
    """Return whether a kind of error can be explained.

    Dead letters without records cannot, nor can a canvas, which repeats the failure of its step.
    """
    _, socket, exception = kind
    return has_socket(socket) and bool(exception)


def explain(control: Control, which: failed_calls.Choice) -> tuple[list[Explanation], str]:
    """Explain each kind of error among the selected failures, the most frequent first.

    The second value names what was left out, if anything.
    """
    by_kind = _by_kind(control, which)
    kinds = sorted(filter(is_explainable, by_kind), key=lambda kind: -by_kind[kind].calls)
    explained = [
        _explain_counted(control, by_kind[kind], which.filter) for kind in kinds[:MOST_EXPLAINED]
    ]
    if more := len(kinds[MOST_EXPLAINED:]):
        return explained, f"{more} more of the {len(kinds)} kinds of errors were not explained"
    return explained, ""


def _explain_counted(control: Control, count: ErrorCount, within: CallFilter) -> Explanation:
    explained = explain_kind(control, kind_of(count.newest), message_of(count.newest), within)
    if count.messages == 1:
        return explained

    note = (
        f"the failed calls have {count.messages:,} different messages, and only the latest is "
        "shown; see flowctl errors ls"
    )
    return replace(explained, notes=(note, *explained.notes))


def explain_kind(control: Control, kind: ErrorKind, error: str, within: CallFilter) -> Explanation:
    """Compare the failed calls of a kind with the successful calls of their socket.

    Both match `within`.
    """
    network, socket, exception = kind
    processor = processor_of(socket)
    which = replace(within, network=network, processor=processor, socket=socket, ran_by=())

    draw = control.store.call_samples.draw
    failed = draw(replace(which, status=(CallStatus.FAILED,)), _FAILED_SAMPLE, exception)
    successful = draw(replace(which, status=(CallStatus.FINISHED,)), _SUCCESSFUL_SAMPLE)

    try:
        comparison = compare(
            _with_inputs(control, failed), _with_inputs(control, successful), error
        )
    except StateDenied:
        comparison = compare(failed, successful, error, has_inputs=False)

    with suppress(NotFound):
        if control.store.flows.processor(processor, network).spec.track is not Track.ALL:
            note = f"successful calls are recorded only with `track: all`, which {processor} lacks"
            comparison = comparison._replace(notes=(*comparison.notes, note))

    return Explanation(
        network=network, socket=socket, type=exception, error=error, **comparison._asdict()
    )


def _with_inputs(control: Control, sample: CallSample) -> CallSample:
    calls: list[SampledCall] = []
    size = 0
    for chunk in call_pages.by_input_size(control, sample.calls, _CHUNK):
        inputs = control.store.traffic.calls.inputs([call.id for call in chunk])
        calls += [replace(call, input=inputs[call.id]) for call in chunk if call.id in inputs]
        size += sum(len(value.body) for value in inputs.values() if value)
        if size > (_SAMPLE_BYTES if len(calls) >= _CHUNK else _MOST_SAMPLE_BYTES):
            break
    return replace(sample, calls=calls)
