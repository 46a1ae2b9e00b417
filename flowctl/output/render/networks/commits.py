"""The commits of a git source, and which of them run."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from flowctl.base.text.formatting import printable
from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.commit import Commit
from flowctl.model.networks.source import Source, is_commit
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.table import Field, Table, build
from flowctl.output.render.basics.tones import Tone

Running = Mapping[str, Sequence[str]]
"""The agents that run each commit."""


def running_commits(workers: Iterable[Worker]) -> dict[str, list[str]]:
    """Return the agents that run each commit."""
    by_commit: dict[str, set[str]] = {}
    for worker in workers:
        # The digest of a container image may follow the commit, or be there without one.
        if is_commit(commit := worker.commit.partition(" ")[0]):
            by_commit.setdefault(commit, set()).add(worker.agent)
    return {commit: sorted(agents) for commit, agents in by_commit.items()}


def commit_table(
    commits: Sequence[Commit], source: Source, running: Running, now: datetime
) -> Table:
    """Return the table of commits; one that the source names but no worker runs is `desired`."""

    def status(commit: Commit) -> str:
        if commit.id in running:
            return "running"
        return "desired" if commit.id == source.commit else ""

    fields = (
        Field("name", lambda commit: commit.id[:8], title="COMMIT"),
        Field("status", status, lambda value, _now: str(value)),
        Field("message", _message),
    )
    return build("commits", fields, commits, now, name=lambda commit: commit.id)


def _message(commit: Commit) -> str:
    names = ", ".join((*commit.tags, *commit.branches))
    return f"({names}) {commit.subject}" if names else commit.subject


def running_lines(source: Source, running: Running) -> list[Line]:
    """Return what a source names, and which commit runs on which agents."""
    follows = (
        printable(source.ref[:8] if is_commit(source.ref) else source.ref) or "the default branch"
    )
    lines = [
        line(("desired  ", Tone.DIM), (source.commit[:8] or "latest", Tone.NAME), f" of {follows}")
    ]
    for commit, agents in running.items():
        tone = Tone.GOOD if source.commit in ("", commit) else Tone.WARN
        lines.append(line(("running  ", Tone.DIM), (commit[:8], tone), f" on {', '.join(agents)}"))
    if len(running) > 1:
        lines.append(line(("The hosts run different commits.", Tone.WARN)))
    return lines if running else [*lines, line(("running  ", Tone.DIM), "on no host")]


def commit_lines(commit: Commit) -> list[Line]:
    """Return the message, the author and the names of a commit."""
    pairs = (
        ("commit", commit.id[:8]),
        ("message", commit.subject),
        ("tags", ", ".join(commit.tags)),
        ("branches", ", ".join(commit.branches)),
        ("author", f"{commit.author}, {commit.at:%Y-%m-%d}"),
    )
    return [line((f"{name:<9}", Tone.DIM), printable(value)) for name, value in pairs if value]
