"""Finds the open runs whose values no longer fit the parameters of an app's tasks.

The values are the arguments of steps that have yet to run, the results in incomplete lists and in
guards, the values at approvals, and queued messages. The present parameters are those that workers
have reported, so only a plan that changes some reads any run.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache

import msgspec

from flowctl.base.clock import within
from flowctl.base.text.formatting import first_of, one_line, plural, printable
from flowctl.errors import Denied, StateDenied, Unavailable
from flowctl.model.addresses import QueueName, SocketName, named_queue, queue_of, socket_of
from flowctl.model.calls.canvas import Canvas, Step
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.pointers import Path, Pointer, read_pointer
from flowctl.model.calls.values import JSON
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Argument, NetworkSpec, PlugKind, PlugSpec
from flowctl.planning.canvas import at
from flowctl.portable.formats.failure_values import FAILURE_MARK
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.changes.renames import moves
from flowctl.services.control import Control
from flowctl.services.networks.waiting_values import Indexes
lazy from flowctl.services.networks import affected_schedules, waiting_values
lazy from flowctl.services.queues import backlog, needed_steps, stored_calls

MOST_RUNS = 5_000
"""The compositions, and the calls at approvals, that a plan reads."""
MOST_VALUES = 50_000
"""The steps and the results that it reads of these compositions."""
MOST_MESSAGES = 1_000
"""The messages that it reads of each queue."""
_PAGE = 200
_BROKER_TIMEOUT = 5.0
_REASON = 200
"""Characters of the example in a warning."""

Parameters = Mapping[QueueName, Sequence[Argument]]
"""The new parameters of tasks, by the queues that these have before the change."""
_Receivers = list[tuple[QueueName, Argument]]


def warnings(
    control: Control,
    changes: Changes,
    target: NetworkSpec,
    declared: Mapping[str, Sequence[Argument]],
) -> list[str]:
    """Return a warning for each task that open runs or schedules will call with unfit values.

    `declared` has the parameters that the tasks of `target` have, by socket.
    """
    changed = _changed(control, changes, declared)
    if not changed:
        return []
    return [*_of_runs(control, target, changed), *_of_schedules(control, target, changed)]


def _of_schedules(control: Control, target: NetworkSpec, changed: Parameters) -> Iterator[str]:
    scheduled = changed.keys() & control.store.schedules.sockets(target.name)
    if not scheduled:
        return
    for socket in control.store.flows.sockets(target.name):
        if socket.queue not in scheduled:
            continue
        warning = affected_schedules.misfit_warning(
            control, socket.queue, changed[socket.queue], hides_input=socket.spec.hide_input
        )
        if warning:
            yield warning


def _of_runs(control: Control, target: NetworkSpec, changed: Parameters) -> list[str]:
    account = control.store.accounts.current()
    if account and account.hides_payloads:
        return _unchecked(control, changed)
    search = _Search(control, target, changed)
    try:
        search.read_compositions()
        search.read_approvals()
        search.read_queues()
    except StateDenied:
        return _unchecked(control, changed)
    return list(search.warnings())


def _changed(
    control: Control, changes: Changes, declared: Mapping[str, Sequence[Argument]]
) -> Parameters:
    if changes.new or changes.is_empty:
        return {}
    moved = moves(changes)
    changed = {}
    for socket in control.store.flows.sockets(changes.network):
        new = declared.get(moved.get(socket.name, socket.name))
        if new is not None and not (socket.task and socket.task.arguments == tuple(new)):
            changed[socket.queue] = new
    return changed


def _unchecked(control: Control, changed: Parameters) -> list[str]:
    return [
        f"{needed_steps.sentence(queue, runs)}; its parameters change, and this account may not"
        " read whether the values of these runs fit them"
        for queue, runs in needed_steps.runs_by_queue(control, list(changed)).items()
    ]


class _Search:
    """Reads the values of open runs, and notes those that do not fit."""

    def __init__(self, control: Control, target: NetworkSpec, changed: Parameters) -> None:
        self._control = control
        self._traffic = control.store.traffic
        self._target = target
        self._changed = changed
        self._present = cache(control.store.renaming.history().present)
        self._canvases: dict[CallId, Canvas | None] = {}
        self._receivers: dict[tuple[CallId, Path], _Receivers] = {}
        self._misfits = defaultdict[QueueName, dict[str, str]](dict)
        """The first reason for each run, by the task that it concerns."""
        self._room = MOST_VALUES
        self._is_complete = True

    def warnings(self) -> Iterator[str]:
        """Yield what was found."""
        sockets = self._control.store.flows.sockets(self._target.name)
        hidden = {socket.queue for socket in sockets if socket.spec.hide_input}
        for queue, reasons in sorted(self._misfits.items()):
            runs = sorted(reasons)
            reason = "its inputs are hidden" if queue in hidden else reasons[runs[0]]
            example = printable(one_line(reason, _REASON))
            yield (
                f"{socket_of(queue)} no longer fits the values of {plural(len(runs), 'open run')}:"
                f" {first_of([run[:12] for run in runs])} ({example}); such a run fails there as"
                " `schema`. Accept the former values until these runs have ended"
            )
        if not self._is_complete:
            names = first_of([socket_of(queue) for queue in sorted(self._changed)])
            yield f"the parameters of {names} change, and too many runs are open to check them all"

    def read_compositions(self) -> None:
        """Check the arguments of the open steps, and the results that wait."""
        after = ""
        for _ in range(MOST_RUNS // _PAGE):
            page = self._traffic.canvases.page(after)
            if not page:
                return
            after = page[-1].id
            compositions = [canvas for canvas in page if canvas.is_composition]
            self._check_compositions(needed_steps.continuing(self._control, compositions))
            if self._room <= 0:
                self._is_complete = False
                return
        self._is_complete = not self._traffic.canvases.page(after)

    def _check_compositions(self, canvases: Sequence[Canvas]) -> None:
        self._canvases = {canvas.id: canvas for canvas in canvases}
        self._receivers = {}
        concerned = [canvas for canvas in canvases if self._names_changed(canvas)]
        steps = self._traffic.canvases.steps(concerned)
        for canvas in concerned:
            for step in dict.fromkeys(open_step.step for open_step in steps[canvas.id]):
                self._check_step(canvas, step)
        for waiting in self._traffic.canvases.results(canvases, max(self._room, 1)):
            self._room -= 1
            if FAILURE_MARK.encode() not in waiting.body:
                self._check_result(waiting.canvas, waiting.path, waiting.body)

    def _names_changed(self, canvas: Canvas) -> bool:
        return not self._changed.keys().isdisjoint(
            map(self._present, needed_steps.queues_of(canvas))
        )

    def _check_step(self, canvas: Canvas, step: Step) -> None:
        queue = self._present(canvas.queue_of(step))
        if queue in self._changed and canvas.run_id not in self._misfits.get(queue, ()):
            self._room -= 1
            if self._room >= 0:
                reason = waiting_values.bound_misfit(step, self._changed[queue])
                self._note(queue, canvas.run_id, reason)

    def read_approvals(self) -> None:
        """Check the values that wait for a decision."""
        sockets = self._control.store.flows.sockets(self._target.name)
        with_approver = {socket.queue for socket in sockets if socket.spec.with_approver}
        query = HeldQuery(network=self._target.name, reason=HoldReason.APPROVAL)
        for offset in range(0, MOST_RUNS, _PAGE):
            page = stored_calls.held_calls(self._control, query, limit=_PAGE, offset=offset)
            self._canvases = {}
            for held in page:
                if held.message.content_type == JSON:
                    self._check_approval(held, is_wrapped=held.socket in with_approver)
            if len(page) < _PAGE:
                return
        self._is_complete = False

    def read_queues(self) -> None:
        """Check the messages that wait for the tasks, if the broker responds and permits that."""
        network = self._target.name
        with suppress(Unavailable, Denied), within(_BROKER_TIMEOUT):
            self._control.may_read_messages(network)
            targets = self._targets()
            for queue, depth in backlog.depths(self._control, targets).items():
                # RabbitMQ would withhold what is read from its consumers, and so change the order.
                is_embedded = self._control.settings.broker.startswith("embedded:")
                if depth.total and (is_embedded or not (depth.consumers and depth.ready)):
                    self._check_queue(queue, targets[queue])

    def _targets(self) -> dict[QueueName, QueueName]:
        """Return the changed task of each queue whose messages are whole inputs of calls."""
        network = self._target.name
        flows = self._control.store.flows
        changed = [socket for socket in flows.sockets(network) if socket.queue in self._changed]
        unjoined = {
            socket.name: socket
            for socket in changed
            if not (socket.spec.wait_all or socket.spec.join.field)
        }
        # The deliveries to a webhook may have fields that its task does not declare.
        targets = {one.queue: one.queue for one in unjoined.values() if not one.spec.webhook}
        for plug in flows.plugs(network):
            socket = unjoined.get(SocketName(plug.spec.target))
            if socket and not (plug.spec.gather or plug.spec.argument):
                targets[plug.queue] = socket.queue
        return targets

    def _check_queue(self, queue: QueueName, target: QueueName) -> None:
        messages = backlog.peek(self._control, queue, limit=MOST_MESSAGES + 1)
        if len(messages) > MOST_MESSAGES:
            self._is_complete = False
        for message in messages[:MOST_MESSAGES]:
            if not message.argument:
                reason = waiting_values.message_misfit(message, self._changed[target])
                self._note(target, message.run_id, reason)

    def _check_approval(self, held: HeldCall, *, is_wrapped: bool) -> None:
        message = held.message
        body = message.body
        if is_wrapped:
            approved = {"id": message.id, "value": msgspec.Raw(body), "by": "", "comment": ""}
            body = msgspec.json.encode(approved)
        pointer = read_pointer(message.canvas)
        if pointer is None:
            self._check_plugs(held.socket, message.run_id, body, ())
        elif canvas := self._canvas_of(pointer):
            self._check_result(canvas, pointer.path, body)

    def _check_result(self, canvas: Canvas, path: Path, body: bytes, indexes: Indexes = ()) -> None:
        """Check the result of a position where it goes, also outside its composition."""
        destination = waiting_values.destination_of(canvas.program, path, indexes)
        if destination is None:
            return
        if destination.path is not None:
            for queue, parameter in self._receivers_at(canvas, destination.path):
                reason = waiting_values.value_misfit(body, parameter, destination.indexes)
                self._note(queue, canvas.run_id, reason)
        elif (pointer := canvas.outer_pointer) is None:
            self._check_plugs(canvas.exit, canvas.run_id, body, destination.indexes)
        elif outer := self._canvas_of(pointer):
            self._check_result(outer, pointer.path, body, destination.indexes)

    def _receivers_at(self, canvas: Canvas, path: Path) -> _Receivers:
        """Return the changed parameters that get the input of a node."""
        if (canvas.id, path) not in self._receivers:
            receivers = {}
            for step in waiting_values.first_steps(at(canvas.program, path)):
                queue = self._present(canvas.queue_of(step))
                if parameter := waiting_values.input_parameter(step, self._changed.get(queue, ())):
                    receivers[queue, parameter.name] = queue, parameter
            self._receivers[canvas.id, path] = list(receivers.values())
        return self._receivers[canvas.id, path]

    def _check_plugs(self, source: QueueName, run: str, body: bytes, indexes: Indexes) -> None:
        for plug in self._plugs_from(source):
            queue = queue_of(self._target.name, SocketName(plug.target))
            parameters = self._changed.get(queue, ())
            if parameter := waiting_values.plugged_parameter(plug.argument, parameters):
                input_indexes = (0, *indexes) if plug.gather else indexes
                self._note(queue, run, waiting_values.value_misfit(body, parameter, input_indexes))

    def _plugs_from(self, source: QueueName) -> Iterator[PlugSpec]:
        queue = source and self._present(source)
        for plug in self._target.plugs:
            if (
                plug.kind is PlugKind.RESULT
                and named_queue(self._target.name, plug.source) == queue
            ):
                yield plug

    def _canvas_of(self, pointer: Pointer) -> Canvas | None:
        if pointer.canvas not in self._canvases:
            stored = self._traffic.canvases.find([pointer.canvas])
            self._canvases[pointer.canvas] = stored[0] if stored else None
        return self._canvases[pointer.canvas]

    def _note(self, queue: QueueName, run: str, reason: str) -> None:
        if reason:
            self._misfits[queue].setdefault(run, reason)
