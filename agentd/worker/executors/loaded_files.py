"""Which code files the executors of this worker loaded, so that all of them run the same code.

Files of a `path` or `command` source may be edited while executors run. The first executor that
starts afterwards loads the edited files; when it is ready, those with older files are replaced. If
the edited files cannot be loaded, the others keep serving.
"""

import logging
from collections import deque
from collections.abc import Container
from math import inf
from pathlib import Path

import msgspec

from agentd.host import watched_files
from agentd.provisioning import codefiles
from agentd.provisioning.codefiles import CodeFiles, LoadedRecord
from agentd.worker.executors.pool import Pool
from flowctl.base.clock import Clock
from flowctl.base.system.files import write_atomically
from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import Processor

log = logging.getLogger(__name__)

MAX_REPLACEMENTS = 3
"""Maximum replacements in `WINDOW`: code that writes code at its start would repeat them."""
WINDOW = 600.0
"""That period, in seconds."""


class LoadedCode:
    """The files that each executor loaded; used only in the worker's thread."""

    def __init__(self, pool: Pool, status: str, clock: Clock) -> None:
        self._pool = pool
        self._path = Path(status).with_suffix(codefiles.RECORDS)
        self._clock = clock
        self._files: dict[int, CodeFiles] = {}
        """Keyed by the number of the executor."""
        self._processor: Processor
        self._recorded: CodeFiles | None = None
        self._replaced_at = deque([-inf] * MAX_REPLACEMENTS, maxlen=MAX_REPLACEMENTS)

    def record_start(self, number: int, assignment: Assignment) -> None:
        """Record the files that executor `number` is about to load."""
        self._processor = assignment.processor
        if files := watched_files.read(watched_files.source_of(self._processor.spec)):
            self._files[number] = files
            if not self._pool.serving_executors():
                self._record(files)

    def ready(self) -> None:
        """Retire the executors with other files than the newest serving one."""
        for process in (executor.process for executor in self._pool):
            if process.forked_from in self._files:
                self._files[process.number] = self._files[process.forked_from]
        alive = {executor.process.number for executor in self._pool}
        self._files = {number: files for number, files in self._files.items() if number in alive}

        serving = sorted(
            executor.process.number
            for executor in self._pool.serving_executors()
            if executor.process.number in self._files
        )
        if not serving:
            return

        newest = self._files[serving[-1]]
        self._record(newest)

        outdated = [number for number in serving if self._files[number] != newest]
        if outdated:
            changed = first_of(newest.changed_paths(self._files[outdated[-1]]))
            self._replace(outdated, changed)

    def _replace(self, outdated: Container[int], changed: str) -> None:
        now = self._clock.monotonic()
        if now < self._replaced_at[0] + WINDOW:
            log.error("%s changed again: executors now run different versions", changed)
            return
        self._replaced_at.append(now)
        log.warning("%s changed: replacing all executors", changed)
        for executor in self._pool:
            if executor.process.number in outdated:
                self._pool.retire(executor)

    def _record(self, files: CodeFiles) -> None:
        if files == self._recorded:
            return

        if self._recorded is not None:
            log.info(
                "executors load edited files: %s", first_of(files.changed_paths(self._recorded))
            )

        processor = self._processor
        loaded = LoadedRecord(
            processor=processor.name,
            network=processor.network,
            source=watched_files.source_of(processor.spec),
            code=files,
        )

        try:
            write_atomically(self._path, msgspec.json.encode(loaded), is_durable=False)
            self._recorded = files
        except OSError as error:
            log.warning("%s cannot be written: %s", self._path, error.strerror)
