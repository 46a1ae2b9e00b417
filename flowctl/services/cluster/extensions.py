"""The extensions of the leading scheduler: whether it has those of a recipe, and which fail."""

from collections.abc import Iterator, Sequence

from flowctl.base.system import entry_points
from flowctl.errors import Problem, RecipeError
from flowctl.extensions.kinds import Kind
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Lease
from flowctl.model.networks.flow import NetworkSpec, Processor
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
lazy from flowctl.planning import extension_findings
lazy from flowctl.services.cluster import fleet


def check_names(
    control: Control, spec: NetworkSpec, present: NetworkSpec | None, source: str
) -> None:
    """Check the strategy and the policies that a recipe newly chooses.

    Without a leader, those of the last one and of this host count as installed.

    Raises:
        RecipeError: the scheduler has no extension of such a name.
    """
    before = extension_findings.chosen(present) if present else {}
    chosen = extension_findings.chosen(spec)
    if not (new := {path: choice for path, choice in chosen.items() if before.get(path) != choice}):
        return

    leader = fleet.leader(control)
    report = control.store.scheduling.extensions()
    problems = []

    for path, (kind, name) in new.items():
        known = {*kind.built_in, *(report.installed or {}).get(kind.name, ())}
        if name not in known and not (leader and report.installed):
            known.update(entry_points.installed(kind.group))
        if name not in known:
            problems.append(_unknown(path, kind, name, sorted(known)))

    if problems:
        raise RecipeError(tuple(problems), source=source or spec.name)


def _unknown(path: str, kind: Kind, name: str, known: Sequence[str]) -> Problem:
    near = nearest(name, known)
    others = f"use one of {', '.join(known)}, or install its package on all schedulers"
    remedy = f'did you mean "{near}"?' if near else others
    return Problem(f'the scheduler has no {kind.noun} "{name}"', path=path, remedy=remedy)


def find_problems(
    control: Control, leader: Lease | None, processors: Sequence[Processor]
) -> Iterator[Finding]:
    """Yield which extensions of the leader fail for these processors."""
    if leader is None:
        return
    report = control.store.scheduling.extensions()
    if report.term == leader.term:
        yield from extension_findings.of_scheduler(report, processors)
        yield from extension_findings.shadowed(report)
