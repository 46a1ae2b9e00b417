"""The result backend in an executor: it reaches the database through its worker.

What Celery stores at the end of a task is committed with the outcome of the call, and so are the
parts of chords. The commit that completes a chord sends `flowctl.chord`, which passes the results
to the body.

`flowctl/portable/celery/entries.py` describes the entries for tasks, groups and chords, and how
their numbers show that a chord is complete.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from celery import states
from celery.app.task import Context
from celery.backends import base
from celery.canvas import group, maybe_signature
from celery.exceptions import ChordError
from celery.result import allow_join_result
from flowctl.portable.celery.entries import (
    DELETED,
    DETAILS,
    Entry,
    TaskRecord,
    chord_id,
    from_text,
    to_text,
)
from flowctl.portable.celery.names import call_id_of
from flowctl.portable.celery.states import RESULT_OF, Meta, RecordBackend
from flowctl.portable.formats.references import LARGE
from kombu import serialization
from kombu.exceptions import EncodeError

from ..tasks import context_of

log = logging.getLogger(__name__)
_CELERY_BACKEND_FILE = base.__file__


class StoredByTask:
    """What the backend has got from one attempt of a task."""

    result: tuple[str, bytes] | None = None
    """Content type and body."""
    entries: list[Entry] | None = None
    """Those for the outcome; None until the task has ended."""
    added_parts = 0
    unsent: Sequence[str] = ()
    """The tasks in the body of a failed chord.

    Celery revokes them: that is needless, and accounts forbid it.
    """

    def __init__(self, call: dict[str, Any], task_id: str, flush: Callable[[], None]) -> None:
        self.call = call
        self.task_id = task_id
        self.flush = flush

    def end(self) -> list[Entry]:
        """Return the entries for the outcome; from now on, all states are among them."""
        if self.entries is None:
            self.entries = []
        return self.entries

    def request(self, kind: str, head: Any, *, waits: bool = True) -> Any:
        """Send a request to the worker."""
        return self.call["wire"].request(self.call["id"], kind, head, waits=waits)


def _ends_task(method: Any) -> Any:
    def mark(self: ExecutorBackend, task_id: str, *args: Any, **options: Any) -> Any:
        if task_id == (run := self._run()).task_id:
            run.end()
        return method(self, task_id, *args, **options)

    return mark


class ExecutorBackend(RecordBackend):
    """The backend of an application while its tasks run in flowctl."""

    mark_as_done = _ends_task(RecordBackend.mark_as_done)
    mark_as_failure = _ends_task(RecordBackend.mark_as_failure)
    mark_as_retry = _ends_task(RecordBackend.mark_as_retry)
    mark_as_revoked = _ends_task(RecordBackend.mark_as_revoked)

    def __init__(self, app: Any, run: Callable[[], StoredByTask]) -> None:
        super().__init__(app)
        self._run = run

    def read(self, ids: Sequence[str]) -> Iterable[TaskRecord]:
        """Return outcomes and entries, after sending the tasks that the caller may wait for."""
        run = self._run()
        if run.entries is None:
            run.flush()
        return [TaskRecord(*record) for record in run.request("read", ids)]

    def write(self, entry: Entry) -> None:
        """Store an entry now, or with the outcome if the task has ended.

        The size of a chord cannot wait.
        """
        run = self._run()
        if run.entries is None or entry.chord:
            run.request("write", [entry], waits=False)
        else:
            run.entries.append(entry)

    def _get_task_meta_for(self, task_id: str) -> Meta:
        """Return a state; handlers such as `on_failure` see their task's before it is committed."""
        run = self._run()
        call_id = call_id_of(task_id)
        entries = [entry for entry in run.entries or () if entry.id == call_id]
        kind, body = run.result if run.result and task_id == run.task_id else ("", b"")
        if not (entries or kind):
            return super()._get_task_meta_for(task_id)
        entry = entries[-1] if entries else Entry(call_id)
        if kind and entry.state == states.SUCCESS:
            entry = Entry(call_id)
        record = TaskRecord(call_id, "", "", 0, kind, to_text(body, kind), *entry[1:4])
        meta = self._meta(record) or {"status": states.PENDING, "result": None}
        return {**meta, "date_done": self.app.now()}

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: Any = None,
        request: Any = None,
        **_options: Any,
    ) -> None:
        run = self._run()
        if state == states.SUCCESS and task_id == run.task_id and run.entries is not None:
            body = self.encode(result)
            call_id = run.call["id"]
            run.result = self.content_type, body.encode() if isinstance(body, str) else body
            if call_id == call_id_of(task_id):  # else readers do not find this call
                if self._has_details(request):
                    meta = self._get_result_meta(None, state, None, request)
                    self.write(self.entry(call_id, DETAILS, meta))
                return
            if len(body) > LARGE:
                meta = self._get_result_meta(None, state, None, request)
                self._store_meta(task_id, state, {**meta, RESULT_OF: call_id})
                return

        super()._store_result(task_id, result, state, traceback, request)

    def _has_details(self, request: Any) -> bool:
        """Return whether a success has more to store than the record of its call contains."""
        # An application may replace this method at any time, also with `functools.wraps`.
        code = getattr(self._get_result_meta, "__code__", None)
        is_replaced = code is None or code.co_filename != _CELERY_BACKEND_FILE
        return bool(
            is_replaced or self.app.conf.result_extended or getattr(request, "children", None)
        )

    def _replaces_outcome(self, task_id: str, state: str) -> bool:
        if task_id == (run := self._run()).task_id:
            return bool(run.call["id"] != call_id_of(task_id))
        return super()._replaces_outcome(task_id, state)

    def add_to_chord(self, group_id: str, _result: Any) -> None:
        """Count a further part; a call that runs again after a crash adds the same ones."""
        run = self._run()
        run.added_parts += 1
        name = f"{run.call['id']}-{context_of(run.call)['attempt']}-{run.added_parts}"
        self.write(Entry(f"{chord_id(group_id)}/added/{name}", number=1))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_options: Any) -> None:
        """Add a part and the body of its chord to the outcome of the call."""
        if not (request.group and request.id):
            return
        chord = chord_id(request.group)
        index = request.group_index
        place = "last" if index is None else f"{index:012}"
        value = request.id, self.encode_result(result, state)
        part = self.entry(f"{chord}/part/{place}/{call_id_of(request.id)}", state, value, -1)
        origin = {name: getattr(request, name) for name in ("id", "root_id", "group", "chord")}
        origin["delivery_info"] = {"priority": (request.delivery_info or {}).get("priority")}
        try:
            kind, _, body = serialization.dumps(origin, self.app.conf.task_serializer)
        except EncodeError:  # the task has another serializer; `loads` checks that it is accepted
            kind, _, body = serialization.dumps(origin, "pickle")
        self._run().end().extend((part, Entry(f"{chord}/body", "", kind, to_text(body, kind))))

    def join_chord(self, task: Any, chord: str) -> None:
        """Send the body of a complete chord, or fail it, as if the last part did."""
        members = [Entry(*member) for member in self._run().request("members", chord)]
        body = next((entry for entry in members if entry.id.endswith("/body")), None)
        if body is None:  # this is a replay
            return

        accepted = serialization.prepare_accept_content(self.app.conf.accept_content)
        data = from_text(body.body, body.content_type)
        origin = serialization.loads(data, body.content_type, "binary", accept=accepted)
        callback = maybe_signature(origin.pop("chord"), app=self.app)

        self._run().end().append(Entry(chord, DELETED))
        task.push_request(**origin, called_directly=False)  # Celery 5.3 does not inherit that
        try:
            callback.delay(self._results(origin["group"], members))
        except Exception as error:
            log.warning("Chord %r raised: %r", origin["group"], error)
            failure = (
                error if isinstance(error, ChordError) else ChordError(f"Join error: {error!r}")
            )
            self._fail_body(callback, failure, origin, {member.id for member in members})
        finally:
            task.pop_request()

    def _fail_body(self, body: Any, failure: ChordError, origin: Any, members: set[str]) -> None:
        """Fail the body of a chord, and the outer chord of which it is a part.

        Celery would leave the outer one waiting.
        """
        run = self._run()
        errbacks = body.options.get("link_error") or []
        if isinstance(body, group):
            run.unsent = [member.id for member in body.freeze().results]
        # Celery links the errbacks of a chord to the chords in its header too; they are called
        # once.
        left = [e for e in errbacks if self._called_id(origin["group"], e) not in members]
        body.options["link_error"] = left
        self.chord_error_from_stack(body, failure)
        if body.options.get("chord") and not body.subtask_type:
            part = Context(body.options, id=body.id, root_id=origin["root_id"])
            part.group = body.options.get("group_id")
            self.on_chord_part_return(part, states.FAILURE, failure)
            run.end().extend(Entry(self._called_id(part.group, e)) for e in errbacks if part.group)

    def _called_id(self, group_id: str, errback: Any) -> str:
        """Return the member by which a chord knows that a part has called an errback."""
        return f"{chord_id(group_id)}/called/{call_id_of(repr(maybe_signature(errback, self.app)))}"

    def _results(self, group_id: str, members: Sequence[Entry]) -> list[Any]:
        if (header := self.restore_group(group_id, cache=False)) is not None:
            with allow_join_result():
                return header.join_native(self.app.conf.result_chord_join_timeout)  # type: ignore[no-any-return]
        results = []
        for part in (member for member in members if member.number < 0):
            task_id, result = self.value(part.body, part.content_type)
            if part.state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(result)
                raise ChordError(f"Dependency {task_id} raised {cause!r}") from cause
            results.append(result)
        return results
