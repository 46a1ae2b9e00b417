"""Finds, cancels and deletes the runs of an `App`."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Any

from flowctl.base.caller_warnings import warn_caller
from flowctl.client.cut_warnings import warn_if_cut
from flowctl.errors import InvalidInput
from flowctl.model.addresses import address_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.run_queries import RunFilter, parse_statuses
from flowctl.model.calls.tags import selector
from flowctl.model.cuts import Bounded
from flowctl.model.listed_runs import ListedRun
from flowctl.portable.tasks import sending
from flowctl.portable.tasks.app import App, Task
from flowctl.portable.tasks.handles import Handle
from flowctl.portable.tasks.pending_approvals import Tags
from flowctl.portable.tasks.runs import DeletedCalls, Run
from flowctl.services.control import Control
from flowctl.services.object_names import present_scope
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import keys
lazy from flowctl.services.runs import run_list, tagged_cancellations, tagged_deletions

Opening = Callable[[], AbstractContextManager[Control]]
"""Gives the cluster, with the network of the app selected, for one operation."""


class RunClient:
    """The operations on the runs of one app; `App` describes them."""

    def __init__(
        self, app: App, opening: Opening, untyped_handle: Callable[[str], Handle[Any]]
    ) -> None:
        self._app = app
        self._opening = opening
        self._untyped_handle = untyped_handle

    @contextmanager
    def _open(self) -> Iterator[Control]:
        """Give the cluster with the present name of the app selected; it may have been renamed.

        Raises:
            NotFound: the app is not applied; an empty result would hide that.
        """
        with self._opening() as control:
            control.refuse_caller()
            network = present_scope(control)
            yield replace(control, settings=replace(control.settings, network=network))

    def list_runs(self, tags: Tags | None, status: str | Iterable[str], limit: int) -> list[Run]:
        """Return the newest runs."""
        if limit < 1:
            raise InvalidInput(f"invalid limit {limit}", remedy="give a positive number")
        run_filter = RunFilter(
            statuses=parse_statuses([status] if isinstance(status, str) else status),
            calls=CallFilter(tags=selector(tags)),
        )
        with self._open() as control:
            page = run_list.newest(control, run_filter, limit)
        return warn_if_cut("list_runs", Bounded([self._run(run) for run in page.runs], page.cuts))

    def _run(self, listed: ListedRun) -> Run:
        task = self._app.tasks.get(listed.socket)
        handle = task.handle(listed.id) if task else self._untyped_handle(listed.id)
        tags = tuple(f"{tag.name}={tag.value}" for tag in listed.tags)
        status = str(listed.status)
        return Run(listed.id, listed.task, status, tags, listed.began_at, handle, listed.due)

    def cancel_runs(self, tags: Tags, force: bool) -> list[str]:
        """Cancel the tagged work, and return the IDs of its runs."""
        with self._open() as control:
            cancelled = tagged_cancellations.cancel_own_work(control, selector(tags), force=force)
        if workers := sorted({worker for run in cancelled for worker in run.unconfirmed}):
            warn_caller(f"these workers have not confirmed the cancellation: {', '.join(workers)}")
        return [run.run_id for run in cancelled]

    def delete_calls(self, tags: Tags, force: bool) -> DeletedCalls:
        """Delete the records of the tagged work that has ended."""
        with self._open() as control:
            return tagged_deletions.delete(control, selector(tags), force=force)

    def id_of_key(self, task: Task[..., Any], key: str) -> str:
        """Return the ID of the latest call of a task with a key, whether or not it was sent."""
        if problem := sending.describe_invalid_key(key):
            raise InvalidInput(problem)
        with self._opening() as control:
            address = address_of(control.settings.network, task.socket)
            socket = sockets.find(control, sockets.present_address(control, address))
            return keys.id_of_key(control, socket, key)
