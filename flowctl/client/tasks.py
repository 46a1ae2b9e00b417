"""Sends the calls of an `App` to its cluster; the connections are opened at the first call."""

import atexit
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any

from flowctl.base.clock import within
from flowctl.base.config.settings import load
from flowctl.base.forking import Lock
from flowctl.base.text.environments import apply_command
from flowctl.client.handles import Handle, given_call, handles_of_list, recorded_call
from flowctl.client.session import ClientSession
from flowctl.client.threads import in_thread
from flowctl.client.values import options_of, payload, payload_of, timeout_seconds
from flowctl.errors import NotFound
from flowctl.model.addresses import address_of
from flowctl.model.calls.messages import SendOptions
from flowctl.model.networks.flow import Socket
from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.compositions import Composition
from flowctl.portable.tasks.sending import Dispatcher, Request
from flowctl.services.calls.replies import to_pending_call
from flowctl.services.outages import needing_database, sending
lazy from flowctl.authoring.apps import import_name_of_app
lazy from flowctl.client import bursts
lazy from flowctl.client.approvals import ApprovalClient
lazy from flowctl.client.compositions import app_of, canvas_of
lazy from flowctl.client.django_tasks import TASKS
lazy from flowctl.client.runs import RunClient
lazy from flowctl.client.schedules import ScheduleClient
lazy from flowctl.portable.tasks.approvals import Approval
lazy from flowctl.services.calls import calls, keyed_schedules, streams
lazy from flowctl.services.control import Control


class ClusterDispatcher(Dispatcher):
    """Keeps one session for each app."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._sessions: dict[App, ClientSession] = {}

    def send(self, request: Request) -> Handle[Any]:
        """Send a call; it is durable when this returns."""
        task = request.task
        options = options_of(request)
        with sending(), within(timeout_seconds(request.timeout)):
            session = self._session(task.app)
            record = _find(session, task)
            ids = calls.send(session.control, record, [payload_of(request)], options)
        return Handle(session, to_pending_call(record, ids), record, *converters_of(task))

    def send_many(self, requests: Sequence[Request]) -> list[Handle[Any]]:
        """Send calls of one task with the same options; all are durable when this returns."""
        first = requests[0]
        payloads = [payload_of(request) for request in requests]
        with sending(count=len(requests)), within(timeout_seconds(first.timeout)):
            session = self._session(first.task.app)
            record = _find(session, first.task)
            ids = calls.send(session.control, record, payloads, options_of(first).for_list())
        return handles_of_list(session, record, ids, *converters_of(first.task))

    def send_composition(
        self, composition: Composition[Any], key: str, restart_failed: bool = False
    ) -> Handle[Any]:
        """Send a composition as a canvas; it is durable when this returns."""
        with sending():
            session = self._session(app_of(composition))
            with needing_database(session.control, "a composition"):
                composed = canvas_of(
                    session.control, composition, partial(_find, session), has_key=bool(key)
                )
                (pending,) = session.requester.send_canvases(
                    composed.program,
                    [payload(None)],
                    SendOptions(key=key, tags=composition.tags, restart_failed=restart_failed),
                    network=session.settings.network,
                    composed=composed,
                )
        return Handle(session, pending, None, composition.result)

    async def asend_composition(
        self, composition: Composition[Any], key: str, restart_failed: bool = False
    ) -> Handle[Any]:
        """Do the same as `send_composition`, in a thread."""
        return await in_thread(self.send_composition, composition, key, restart_failed)

    def call(self, request: Request) -> Any:
        """Send a call that requests a reply, and return its result."""
        timeout = timeout_seconds(request.timeout)
        with within(timeout):
            return self._send_awaited(request, may_block=True).result(timeout)

    async def asend(self, request: Request) -> Handle[Any]:
        """Do the same as `send`, in a thread."""
        handle = await self._send_in_burst(request, is_awaited=False)
        return handle or await in_thread(self.send, request)

    async def acall(self, request: Request) -> Any:
        """Do the same as `call`, without blocking the event loop."""
        timeout = timeout_seconds(request.timeout)
        with within(timeout):
            handle = await self._send_in_burst(request, is_awaited=True)
            handle = handle or await in_thread(self._send_awaited, request)
            return await handle.aresult(timeout)

    async def _send_in_burst(self, request: Request, *, is_awaited: bool) -> Handle[Any] | None:
        """Send a call with those of other coroutines; None if it has to be sent alone."""
        if request.key or request.delay:
            return None
        task = request.task
        options = options_of(request)

        def prepare() -> bursts.Prepared:
            session = self._session(task.app)
            record = _find(session, task, is_awaited=is_awaited)
            return bursts.Prepared(session, record, [payload_of(request)], options)

        kind = bursts.Kind((task, options), timeout_seconds(request.timeout), is_awaited)
        sent = await bursts.join(kind, prepare)
        return sent and Handle(sent.session, sent.pending, sent.record, *converters_of(task))

    def send_stream(self, request: Request) -> Handle[Any]:
        """Send a call of a stream, whose worker reports new values at once."""
        with sending(), within(timeout_seconds(request.timeout)):
            record = _find(self._session(request.task.app), request.task)
            if not streams.is_stream(record):
                raise streams.no_stream(record)
            return self._send_awaited(request)

    async def asend_stream(self, request: Request) -> Handle[Any]:
        """Do the same as `send_stream`, in a thread."""
        return await in_thread(self.send_stream, request)

    def handle(self, task: Task[..., Any], call_id: str) -> Handle[Any]:
        """Return the handle of a call by its ID."""
        session = self._session(task.app)
        return Handle(session, given_call(session, call_id), None, *converters_of(task))

    def approval_client(self, approval: Approval[Any, Any]) -> ApprovalClient:
        """Return the object that lists and decides the calls of an approval."""

        @contextmanager
        def opening() -> Iterator[tuple[Control, Socket]]:
            session = self._session(approval.app)
            yield session.control, _find(session, approval)

        return ApprovalClient(approval, opening)

    def run_client(self, app: App) -> RunClient:
        """Return the object that finds, cancels and deletes the runs of an app."""
        return RunClient(
            app,
            lambda: nullcontext(self._session(app).control),
            lambda call_id: Handle(self._session(app), recorded_call(call_id)),
        )

    def schedule_client(self, app: App, task: Task[..., Any] | None) -> ScheduleClient:
        """Return the object that manages the run-time schedules of an app, or of one task."""

        @contextmanager
        def opening() -> Iterator[tuple[Control, str, Socket | None]]:
            session = self._session(app)
            if task is None:
                network = keyed_schedules.present_network(session.control, session.settings.network)
                yield session.control, network, None
                return
            session.forget()  # a schedule under a former name would be stranded
            socket = _find(session, task)
            yield session.control, socket.network, socket

        return ScheduleClient(app, opening)

    def django_tasks(self) -> Any:
        """Return the connection for `django.tasks`."""
        return TASKS

    def close(self, app: App) -> None:
        """Close the session of an app."""
        with self._lock:
            session = self._sessions.pop(app, None)
        if session:
            atexit.unregister(session.close)
            session.close()

    def _send_awaited(self, request: Request, *, may_block: bool = False) -> Handle[Any]:
        task = request.task
        with sending():
            session = self._session(task.app)
            record = _find(session, task, is_awaited=True)
        if request.delay:
            return self.send(request)
        requester = session.requester
        payloads = [payload_of(request)]
        will_wait = may_block or requester.is_idle
        pending = requester.send(record, payloads, options_of(request), will_wait=will_wait)
        return Handle(session, pending, record, *converters_of(task))

    def _session(self, app: App) -> ClientSession:
        if session := self._sessions.get(app):
            return session
        with self._lock:
            if app not in self._sessions:
                given = {"network": app.name, **app.urls}
                session = ClientSession(load(overrides=given, given="App"))
                session.open()
                atexit.register(session.close)
                self._sessions[app] = session
            return self._sessions[app]


def converters_of(task: Task[..., Any]) -> tuple[Converter, Converter]:
    """Return the converters of the result and of the yielded values of a task."""
    return task.signature.result, task.signature.yields


def _find(
    session: ClientSession, task: Task[..., Any] | Approval[Any, Any], *, is_awaited: bool = False
) -> Socket:
    try:
        return session.socket(task.socket, is_awaited=is_awaited)
    except NotFound as error:
        environment = session.settings.environment_name
        remedy = f"run `{apply_command(environment)} {import_name_of_app(task.app)}`"
        place = environment and f" in environment {environment}"
        address = address_of(task.app.name, task.socket)
        message = f"the task {address} is not applied{place}; {remedy}"
        raise NotFound("socket", task.socket, message=message, remedy=remedy) from error


CLUSTER = ClusterDispatcher()
