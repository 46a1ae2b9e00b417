"""Refuses a processor that names a Python on which no host would run its tasks."""

from flowctl.errors import Refused
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.python_versions import USE_NEWER, why_too_old
from flowctl.recipe.changes.diff import Changes


def check(changes: Changes) -> None:
    """Raise `Refused` if changes give a processor such a version, or new code on such a version."""
    for change in changes.of("processor"):
        spec = change.after
        if not (isinstance(spec, ProcessorSpec) and (change.before is None or change.restarts)):
            continue
        if reason := why_too_old(spec.python):
            raise Refused(f"processor {spec.name} needs {reason}", remedy=USE_NEWER)
