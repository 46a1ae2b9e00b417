"""A restart moves git sources to the latest commit of their ref.

That makes a version of the network.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import Denied, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import NetworkSpec, Processor, Source
from flowctl.recipe.changes.diff import diff
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.sources.planned_code import Origin, PlannedCode


def restart_with_latest[T](
    control: Control, processors: Sequence[Processor], command: str, restart: Callable[[], T]
) -> T:
    """Move the commits of these processors of one network and call `restart`, in one transaction.

    A commit stays if the user may not change code, or if its ref cannot be read. Copies follow
    their original.
    """
    pinned = [
        candidate
        for candidate in processors
        if candidate.spec.source.commit and candidate.spec.original is None
    ]
    latest = _latest(control, pinned) if pinned else []

    def work() -> T:
        for processor, source in latest:
            _move(control, processor, source, command)
        return restart()

    return control.store.journal.run_locked(work) if latest else restart()


def _latest(control: Control, processors: Sequence[Processor]) -> list[tuple[Processor, Source]]:
    try:
        control.may_write(Right.DEVELOP, processors[0].network)
    except Denied:
        return []
    code = PlannedCode(control, Origin.RECIPE, lambda _file: None)
    moved = []
    for processor in processors:
        source = processor.spec.source
        with suppress(Refused):  # the ref was deleted
            if (commit := code.latest(processor.spec)) not in ("", source.commit):
                moved.append((processor, replace(source, commit=commit)))
    return moved


def _move(control: Control, was: Processor, source: Source, command: str) -> None:
    flows = control.store.flows
    network = was.network
    present = flows.processor(was.name, network)
    if present.spec.source != was.spec.source:
        return  # another user has changed it since the repository was read

    spec = replace(present.spec, source=source)
    changes = diff(
        *(NetworkSpec(name=network, processors=(version,)) for version in (present.spec, spec))
    )

    change_log.record_network_change(
        control,
        network,
        "update",
        command,
        lambda: flows.replace_spec(present, spec),
        changes=changes,
    )
