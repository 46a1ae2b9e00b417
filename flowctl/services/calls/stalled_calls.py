"""Ends a wait for calls that are queued for a processor that cannot run.

A processor that is paused or stopped is no such case: somebody holds its calls back on purpose.
"""

from collections.abc import Callable, Collection
from contextlib import suppress

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import processor_of
from flowctl.model.networks.flow import Processor
from flowctl.model.states import CallStatus, ProcessorStatus
from flowctl.planning.blocked import is_freeing_room
from flowctl.services.control import Control
lazy from flowctl.planning import socket_state
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import queued
lazy from flowctl.services.cluster import health

ProcessorKeys = Collection[tuple[str, str]]
"""Networks and names of processors."""


class StallWatch:
    """Looks at the processors of a wait, at most once in `waiting.GRACE`."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._checked_at = control.clock.monotonic()
        self._unable: set[str] = set()

    def check_call(self, call_id: str) -> None:
        """Do the same as `check` for the processor of a queued call."""

        def find_processors() -> ProcessorKeys:
            with suppress(NotFound):
                call = queued.find(self._control, call_id).call
                if call.status in (CallStatus.QUEUED, CallStatus.RETRYING):
                    return [(call.network, processor_of(call.socket))]
            return []

        self.check(find_processors)

    def check(self, find_processors: Callable[[], ProcessorKeys]) -> None:
        """Look at the processors that calls wait for.

        `find_processors` may be slow, and is seldom called.

        Raises:
            Refused: one of them had no executors twice in a row, because of an error or a shortage.
        """
        now = self._control.clock.monotonic()
        if now - self._checked_at < waiting.GRACE:
            return

        unable = self._unable_processors()
        needed = find_processors() if unable else ()
        unable = [
            processor for processor in unable if (processor.network, processor.name) in needed
        ]

        before = self._unable
        self._unable = {processor.id for processor in unable}
        self._checked_at = now

        for processor in unable:
            if processor.id in before:
                raise Refused(
                    f"the call stays queued: {health.check_desired(processor).sentence}",
                    remedy=f"flowctl why {processor.address}",
                )

    def _unable_processors(self) -> list[Processor]:
        fleet = self._control.store.fleet
        statuses = {ProcessorStatus.ERROR}
        if not is_freeing_room(fleet.deployments(), fleet.agents()):
            statuses.add(ProcessorStatus.PENDING)
        return [
            processor
            for processor in health.with_live_status(self._control, "")
            if processor.status in statuses
            and socket_state.should_run(processor)
            and not processor.running_concurrency
        ]
