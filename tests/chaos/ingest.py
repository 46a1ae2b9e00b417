"""Kills things while batches of the example recipes/ingest flow, and fail, or are cancelled.

Each batch must end complete or cleaned up, nothing may be written after its clean-up, and the status
of its run must agree with that.
"""

import contextlib
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import psutil

from flowctl.errors import NotFound, Refused, Unavailable
from flowctl.services.control import Control
from tests.chaos.checker import Verdict
from tests.chaos.runner import Producer, Trial
from tests.support.cluster import Cluster, until
from tests.support.pages import ROOT

EXAMPLE = ROOT / "recipes" / "ingest"
with mock.patch.object(sys, "path", [str(EXAMPLE), *sys.path]):
    from ingest import outside, scratch, store, tasks, upkeep
    from ingest.models import Batch


@dataclass(frozen=True)
class Fate:
    """What a batch has, what is done to it, and how it may end."""

    files: list[str]
    ends: set[str]
    action: str = ""
    """`approve` or `reject` its review, or cancel its `call` or its `run`."""
    deadline: float = 3600


FATES = (
    Fate(["a", "large"], {"cancelled", "complete"}, action="call"),
    Fate(["large", "stuck"], {"deadline"}, deadline=2.5),
    Fate(["a", "missing"], {"failed"}),
    Fate(["large", "risky"], {"cancelled"}, action="run"),
    Fate(["a", "risky"], {"complete"}, action="reject"),
    Fate(["flaky"], {"complete"}),
    Fate(["a"], {"cancelled", "complete"}, action="run"),
    Fate(["risky"], {"complete"}, action="approve"),
)
RUN_STATUS = {
    "complete": "done",
    "cancelled": "cancelled",
    "failed": "failed",
    "deadline": "failed",
}


@contextlib.contextmanager
def deployed(cluster: Cluster, _journal: Path) -> Iterator[None]:
    """Apply the example, and let this process be its web server."""
    data = cluster.home / "ingest-data"
    data.mkdir()
    cluster.env |= {"INGEST_DATA": str(data), "INGEST_TOKEN": "chaos-token"}
    cluster.flowctl("secret", "new-key")
    with contextlib.chdir(EXAMPLE):
        cluster.flowctl("apply", "ingest.tasks:app", "-y")
    # Servers that restart inherit these, and must not look like processes of the cluster.
    variables = cluster.env | {"FLOWCTL_HOME": f"{cluster.home}/.", "TMPDIR": tempfile.gettempdir()}
    with mock.patch.dict(os.environ, variables), contextlib.closing(tasks.app):
        for transaction in (store.transaction, outside.transaction):
            with transaction() as database:
                database.execute("PRAGMA journal_mode = WAL")
        yield


class Batches(Producer):
    """Announces batches, and decides or cancels each at a drawn moment."""

    noun = "batches"

    def __init__(self, control: Control, rate: float) -> None:
        super().__init__(control, 1.0 / rate)
        self.fates: dict[str, Fate] = {}
        self.calls: dict[str, str] = {}
        self._due: dict[str, float] = {}
        self._chance = random.Random(0)

    def send(self, turn: int) -> None:
        """Store one batch, and do what is due."""
        fate = FATES[turn % len(FATES)]
        batch = Batch(f"b{turn}", f"tenant{turn % 5}", fate.files, fate.deadline)
        with store.transaction() as database:
            store.add(database, batch)
        self.fates[batch.id] = fate
        self.proceed()

    def proceed(self) -> None:
        """Send the outbox, and carry out the actions that are due; an outage only delays them."""
        with contextlib.suppress(Unavailable):
            for batch in store.unsent():
                store.mark_sent(batch.id, upkeep.start(batch))
            for name in sorted(self.fates.keys() - self.calls.keys()):
                self.calls[name] = store.find(name)[1]
                if self.fates[name].action:
                    self._due[name] = time.monotonic() + self._chance.uniform(0, 3)
            for name, due in list(self._due.items()):
                if due <= time.monotonic() and self._act(name):
                    del self._due[name]

    def _act(self, name: str) -> bool:
        action = self.fates[name].action
        handle = tasks.ingest.handle(self.calls[name])
        if action in ("call", "run"):
            try:
                handle.cancel(run=action == "run")
            except NotFound, Refused:
                return handle.done
            return True
        for waiting in tasks.review.pending(run_id=handle.id):
            with contextlib.suppress(Refused):  # an outage has hidden the first answer
                getattr(tasks.review, action)(waiting.id)
        return handle.done

    def count_accepted(self) -> int:
        """Return how many batches were committed."""
        return len(self.fates)


def has_ended(_control: Control, producer: Batches) -> bool:
    """Return whether the runs of all batches have ended."""
    producer.proceed()
    if len(producer.calls) < len(producer.fates):
        return False
    handles = map(tasks.ingest.handle, reversed(producer.calls.values()))
    return all(handle.run_summary().has_ended for handle in handles)


def drain(_control: Control) -> None:
    """Wait until each upload that has begun has written its document, or has lost its process."""

    def is_quiet() -> bool:
        with outside.transaction() as database:
            uploads = database.execute("SELECT process FROM uploads").fetchall()
        return not any(psutil.pid_exists(process) for (process,) in uploads)

    until(is_quiet, "no upload is under way")


def judge(_control: Control, producer: Batches, _journal: Path) -> Verdict:
    """Compare the index, the scratch files, the mark and the run of each batch."""
    verdict = Verdict(accepted=producer.count_accepted())
    for name, fate in producer.fates.items():
        if name not in producer.calls:
            verdict.lost.append(name)
            continue
        handle = tasks.ingest.handle(producer.calls[name])
        run = handle.run_summary()
        if not run.has_ended:
            verdict.lost.append(f"{name}: {run.reason}")
            continue
        mark = store.status(name)
        has_steps = bool(run.parts_of(tasks.fetch).total)
        end = "cancelled" if mark == "open" and not has_steps else mark
        kept = [file for file in fate.files if (file, fate.action) != ("risky", "reject")]
        expected = {
            "index": kept if end == "complete" else [],
            "has_scratch": False,
            "run": RUN_STATUS.get(end),
            "is_finished": end == "complete",
        }
        found = {
            "index": sorted(outside.client().search(name)),
            "has_scratch": (scratch.folder() / name).exists(),
            "run": run.status,
            "is_finished": handle.status == "finished",
        }
        verdict.ends[end] += 1
        if found != expected or end not in fate.ends:
            verdict.wrong.append(f"{name} {fate} is {end}: {found}")
    return verdict


INGEST = Trial({"tasks", "pages"}, 3.0, deployed, Batches, has_ended, drain, judge)
