"""Checks of a network that involve several keys. All problems are reported at once.

The checks use specs, so that they also apply to networks that do not come from a recipe. Places are
given by path: `processors.parse.concurrency`, `plugs[3].to`. `notes.has` skips a check of a value
that is reported as invalid already, because the spec has a default in its place.
"""

from collections import Counter
from collections.abc import Sequence

from flowctl.extensions.kinds import POLICY
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SourceKind, Track
from flowctl.model.networks.limits import HIGHEST_CPU_TARGET, Retry, Scale
from flowctl.portable.tasks.tags import MAX_TAGS
from flowctl.recipe.load.build import default_task
from flowctl.recipe.load.combinations import check_forks, check_lists
from flowctl.recipe.load.nodes import check_nodes
from flowctl.recipe.load.partitions import check_partitions
from flowctl.recipe.load.schedules import check_period, check_schedule
from flowctl.recipe.load.tasks import Read, check_tasks
from flowctl.recipe.load.wiring import check_wiring
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.scalars import is_function
lazy from flowctl.recipe.load.period_links import check_period_links
lazy from flowctl.recipe.syntax import requirements


def check(
    spec: NetworkSpec, notes: Notes, *, plug_paths: Sequence[str] = (), read: Read | None = None
) -> None:
    """Add the problems of a network to `notes`.

    `plug_paths` are the paths of its plugs; `read` returns the text of files of `path` sources.
    """
    paths = plug_paths or [f"plugs[{index}]" for index in range(len(spec.plugs))]
    placed = list(zip(paths, spec.plugs, strict=True))
    for processor in spec.processors:
        _check_processor(processor, notes)
    check_wiring(spec, placed, notes)
    check_lists(spec, placed, notes)
    check_nodes(spec.processors, placed, notes)
    check_partitions(spec.processors, notes)
    check_tasks(spec, placed, notes, read)
    if any(socket.schedule for processor in spec.processors for socket in processor.sockets):
        check_period_links(spec, notes)
    _check_deployments(spec, notes)
    _check_env_files(spec, notes)
    if not notes.problems:  # a plug with a mistake may be the missing way
        check_forks(spec, notes)


def _check_processor(processor: ProcessorSpec, notes: Notes) -> None:
    path = f"processors.{processor.name}"
    source = processor.source

    if source.kind is SourceKind.COMMAND:
        _check_command(path, processor, notes)
    _check_packages(path, processor, notes)
    _check_scale(path, processor, notes)
    _check_canary(path, processor, notes)
    _check_retry(path, processor.retry, notes)
    _check_container(path, processor, notes)
    _check_executors(path, processor, notes)

    is_code = not (notes.has(f"{path}.source") or source.application)
    for socket in processor.sockets:
        inner = f"{path}.sockets.{socket.name}"
        if is_code and socket.task and not is_function(socket.task):
            message = f'"{socket.task}" cannot be the name of a function'
            is_derived = socket.task == default_task(socket.name)
            notes.add(f"{inner}.task", message, "write the key `task`" if is_derived else "")
        if len(socket.tags) > MAX_TAGS:
            notes.add(f"{inner}.tags", f"has {len(socket.tags):,} tags, the limit is {MAX_TAGS}")
        if socket.retry:
            _check_retry(inner, socket.retry, notes)
        if socket.schedule:
            check_schedule(inner, socket.schedule, notes)
            check_period(inner, processor, socket, notes)


def _check_packages(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    source = processor.source
    for problem in requirements.problems(processor.requirements, source.kind):
        notes.add(f"{path}.requirements", problem)
    if (source.extras or source.groups) and not source.dependencies:
        notes.add(f"{path}.source.dependencies", "is none, so `extras` and `groups` have no effect")
    if processor.interpreter and (processor.requirements or source.dependencies):
        key = "`requirements`" if processor.requirements else "the `dependencies` of the source"
        message = f"{key} cannot be installed for {processor.interpreter}, which is used as it is"
        notes.add(f"{path}.python", message, "write a version such as 3.12")


def _check_command(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    if not (processor.source.command and processor.source.command[0].strip()):
        notes.add(f"{path}.source.command", "the command is empty")
    if processor.calls_per_executor > 1:
        message = "a command answers one call at a time"
        notes.add(f"{path}.calls_per_executor", message, "`concurrency` starts several programs")


def _check_executors(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    if processor.fork_executors and processor.fork_conflict:
        remedy = "set it to false for this processor"
        notes.add(f"{path}.fork_executors", processor.fork_conflict, remedy)
    most = processor.replace_after.memory
    if most and processor.source.kind is SourceKind.COMMAND:
        notes.add(f"{path}.replace_after", "the memory of a command is not measured", "use `calls`")
    elif 0 < processor.memory <= most:
        message = "its `memory` is never reached: the processor's `memory` kills the call first"
        notes.add(f"{path}.replace_after", message, "choose a smaller size")


def _check_scale(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    scale = processor.scale
    concurrency = processor.concurrency
    if not scale or notes.has(f"{path}.scale"):
        return
    if scale.min > scale.max:
        notes.add(f"{path}.scale", f"min {scale.min} is above max {scale.max}")
    elif not scale.min <= concurrency <= scale.max:
        message = f"{concurrency} is outside the range of `scale`, {scale.min} to {scale.max}"
        notes.add(f"{path}.concurrency", message)
    _check_policy(f"{path}.scale", scale, processor, notes)


def _check_policy(path: str, scale: Scale, processor: ProcessorSpec, notes: Notes) -> None:
    if scale.options and scale.policy in POLICY.built_in:
        notes.add(f"{path}.options", f"the policy {scale.policy} has no options")
    if scale.target and not scale.has_policy:
        notes.add(f"{path}.target", "the policy backlog has no target", "add `policy: cpu`")
    if scale.policy == "cpu" and not (scale.target == 0 or 1 <= scale.target <= HIGHEST_CPU_TARGET):
        message = f"expected 1 to {HIGHEST_CPU_TARGET} percent of one core, got {scale.target:g}"
        notes.add(f"{path}.target", message)
    if scale.policy == "cpu" and processor.container.image:
        message = "agents do not measure the CPU use of containers"
        notes.add(f"{path}.policy", message, "use the policy backlog")


def _check_canary(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    if processor.canary and processor.track is not Track.ALL:
        message = f"compares recorded calls, but {processor.name} has track: {processor.track}"
        notes.add(f"{path}.canary", message, "write `track: all`")


def _check_retry(path: str, retry: Retry, notes: Notes) -> None:
    if retry.backoff > retry.cap and not notes.has(f"{path}.retry"):
        notes.add(f"{path}.retry", f"backoff {retry.backoff:g}s is above cap {retry.cap:g}s")


def _check_container(path: str, processor: ProcessorSpec, notes: Notes) -> None:
    """Report a container without an image, and settings that do not apply in a container."""
    container = processor.container
    if container == Container() or notes.has(f"{path}.container"):
        return
    if not container.image:
        notes.add(f"{path}.container", '"image" is missing', "name the image to run")
    if processor.python:
        notes.add(f"{path}.python", "the image decides the version of Python", "remove the key")


def _check_env_files(spec: NetworkSpec, notes: Notes) -> None:
    paths: dict[str, str] = {}
    for processor in spec.processors:
        for file in processor.env_file:
            origin = file.path or ", ".join(file.shell)
            if (other := paths.setdefault(file.secret, origin)) != origin:
                notes.add(
                    f"processors.{processor.name}.env_file",
                    f'{other} and {origin} would both be stored as secret "{file.secret}"',
                    "write one as [{path: FILE, secret: NAME}]",
                )


def _check_deployments(spec: NetworkSpec, notes: Notes) -> None:
    known = {processor.name: processor for processor in spec.processors}
    pinned = Counter[str]()
    for deployment in spec.deployments:
        path = f"deployments.{deployment.name}"
        pinned[deployment.processor] += deployment.concurrency
        processor = known.get(deployment.processor)
        if not processor:
            message = f'there is no processor "{deployment.processor}"'
            notes.add(f"{path}.processor", message, notes.hint(deployment.processor, known))
        elif processor.host and processor.host != deployment.agent:
            notes.add(f"{path}.agent", f"{processor.name} may run on {processor.host} only")

    for name, concurrency in pinned.items():
        if name in known and concurrency > _max_concurrency(known[name]):
            message = f"is {_max_concurrency(known[name])}, but its deployments need {concurrency}"
            notes.add(f"processors.{name}.concurrency", message)


def _max_concurrency(processor: ProcessorSpec) -> int:
    return max(processor.concurrency, processor.scale.max if processor.scale else 0)
