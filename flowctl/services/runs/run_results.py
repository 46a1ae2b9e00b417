"""The result of a whole run: that of one of its tasks, once all its calls have ended."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, reported_failures, run_states
from flowctl.services.calls.run_progress import RunProgress
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.waiting import ConditionState


class RunEnd:
    """Checks whether a run has ended, together with the runs that continue it.

    Those are the runs with which a join has paired its values, and those of the calls that ran
    instead of its debounced ones.
    """

    def __init__(self, control: Control, name: str) -> None:
        self._control = control
        self._name = name
        self._runs: dict[str, RunProgress] = {}

    def check(self) -> ConditionState:
        """Return the state of the first run that has not ended.

        Raises:
            CallFailed: a gather or join waits for the retry of a failed call.
        """
        own = self._check_run(self._name)
        names = [self._name]
        for name in names:  # it grows during the iteration
            condition = own if name == self._name else self._check_run(name)
            if not condition.done:
                return condition
            if state := self._progress(name).state:
                records = self._control.store.traffic.calls
                superseded = records.with_status(state.id, [CallStatus.SUPERSEDED])
                names += [id_ for id_ in _successors(superseded) if id_ not in names]
        return own

    def _check_run(self, name: str) -> ConditionState:
        progress = self._progress(name)
        try:
            condition = progress.check()
        except NotFound:
            return ConditionState(False, f"run {name} has not started")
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


def only_call(control: Control, name: str, socket: Socket) -> Call:
    """Return the one successful call of a socket in a run.

    The runs in which a join continues that run are included; their calls before the join only if
    the socket has no others. A debounced call is replaced by its successor and what followed it.

    Raises:
        CallFailed: another call of the socket has failed or was cancelled; or there is none, and
            any call has.
        Refused: there is none for another reason, or there are several.
    """
    own = calls.run(control, name)
    traced = calls.with_connected(control, own, with_senders=False)
    instead = _run_instead(control, traced)
    traced += instead.values()
    places = renamed_queues.present_sockets(control, traced)
    of_socket = [call for call in traced if places[call.id] == (socket.network, socket.name)]
    by_id = {call.id: call for call in traced}
    following = [
        call
        for call in of_socket
        if call.run_id == own[0].run_id or call.id in instead or _follows_join(call, by_id)
    ]
    of_socket = following or of_socket
    results = [call for call in of_socket if call.status is CallStatus.FINISHED]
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


def _successors(run_calls: Iterable[Call]) -> list[str]:
    """Return the calls that run instead of the debounced ones among these."""
    superseded = (call for call in run_calls if call.status is CallStatus.SUPERSEDED)
    return sorted({call.failure.call_id for call in superseded if call.failure})


def _run_instead(control: Control, traced: Sequence[Call]) -> dict[str, Call]:
    """Return the successors of debounced calls in other runs, and all that descend from them."""
    known: set[str] = {call.id for call in traced}
    instead: dict[str, Call] = {}
    unread = _successors(traced)
    while unread:
        for successor in control.store.traffic.calls.find([unread.pop()]):
            if successor.id in known or successor.id in instead:
                continue
            children = defaultdict[str, list[Call]](list)
            for call in calls.trace(control, successor.id, with_senders=False):
                children[call.parent].append(call)
            descent = [successor]
            for call in descent:  # it grows during the iteration
                descent += children.pop(call.id, [])
            instead |= {call.id: call for call in descent if call.id not in known}
            unread += _successors(descent)
    return instead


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
