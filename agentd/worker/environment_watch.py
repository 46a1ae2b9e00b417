"""Keeps calls from failing for good because their environment was deleted from the cache."""

import logging
from collections.abc import Sequence
from math import inf
from pathlib import Path

from agentd.execution.identity import Identity
from agentd.host import cache_inodes
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from flowctl.model.calls.messages import Failure

log = logging.getLogger(__name__)

REPLACED_WITHIN = 60.0
"""Seconds for which a worker waits for its agent to replace it."""
_CAUSE = "its environment was deleted from the cache of the host"
_BY_WORKER = frozenset({"cancelled", "interrupted", "timeout"})


class EnvironmentWatch:
    """Checks the folders of one environment after each failure."""

    def __init__(self, identity: Identity) -> None:
        self._cache = Path(identity.cache)
        paths = (identity.python, identity.packages, *identity.paths) if identity.cache else ()
        inodes = cache_inodes.of_paths(self._cache, paths)
        self._inodes = {folder: inode for folder, inode in inodes.items() if inode}
        self._noticed_at = inf

    @property
    def is_deleted(self) -> bool:
        """Whether a call has failed after a deletion, so that no further one may start."""
        return self._noticed_at < inf

    def is_overdue(self, now: float) -> bool:
        """Return whether the worker was not replaced, although its folders exist again."""
        return now > self._noticed_at + REPLACED_WITHIN and all(self._present().values())

    def review(self, ended: Sequence[tuple[ActiveCall, CallEnd]], now: float) -> None:
        """Change the failures that a deletion may have caused, so that their calls run again."""
        for call, outcome in ended:
            failure = outcome.failure
            if failure is None or not _may_be_caused(outcome, failure):
                continue

            if not self.is_deleted and self._present() != self._inodes:
                log.warning("%s: further calls wait for the next worker", _CAUSE)
                self._noticed_at = now
            if self.is_deleted:
                _excuse(call, outcome, failure)

    def _present(self) -> dict[str, int]:
        return {folder: cache_inodes.of_folder(self._cache, folder) for folder in self._inodes}


def _may_be_caused(outcome: CallEnd, failure: Failure) -> bool:
    """Return False for a failure that the worker has caused, or that the function has planned."""
    is_planned = outcome.retry or outcome.is_requeued or outcome.retry_after or failure.is_expected
    return not is_planned and failure.type not in _BY_WORKER


def _excuse(call: ActiveCall, outcome: CallEnd, failure: Failure) -> None:
    """Make a failure an interruption; if the call must not start again, only name the cause."""
    if call.starts_once or outcome.is_final:
        outcome.add_warning(_CAUSE)
    else:
        message = f"{_CAUSE} ({failure.type}: {failure.message})"
        outcome.failure = Failure(type="interrupted", message=message, traceback=failure.traceback)
