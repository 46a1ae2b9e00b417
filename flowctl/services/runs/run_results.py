"""The result of a whole run: that of one of its tasks, once all its calls have ended."""

from __future__ import annotations

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.relays import own_failures
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.calls.run_progress import RunProgress, latest_attempts
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.waiting import ConditionState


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
        control = self._control
        try:
            if not (state := self._check_run(self._name)).done:
                _refuse_failures(
                    control.store.traffic.retries.find_awaited(calls.run(control, self._name))
                )
                return state
            traced = calls.trace(control, self._name, with_senders=False)
        except NotFound:
            return ConditionState(False, f"run {self._name} has not started")
        states = map(self._check_run, sorted({call.run_id for call in traced} - {self._name}))
        return next((other for other in states if not other.done), state)

    def _check_run(self, name: str) -> ConditionState:
        if name not in self._runs:
            self._runs[name] = RunProgress(self._control, name)
        return self._runs[name].check()


def only_call(control: Control, name: str, socket: Socket) -> Call:
    """Return the one successful call of a socket in a run.

    The runs in which a join continues that run are included.

    Raises:
        CallFailed: another call of the socket has failed or was cancelled; or there is none, and
            any call has.
        Refused: there is none for another reason, or there are several.
    """
    traced = calls.trace(control, name, with_senders=False)
    places = renamed_queues.present_sockets(control, traced)
    of_socket = [call for call in traced if places[call.id] == (socket.network, socket.name)]
    results = [c for c in of_socket if c.status is CallStatus.FINISHED and c.plug != RESULT_PLUG]
    if len(results) == 1:
        _refuse_failures([call for call in of_socket if call.failure != SKIPPED])
        return results[0]
    if results:
        raise Refused(
            f"{socket.name} has {len(results)} results in run {name}",
            remedy="name the task that collects them",
        )
    _refuse_failures(traced)
    calls.refuse_unrecorded(control, socket)
    raise Refused(
        f"run {name} has ended without a call of {socket.name}", remedy=f"flowctl trace {name}"
    )


def _refuse_failures(run_calls: list[Call]) -> None:
    """Raise `CallFailed` for the first failed call, or else for the first cancelled one."""
    latest = latest_attempts(run_calls)
    cancelled = [call for call in latest if call.status is CallStatus.CANCELLED]
    for call in (*own_failures(latest), *cancelled):
        if has_socket(call.socket):
            calls.refuse_failed(call)
