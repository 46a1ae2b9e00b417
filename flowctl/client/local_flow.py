"""`LocalFlow`: what replaces the cluster in a test.

`SharedFlow` (`agentd/local/shared_flow.py`) runs the calls, with a temporary database. Its clock
moves ahead instead of waiting; `skipped` is the number of seconds that it has moved so far.
"""

# ruff: noqa: SLF001 - its handles and its dispatcher are parts of LocalFlow

import dataclasses
import os
import sys
from collections.abc import (
    AsyncIterator,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from datetime import date, datetime
from math import inf
from typing import Any, Self

from msgspec.structs import replace

from flowctl.base.config import cluster_use
from flowctl.base.distributions import require_cluster
from flowctl.client.approvals import ApprovalClient
from flowctl.client.compositions import app_of, canvas_of
from flowctl.client.handles import Approval, Handle, Trace, approvals_of, given_call, recorded_call
from flowctl.client.local import Recipes, read_one
from flowctl.client.local_schedules import with_schedules
from flowctl.client.local_warnings import warn_once, warn_test
from flowctl.client.runs import RunClient
from flowctl.client.session import ClientSession
from flowctl.client.tasks import converters_of
from flowctl.client.values import (
    Duration,
    arguments,
    delay_seconds,
    json_payload,
    options_of,
    payload,
    payload_of,
    timeout_seconds,
    value_of,
    with_marks,
)
from flowctl.errors import CallFailed, InvalidInput, NotFound, Refused, TimedOut
from flowctl.model.addresses import address_of, resolve_reference, split_name
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Outgoing, Payload, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cluster.period_states import PeriodState
from flowctl.model.ids import CallId
from flowctl.model.local_run import LocalRunRequest
from flowctl.model.networks.flow import (
    NetworkSpec,
    PlugKind,
    PlugSpec,
    ProcessorSpec,
    Socket,
    Track,
)
from flowctl.model.networks.naming import links_networks, outer_network
from flowctl.model.states import CallStatus
from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.approvals import Approval as DeclaredApproval
from flowctl.portable.tasks.attempts import Retry
from flowctl.portable.tasks.compositions import Composition
from flowctl.portable.tasks.handles import DeclaredTask
from flowctl.recipe.load.embedding import entry
from flowctl.services.calls.replies import PendingCall, PendingNetwork, to_pending_call
from flowctl.services.control import Control
from flowctl.services.networks import embedded, embedded_recipes, sockets
from flowctl.services.runs.run_results import RunEnd
from flowctl.services.waiting import ConditionState
lazy from agentd.local.shared_flow import LOCK, SharedFlow
lazy from flowctl.client.schedules import ScheduleClient
lazy from flowctl.services.calls import (
    approvals,
    argument_checks,
    backfills,
    calls,
    canvases,
    outcomes,
    period_grids,
    rebuilds,
    webhooks,
)
lazy from flowctl.services.local import imported_code, private_instances, run_recipe
lazy from flowctl.services.records import keys
lazy from flowctl.services.repairs.failures import is_passed_on

_ALL = 1 << 30


class LocalFlow:
    """Runs the calls that are sent inside its `with` block in this process.

    The pytest fixture `local_flow` is one. A send runs its call and all that follows from it before
    it returns. Delays, retries and schedules wait for a simulated clock. The end of the block
    raises the exception of a failure that nothing has handled.

    >>> import asyncio, pathlib, tempfile
    >>> recipe = '''
    ... network: office
    ... processors:
    ...   review: {type: approval, sockets: {claim: {}}}
    ...   text:
    ...     source: {code: "def words(line): yield from line.split()"}
    ...     sockets: {words: {stream: true}}
    ... '''
    >>> async def read(handle):
    ...     return [word async for word in handle.astream()]
    >>> with tempfile.TemporaryDirectory() as folder, LocalFlow() as local:
    ...     _ = (file := pathlib.Path(folder, "office.yaml")).write_text(recipe)
    ...     local.load(file)
    ...     train, yacht = local.send("review.claim", "train"), local.send("review.claim", "yacht")
    ...     print([waiting.value for waiting in local.approvals("review.claim")])
    ...     train.approve()
    ...     yacht.reject("too expensive")
    ...     words = local.send("text.words", "the sea")
    ...     print(train.result(), yacht.status, list(words.stream()), asyncio.run(read(words)))
    ['train', 'yacht']
    train cancelled ['the', 'sea'] ['the', 'sea']
    """

    def __init__(self, *, seed: int | None = None) -> None:
        """With a `seed`, messages are delivered in a drawn order that a cluster could have.

        Some of them are then delivered twice.
        """
        require_cluster("LocalFlow")
        self._seed = seed
        self._opened = ExitStack()
        self._networks: dict[str, NetworkSpec] = {}
        """Each with the copies of the networks that it uses as processors."""
        self._unloaded: dict[str, Iterable[object]] = {}
        """The recipes whose code has not run yet, by network."""
        self._seen: set[str] = set()
        """The runs whose failures the test knows."""
        self._isolated: set[str] = set()
        self._unlinked: dict[str, list[PlugSpec]] = {}
        """The plugs to networks that are not loaded, for each network that is not isolated."""
        self._inspected: set[str] = set()
        """The calls whose state the test has read, or that a warning has named."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            settings = stack.enter_context(private_instances.private_home())
            private_instances.create_state(settings)
            run_request = LocalRunRequest(network="", begin=())
            self._flow = SharedFlow(settings, run_request, follows_system=False, seed=self._seed)
            self._control = self._flow.control
            self._clock = self._flow.clock
            self._queue = self._flow.queue
            self._session = ClientSession(settings, self._control)
            self._lock = LOCK
            self._queue.sent = []
            stack.enter_context(sending.installed(_Dispatcher(self)))
            cluster_use.local_flows.append(self)
            stack.callback(cluster_use.local_flows.remove, self)
            stack.callback(self._flow.close)
            self._opened = stack.pop_all()
        return self

    def __exit__(self, kind: object, *_error: object) -> None:
        with self._opened:
            if kind is None:
                self.check()

    def load(
        self,
        recipe: Recipes,
        *,
        variables: Mapping[str, object] | None = None,
        isolated: bool = False,
        schedules: Collection[Task[..., Any] | str] | None = None,
    ) -> None:
        """Add a network, and start its schedules. The first send of a task does this for its `App`.

        With `schedules`, only the schedules of these tasks fire, even if the network pauses them:
        `load(app, schedules=[report])`, or `schedules=[]` for none. A name such as `"report"` or
        `"tasks.report"` means a task, a socket, or an entry of Celery's `beat_schedule`.

        A list such as `[app, "test.yaml"]` and `variables` are as for `Flow.apply`.

        A plug between two networks works once both are loaded.

        If `isolated`, the network has no plugs, and by default no schedule fires.

        Raises:
            NotFound: a name in `schedules` is unknown.
            InvalidInput: a task in `schedules` has no schedule, or the network is loaded already.
                An `App` may be loaded again without these options, which changes nothing.
        """
        with self._lock:
            if isinstance(recipe, App) and recipe.name in self._networks and not variables:
                if schedules is None and (not isolated or recipe.name in self._isolated):
                    return
                consequence = (
                    "it cannot be isolated" if isolated else "its schedules cannot be chosen"
                )
                raise InvalidInput(
                    f"app {recipe.name} is loaded already, so {consequence};"
                    " the first `load`, send, `results` or `sent` loads an app",
                    remedy="begin the test with this `load`",
                )

            locations = recipe if isinstance(recipe, list | tuple) else [recipe]
            with _unmocked(locations):
                parsed = read_one(recipe, variables=variables, warns=False)
            expanded = embedded_recipes.with_networks(parsed, self._opening)
            parsed = embedded_recipes.self_contained(parsed, expanded, self._opening)
            parsed = imported_code.in_place(parsed)

            spec = replace(parsed.spec, processors=tuple(map(_for_test, parsed.spec.processors)))
            spec = replace(spec, plugs=()) if isolated else spec
            if isolated or schedules is not None:
                spec = with_schedules(spec, () if schedules is None else schedules)

            if spec.name in self._networks:
                raise InvalidInput(f"network {spec.name} is loaded already")
            if not self._networks:  # a test may have frozen the time since its fixtures began
                self._clock.restart()

            run_recipe.apply(self._control, replace(parsed, spec=spec))
            if not isolated:
                self._unlinked[spec.name] = list(filter(links_networks, spec.plugs))
                self._link()
            self._queue.scheduler.declare_queues()

            self._networks[spec.name] = replace(expanded, plugs=()) if isolated else expanded
            self._unloaded[spec.name] = locations
            if isolated and schedules is None:
                self._isolated.add(spec.name)

    def send(
        self, socket: str, value: object = None, *, argument: str = "", named: bool = False
    ) -> Handle[Any]:
        """Send a JSON value or bytes to a socket of a loaded network, or to one argument.

        The socket is a name such as `price.total`.

        With `named`, the value is a dictionary of all arguments of the function.
        """
        if named and (argument or not isinstance(value, DICTS)):
            raise InvalidInput("`named` needs a dictionary of all arguments, and no `argument`")
        given = (
            arguments(with_marks(dict(value)))
            if named and isinstance(value, DICTS)
            else payload(value, argument)
        )
        return self._send(self._socket(socket), given, SendOptions(is_checked=True))

    def deliver(
        self,
        webhook: Task[..., Any] | str,
        body: object = b"",
        headers: Mapping[str, str] | None = None,
    ) -> Handle[Any] | None:
        """Deliver a request to a webhook as `flowctl serve` does, but without checking a signature.

        The body is bytes or text with a `Content-Type` header, or a JSON value. A verification
        returns None.

        Raises:
            InvalidArguments: the body does not match the annotations, for which the server answers
                422.
        """
        if not isinstance(body, bytes):
            body = body.encode() if isinstance(body, str) else json_payload(body).body
        socket = self._with_function(self._socket(webhook))
        lower_headers = {name.lower(): value for name, value in (headers or {}).items()}
        delivery = webhooks.read(socket, lower_headers, body)
        if isinstance(delivery, webhooks.Verification):
            return None
        argument_checks.check_loaded(socket, [delivery.payload], is_delivery=True)
        ids = keys.latest_ids(self._control, socket.network, delivery.options, delivery.ids)
        return self._send(socket, delivery.payload, delivery.options, ids=ids)

    def pause(self) -> None:
        """Only record further sends, until `resume`."""
        self._queue.is_paused = True

    def resume(self) -> None:
        """Run the calls that are due, and further sends at once."""
        self._queue.is_paused = False
        self._run()

    def advance(self, duration: Duration) -> None:
        """Move the clock by a duration or to a `datetime`, and run what becomes due, in order."""
        if not self._networks:
            raise Refused("no network is loaded: call load(app) first")
        if isinstance(duration, bool):
            raise InvalidInput(f"expected seconds, a timedelta or a datetime, got {duration}")
        if isinstance(duration, datetime):
            now = self._clock.now()
            if duration.astimezone() < now:
                raise InvalidInput(
                    f"cannot advance to {duration.astimezone(now.tzinfo):%Y-%m-%d %H:%M:%S} UTC: "
                    f"the clock is already at {now:%Y-%m-%d %H:%M:%S}",
                    remedy="give a later time, or a duration",
                )
            duration = duration.astimezone() - now
        self._run(self._clock.skipped + delay_seconds(duration))

    def backfill(
        self,
        task: Task[..., Any] | str,
        start: date | str,
        end: date | str = "",
        *,
        again: bool = False,
        from_step: Task[..., Any] | str = "",
    ) -> None:
        """Run past periods as `flowctl schedule backfill` does, and then those that need them."""
        step = from_step if isinstance(from_step, str) else from_step.socket
        with self._lock:
            address = self._with_function(self._socket(task)).address
            ends = str(start), str(end)
            plan = backfills.plan(self._control, address, *ends, again=again, from_step=step)
            rebuilds.submit(self._control, rebuilds.prepare(self._control, plan))
            self._run()

    def periods(
        self, task: Task[..., Any] | str, start: date | str = "", end: date | str = ""
    ) -> list[PeriodState]:
        """Return the columns of `flowctl periods`, oldest first.

        Each has `label`, `state`, `reason`, `is_late` and `steps`.
        """
        with self._lock:
            address = self._socket(task).address
            return period_grids.read(self._control, address, str(start), str(end)).periods

    def sent(self, task: Task[..., Any]) -> list[dict[str, Any]]:
        """Return the arguments, by name, of each send to a task by the test or by other tasks."""
        queue = self._socket(task).queue
        bodies: dict[str, bytes] = {}
        for sent in self._queue.sent or ():
            if sent.queue == queue and sent.message.content_type == ARGUMENTS:
                bodies.setdefault(sent.message.id, sent.message.body)  # not retries and repeats
        calls_sent = [
            value_of(Value(body), self._control, keeps_marks=True) for body in bodies.values()
        ]
        return list(map(task.signature.load_by_name, calls_sent))

    def approvals(self, socket: DeclaredApproval[Any, Any] | str) -> list[Approval]:
        """Return the calls that wait for a decision at an approval.

        What follows a decision runs at once.
        """
        return approvals_of(
            self._session,
            self._socket(socket),
            _ALL,
            lambda pending: _LocalHandle(self, pending),
        )

    def results[R](self, task: Task[..., R] | str) -> list[R]:
        """Return the results of a task or socket, oldest first."""
        socket = self._socket(task)
        finished = self._calls(CallStatus.FINISHED, socket.network, socket.name)
        ids = [call.id for call in finished]
        answers = outcomes.outcomes(self._control, ids)
        results = [result for id_ in ids if id_ in answers and (result := answers[id_].result)]
        keeps_marks = not isinstance(task, str)
        values = [value_of(result, self._control, keeps_marks=keeps_marks) for result in results]
        return values if isinstance(task, str) else list(map(task.signature.result.load, values))

    def failures(self) -> list[Call]:
        """Return the calls that failed after all retries; they no longer fail the test.

        If a step has failed the composition that a task returned, only the step is among them.
        Caught failures are not.
        """
        failed = self._calls(CallStatus.FAILED)
        self._seen.update(call.run_id for call in failed)
        return failed

    def check(self) -> None:
        """Raise the exception of the first failure that nothing has received.

        An error plug, `result` and `failures` receive failures.

        A call that has raised and waits for a retry causes a warning, unless the test has read its
        state.
        """
        __tracebackhide__ = True
        self._warn_of_retries()
        if not self._networks:
            return
        known_runs = set(self._seen)
        for call in self.failures():
            if call.run_id in known_runs or self._is_handled(call):
                continue
            if error := self._exception_of(call):
                error.add_note(f"in a call of {call.socket}; if expected, read failures()")
                raise error
            with self._with_cause():
                calls.refuse_failed(call)

    def _link(self) -> None:
        """Add the plugs between networks that are both loaded."""
        for network, plugs in self._unlinked.items():
            if due := [plug for plug in plugs if outer_network(plug) in self._unlinked]:
                run_recipe.add_links(self._control, network, due)
                self._unlinked[network] = [plug for plug in plugs if plug not in due]
                self._flow.follow_plugs()

    def _is_handled(self, call: Call) -> bool:
        """Return whether a failed call, or the composition around it, has an error plug."""
        if any(
            plug.kind is PlugKind.ERROR
            and resolve_reference(network, plug.source) == (call.network, call.socket)
            for network, spec in self._networks.items()
            if network == call.network or call.network in self._unlinked
            for plug in spec.plugs
        ):
            return True
        return is_passed_on(self._control, call)

    def _warn_of_retries(self) -> None:
        if not self._networks:
            return
        for call in self._calls(CallStatus.RETRYING):
            is_known = call.run_id in self._seen or call.id in self._inspected
            if is_known or call.failure is None or call.failure.type == Retry.__name__:
                continue
            self._inspected.add(call.id)
            warn_test(
                f"{call.socket} raised {call.failure.type}: {call.failure.message}, "
                "and its retry has not run; "
                'let it run with local_flow.advance("1h"), or read the status of its handle'
            )

    def _socket(self, task: Task[..., Any] | DeclaredApproval[Any, Any] | str) -> Socket:
        if isinstance(task, str):
            return self._entry(task) or sockets.find(self._control, task)
        self.load(task.app)
        return sockets.find(self._control, address_of(task.app.name, task.socket))

    def _with_function(self, socket: Socket) -> Socket:
        """Return a socket with the parameters of its function, whose code is loaded for that."""
        with self._lock:
            self._load_code()
        loaded = sockets.find(self._control, socket.address)
        return replace(socket, task=loaded.task)

    def _opening(self) -> nullcontext[Control]:
        return nullcontext(self._control)

    def _entry(self, address: str) -> Socket | None:
        """Return the socket by which values enter a network that is used as a processor."""
        network, name = split_name(address)
        for spec in self._networks.values():
            if network in ("", spec.name) and (inner := entry(spec, name)):
                socket = sockets.find(self._control, address_of(spec.name, inner[0]))
                return embedded.entry_socket(socket, inner[1])
        return None

    def _calls(self, status: CallStatus, network: str = "", socket: str = "") -> list[Call]:
        only = CallFilter(
            network=network, socket=socket, status=(status,), ascending=True, limit=_ALL
        )
        return calls.page(self._control, only)[0]

    def _send(
        self,
        socket: Socket,
        value: Payload,
        options: SendOptions,
        task: Task[..., Any] | None = None,
        ids: Sequence[CallId] = (),
    ) -> Handle[Any]:
        with self._lock:
            messages = calls.messages(self._control, socket, [value], options, ids=ids)
            messages, stored = calls.restart_failed(self._control, socket, messages, options)
            calls.send_messages(self._control, socket, messages, options, stored)
            assert self._queue.sent is not None
            self._queue.sent += [
                Outgoing(queue=socket.queue, message=message) for message in messages
            ]
            self._run()
        pending = to_pending_call(socket, [message.id for message in messages])
        return _LocalHandle(self, pending, *(converters_of(task) if task else ()))

    def _send_composition(self, composition: Composition[Any], options: SendOptions) -> Handle[Any]:
        with self._lock:
            self.load(app := app_of(composition))
            composed = canvas_of(
                self._control, composition, self._socket, has_key=bool(options.key)
            )
            begun = canvases.prepare(
                self._control,
                composed.program,
                [payload(None)],
                options,
                network=app.name,
                composed=composed,
            )
            canvases.start(self._control, begun)
            self._run()
        return _LocalHandle(self, PendingCall(begun.ids(), expects_reply=False), composition.result)

    def _run(self, until: float = 0.0) -> None:
        """Run what is due now, or until the clock has skipped so many seconds."""
        with self._lock:
            if not self._queue.is_paused:
                self._load_code()
            self._flow.run(max(until, self._clock.skipped))

    def _load_code(self) -> None:
        for network, places in list(self._unloaded.items()):
            with _unmocked(places):
                warn_once(self._flow.load(network))
            del self._unloaded[network]

    def _wait(self, pending: PendingCall, timeout: float | None) -> None:
        """Move the clock until a call has its outcome."""

        def check() -> ConditionState:
            self._inspected.update(pending.ids)
            ended, state = self._progress(pending)
            if ended and ended.failure:
                self._seen.add(ended.run_id)
            return ConditionState(bool(ended), f"call {pending.ids[-1]} has no result: {state}")

        self._advance_until(check, timeout)

    def _advance_until(self, check: Callable[[], ConditionState], timeout: float | None) -> None:
        """Move the clock until a condition holds."""
        end = inf if timeout is None else self._clock.skipped + timeout
        while not (state := check()).done:
            if self._queue.is_paused:
                raise Refused("the call cannot end while the local flow is paused; call resume()")
            if self._queue.next_due == inf or self._queue.next_due > end:
                raise TimedOut(state.sentence)
            self._run(self._queue.next_due)

    def _progress(self, pending: PendingCall) -> tuple[Call | None, str]:
        """Return the call with the outcome, if there is one, and a sentence about the state."""
        if not isinstance(pending, PendingNetwork):
            return calls.progress(self._control, pending.ids)
        answer = pending.poll(self._control)
        return (calls.find(self._control, answer.id) if answer else None), pending.state

    @contextmanager
    def _with_cause(self) -> Iterator[None]:
        try:
            yield
        except CallFailed as error:
            error.remedy = ""  # commands cannot show the record
            cause = self._flow.error(error.call_id)
            if cause is None:
                with suppress(NotFound):  # the test may have deleted the record
                    cause = self._exception_of(calls.find(self._control, error.call_id))
            raise error from cause

    def _exception_of(self, call: Call) -> BaseException | None:
        """Return what the function of a failed call has raised, or the step that it failed with."""
        # A composition passes on the exception of a caught step.
        origin = call.failure.call_id if call.failure else ""
        return self._flow.error(origin or call.id)


class _LocalHandle(Handle[Any]):
    """Waits by moving the clock."""

    def __init__(self, flow: LocalFlow, pending: PendingCall, *converters: Converter) -> None:
        super().__init__(flow._session, pending, None, *converters)
        self._flow = flow

    @property
    def call(self) -> Call:
        self._flow._inspected.update(self._pending.ids)
        return super().call

    def trace(self) -> Trace:
        trace = super().trace()
        self._flow._inspected.update(call.id for call in trace)
        return trace

    def result(self, timeout: Duration | None = None) -> Any:
        with self._flow._lock:
            self._flow._wait(self._pending, timeout_seconds(timeout))
        with self._flow._with_cause():
            return super().result()

    async def aresult(self, timeout: Duration | None = None) -> Any:
        return self.result(timeout)

    def run_result[R](self, task: DeclaredTask[R], timeout: Duration | None = None) -> R:
        with self._flow._with_cause():
            try:
                return super().run_result(task, timeout)
            except CallFailed as error:
                self._flow._seen.add(calls.find(self._flow._control, error.call_id).run_id)
                raise

    def _await_run(self, timeout: float | None) -> None:
        with self._flow._lock:
            self._flow._advance_until(RunEnd(self._flow._control, self.id).check, timeout)

    def _decide(self, verdict: Verdict, comment: str) -> None:
        with self._flow._lock:
            approvals.decide(self._flow._control.for_user("python"), self.id, verdict, comment)
            self._flow._run()

    def stream(self, timeout: Duration | None = None, *, start: int = 0) -> Iterator[Any]:
        with self._flow._lock:
            self._flow._wait(self._pending, timeout_seconds(timeout))
        with self._flow._with_cause():
            yield from super().stream(start=start)

    async def astream(
        self, timeout: Duration | None = None, *, start: int = 0
    ) -> AsyncIterator[Any]:
        for value in self.stream(timeout, start=start):
            yield value

    def cancel(self, *, run: bool = False) -> bool:
        is_confirmed = super().cancel(run=run)
        self._flow._run()
        return is_confirmed


class _Dispatcher(sending.Dispatcher):
    def __init__(self, flow: LocalFlow) -> None:
        self._flow = flow

    def send(self, request: sending.Request) -> Handle[Any]:
        task = request.task
        flow = self._flow
        options = options_of(request)
        value = payload_of(request)
        return flow._send(flow._socket(task), value, options, task)

    def send_many(self, requests: Sequence[sending.Request]) -> list[Any]:
        listed = sending.as_list(requests)
        flow = self._flow
        with flow._lock:
            socket = flow._socket(listed[0].task)
            calls.admit_list(flow._control, socket, map(payload_of, listed), options_of(listed[0]))
        return [self.send(request) for request in listed]

    def send_composition(
        self, composition: Composition[Any], key: str, restart_failed: bool = False
    ) -> Handle[Any]:
        options = SendOptions(key=key, tags=composition.tags, restart_failed=restart_failed)
        return self._flow._send_composition(composition, options)

    def handle(self, task: Task[..., Any], call_id: str) -> Handle[Any]:
        flow = self._flow
        with flow._lock:
            call = given_call(flow._session, call_id)
        return _LocalHandle(flow, call, *converters_of(task))

    def schedule_client(self, app: App, task: Task[..., Any] | None) -> Any:
        flow = self._flow

        @contextmanager
        def opening() -> Iterator[tuple[Control, str, Socket | None]]:
            with flow._lock:
                flow.load(app)
                yield flow._control, app.name, flow._socket(task) if task else None

        return ScheduleClient(app, opening)

    def approval_client(self, approval: DeclaredApproval[Any, Any]) -> ApprovalClient:
        flow = self._flow

        @contextmanager
        def opening() -> Iterator[tuple[Control, Socket]]:
            with flow._lock:
                yield flow._control.for_user("python"), flow._socket(approval)
                flow._run()

        return ApprovalClient(approval, opening)

    def run_client(self, app: App) -> RunClient:
        flow = self._flow

        @contextmanager
        def opening() -> Iterator[Control]:
            with flow._lock:
                flow.load(app)
                settings = dataclasses.replace(flow._control.settings, network=app.name)
                try:
                    yield dataclasses.replace(flow._control, settings=settings).for_user("python")
                finally:  # a refused cancellation may have cancelled other runs
                    flow._run()

        return RunClient(app, opening, lambda call_id: _LocalHandle(flow, recorded_call(call_id)))


def _for_test(spec: ProcessorSpec) -> ProcessorSpec:
    """Return a processor that records all calls, and leaves variables and secrets to the test."""
    env = {k: v for k, v in spec.env.items() if isinstance(v, str) and k not in os.environ}
    return replace(spec, env=env, env_file=(), track=Track.ALL)


@contextmanager
def _unmocked(apps: Iterable[object]) -> Iterator[None]:
    """Put back the tasks that mocks have replaced, while they are looked up by name."""
    with ExitStack() as stack:
        for task in (task for app in apps if isinstance(app, App) for task in app.tasks.values()):
            names = getattr(sys.modules.get(task.__module__), "__dict__", {})
            name = task.__name__
            if (
                name in names
                and names[name] is not task
                and not any(v is task for v in names.values())
            ):
                stack.callback(names.__setitem__, name, names[name])
                names[name] = task
        yield
