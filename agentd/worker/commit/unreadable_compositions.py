"""Fails the calls whose compositions the daemons of the previous release could not run."""

from __future__ import annotations

from collections.abc import Iterable

from agentd.worker.commit.batches import Commit, commit_of
from flowctl.errors import Refused
from flowctl.model.calls.messages import Failure
from flowctl.services.control import Control


def fail_unreadable(control: Control, commits: Iterable[Commit]) -> None:
    """Replace the start of each such composition by a failure, which a later retry repairs."""
    for commit in commits:
        outcome = commit.launching
        if outcome is None or commit.finished.launch is None:
            continue
        program = commit.finished.launch.canvas.program
        try:
            control.store.traffic.previous_daemons.check_composition(program)
        except Refused as error:
            text = f"{error.message}; retry this call when all hosts are upgraded"
            outcome.failure = Failure(type="send", message=text)
            commit.finished = commit_of(commit.item, outcome).finished
