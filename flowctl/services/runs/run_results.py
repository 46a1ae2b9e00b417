"""The result of a whole run: that of one of its tasks, once all its calls have ended."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.runs.run_progress import RunProgress
from flowctl.services.waiting import ConditionState
lazy from flowctl.services.calls import calls, run_states
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.repairs import reported_failures


class RunEnd:
    """Checks whether a run has ended, together with the runs in which a join continues it."""

    def __init__(self, control: Control, name: str) -> None:
        self._control = control
        self._name = name
        self._runs: dict[str, RunProgress] = {}

    def check(self) -> ConditionState:
        """Return the state of the first run that has not ended.

        Raises:
            CallFailed: a gather or join waits for the retry of a failed call.
        """
        progress = self._progress(self._name)
        try:
            condition = progress.check()
        except NotFound:
            return ConditionState(False, f"run {self._name} has not started")
        if progress.state is None:  # its first call was cancelled before it had a record
            return condition
        if not condition.done:
            _refuse_failures(self._control.store.traffic.calls.find(progress.state.awaited))
            return condition
        _, *others = run_states.with_continuations(self._control, progress.state)
        conditions = (self._progress(run.state.id).check() for run in others)
        return next((other for other in conditions if not other.done), condition)

    def _progress(self, name: str) -> RunProgress:
        if name not in self._runs:
            self._runs[name] = RunProgress(self._control, name)
        return self._runs[name]


def successors(control: Control, name: str, socket: Socket) -> Iterator[CallId]:
    """Yield the calls that run instead of debounced ones, if a run has no result of a socket.

    Let the run of each end before you take the next: it may be debounced, too.
    """
    unread: list[CallId] = []
    with suppress(NotFound):  # its first call was cancelled before it had a record
        runs = run_states.with_continuations(control, run_states.read(control, name))
        unread = _superseded_by(call for run in runs for call in run.unfinished)
    traced = calls.with_continuing(control, calls.run(control, name)) if unread else []
    if not unread or any(map(_has_finished, _of_socket(control, traced, socket))):
        return
    known = {call.id for call in traced}
    for call_id in unread:  # it grows during the iteration
        if call_id not in known:
            known.add(call_id)
            yield call_id
            unread += _superseded_by(_descent(control, call_id))


def _superseded_by(run_calls: Iterable[Call]) -> list[CallId]:
    superseded = (call for call in run_calls if call.status is CallStatus.SUPERSEDED)
    return sorted({CallId(call.failure.call_id) for call in superseded if call.failure})


def _descent(control: Control, call_id: CallId) -> list[Call]:
    """Return a call and all that follow from it; nothing if it has no record."""
    descent = control.store.traffic.calls.find([call_id])
    children = defaultdict[str, list[Call]](list)
    for call in calls.run(control, call_id) if descent else ():
        children[call.parent].append(call)
    for call in descent:  # it grows during the iteration
        descent += children.pop(call.id, [])
    return descent


def _of_socket(control: Control, run_calls: Sequence[Call], socket: Socket) -> list[Call]:
    sockets_by_call = renamed_queues.present_sockets(control, run_calls)
    return [call for call in run_calls if sockets_by_call[call.id] == (socket.network, socket.name)]


def _has_finished(call: Call) -> bool:
    return call.status is CallStatus.FINISHED


def only_call(control: Control, name: str, socket: Socket) -> Call:
    """Return the one successful call of a socket in a run.

    The runs in which a join continues that run are included; their calls before the join only if
    the socket has no others. So are its `successors`, with the calls that follow from them.

    Raises:
        CallFailed: another call of the socket has failed or was cancelled; or there is none, and
            any call has.
        Refused: there is none for another reason, or there are several.
    """
    own = calls.run(control, name)
    traced = calls.with_continuing(control, own)
    later = successors(control, name, socket) if _superseded_by(traced) else ()
    instead = {call.id: call for call_id in later for call in _descent(control, call_id)}
    by_id = {call.id: call for call in traced} | instead
    traced = list(by_id.values())

    of_socket = _of_socket(control, traced, socket)
    following = [
        call
        for call in of_socket
        if call.run_id == own[0].run_id or call.id in instead or _follows_join(call, by_id)
    ]
    of_socket = following or of_socket

    results = list(filter(_has_finished, of_socket))
    if len(results) == 1:
        _refuse_failures([call for call in of_socket if call.failure != SKIPPED])
        return results[0]
    if results:
        raise Refused(
            f"{socket.name} has {len(results)} results in run {name}",
            remedy="name the task that collects them",
        )

    _refuse_failures(traced)
    for call in of_socket:
        if call.is_caught:
            calls.refuse_failed(call)
    calls.refuse_unrecorded(control, socket)
    raise Refused(
        f"run {name} has ended without a call of {socket.name}", remedy=f"flowctl trace {name}"
    )


def _follows_join(call: Call, by_id: dict[CallId, Call]) -> bool:
    """Return whether a call, or one before it, has received a value for a join."""
    while not call.argument and call.parent in by_id:
        call = by_id[CallId(call.parent)]
    return bool(call.argument)


def _refuse_failures(run_calls: list[Call]) -> None:
    """Raise `CallFailed` for the first failed call, or else for the first cancelled one."""
    retried = {call.replays for call in run_calls}
    latest = [call for call in run_calls if call.id not in retried and not call.is_caught]
    cancelled = [call for call in latest if call.status is CallStatus.CANCELLED]
    failed = own_failures(latest)
    of_sockets = [call for call in failed if has_socket(call.socket)]
    # A composition that a program has sent has no socket.
    final = [call for call in failed if reported_failures.may_be_final(call)]
    for call in (*of_sockets, *final, *(call for call in cancelled if has_socket(call.socket))):
        calls.refuse_failed(call)
