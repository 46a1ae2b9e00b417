"""`flowctl plan --against`: runs changed functions on recorded inputs, and compares results.

The cluster is only read. Each version of a processor gets a private home, as a trial run does.

The new code, and the applied code if it can, run on a sample of each socket's calls in a separate
process, which appends a `CallFinding` for each call to a file. If the applied code does not run,
the recorded results stand for it, and `against_records` has the reason.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from threading import Event

from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import FlowError, InvalidInput, NotFound, Refused
from flowctl.model.addresses import address_of, address_prefix, socket_name
from flowctl.model.calls.calls import Call
from flowctl.model.calls.comparisons import (
    LARGEST_SAMPLE,
    SAMPLE,
    CallFinding,
    Comparison,
    ComparisonRequest,
    Effect,
    SocketComparison,
    SocketNote,
    SocketSample,
)
from flowctl.model.ids import RunId
from flowctl.model.local_run import LocalRunRequest
from flowctl.model.networks.flow import (
    Join,
    NetworkSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
    Track,
)
from flowctl.model.networks.naming import nearest
from flowctl.recipe.changes.changed_functions import socket_of
from flowctl.recipe.changes.renames import moves
from flowctl.services.control import Control
from flowctl.services.local.trials import TIME_LIMIT
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.project_code import stored_blobs
lazy from flowctl.planning import comparison_totals
lazy from flowctl.recipe.changes import changed_functions
lazy from flowctl.services import task_lookup
lazy from flowctl.services.local import local, private_instances, recorded_samples, run_recipe
lazy from flowctl.services.networks import embedded_recipes
lazy from flowctl.services.sources import env_secrets

_NO_CODE = Source(kind=SourceKind.CODE, module="unused")


@dataclass(frozen=True, kw_only=True)
class Request:
    """What to compare."""

    since: datetime
    sockets: Collection[str] = ()
    """Those that run although they are not `pure` or do not change.

    Each is written as `[NETWORK/]PROCESSOR.SOCKET`.
    """
    sample: int = SAMPLE
    seconds: float = TIME_LIMIT
    """For the calls of each socket, after the code is loaded."""
    environ: Mapping[str, str] | None = None
    cancelled: Event = field(default_factory=Event)
    on_progress: Callable[[str], object] = lambda _sentence: None


def compare(
    control: Control, read_recipes: Sequence[Recipe], plans: Sequence[Plan], request: Request
) -> list[Comparison]:
    """Return what the changed functions of each plan do; each of `read_recipes` has one plan.

    Raises:
        InvalidInput: the request is invalid.
        NotFound: no recipe has a named socket.
        Denied: the account may not read inputs and results.
    """
    specs = [planned.recipe.spec for planned in plans]
    full_names = [task_lookup.in_recipes(specs, name) for name in request.sockets]
    request = dataclasses.replace(request, sockets=full_names)
    _check(control, specs, request)

    comparisons = []
    for recipe, planned in zip(read_recipes, plans, strict=True):
        sockets = tuple(_Network(control, recipe, planned, request).compare())
        comparisons.append(
            Comparison(
                network=planned.changes.network,
                since=request.since,
                conclusion=comparison_totals.conclude(sockets),
                sockets=sockets,
            )
        )
    return comparisons


def _check(control: Control, specs: Sequence[NetworkSpec], request: Request) -> None:
    """Refuse a request that cannot be carried out for these networks."""
    if not 1 <= request.sample <= LARGEST_SAMPLE:
        raise InvalidInput(f"a sample has 1 to {LARGEST_SAMPLE:,} calls, got {request.sample:,}")
    if request.since >= control.clock.now():
        raise InvalidInput("the period of recorded calls is empty", remedy="write 24h or 7d")

    names = [
        prefix + socket_name(processor.name, socket.name)
        for spec in specs
        for processor in filter(changed_functions.has_functions, spec.processors)
        for socket in processor.sockets
        for prefix in ("", address_prefix(spec.name))
    ]

    for name in request.sockets:
        if name not in names:
            remedy = "write PROCESSOR.SOCKET, as in the recipe"
            raise NotFound("socket with a function", name, near=nearest(name, names), remedy=remedy)
        if names.count(name) > 1:
            raise InvalidInput(f'several networks have "{name}"', remedy=f"write NETWORK/{name}")


@dataclass
class _Socket:
    """A socket with a sample, and what is known about it."""

    spec: SocketSpec
    report: SocketComparison
    calls: list[Call]
    findings: list[CallFinding] = field(default_factory=list)
    stopped: str = ""
    """Why the process tried no further calls; empty if it did not stop early."""

    def total(self) -> SocketComparison:
        """Return the report; calls without a finding were not tried."""
        if self.report.broken or self.report.skipped:
            return replace(self.report, untried=len(self.calls), against_records="")

        known = {finding.call for finding in self.findings}
        rest = [
            CallFinding(
                socket=self.report.socket,
                call=call.id,
                input="",
                effect=Effect.UNTRIED,
                reason=self.stopped,
            )
            for call in self.calls
            if call.id not in known
        ]

        return comparison_totals.add_up(self.report, [*self.findings, *rest])


class _Network:
    """Compares the functions of one plan."""

    def __init__(self, control: Control, read: Recipe, planned: Plan, request: Request) -> None:
        self._control = control
        self._plan = planned
        self._request = request
        self._files = {file.secret: file for spec in read.spec.processors for file in spec.env_file}

        self._name = name = planned.changes.network
        is_new = planned.changes.new
        self._applied = NetworkSpec(name=name) if is_new else control.store.flows.spec(name)
        self._old = {processor.name: processor for processor in self._applied.processors}

        self._versions = {
            stored.name: stored.network_version for stored in control.store.flows.processors(name)
        }
        self._served = {worker.processor for worker in control.store.fleet.workers(name)}
        self._overridden = {
            socket.name
            for socket in control.store.flows.sockets(name)
            if socket.task and socket.task.code
        }

    def compare(self) -> Iterator[SocketComparison]:
        """Yield the report of each socket that changes or is named."""
        for new in filter(changed_functions.has_functions, self._plan.recipe.spec.processors):
            sockets = [selected for spec in new.sockets if (selected := self._select(new, spec))]
            if sampled := [socket for socket in sockets if socket.calls]:
                self._run(env_secrets.with_values(new, self._plan.env_files), sampled)
            yield from (socket.total() for socket in sockets)

    def _edited(self, new: ProcessorSpec) -> set[str]:
        """Return what changes of a processor outside of its recipe."""
        variables = self._plan.env_files.edited().get(new.name, ()) if self._plan.env_files else ()
        changes = self._plan.changes.of("processor")
        files = {file for change in changes if change.name == new.name for file in change.edited}
        parts = {"code"} if files - {*variables} else set()
        if not parts and changed_functions.runs_in_place(new) and new.name not in self._served:
            parts.add("possibly files")  # only a worker knows what it has loaded
        return parts | ({"variables"} if variables else set())

    def _select(self, new: ProcessorSpec, spec: SocketSpec) -> _Socket | None:
        name = socket_name(new.name, spec.name)
        old = self._old.get(new.name)
        request = self._request
        changed = changed_functions.changed_parts(old, new, spec, edited := self._edited(new))
        is_named = not {name, address_of(self._name, name)}.isdisjoint(request.sockets)
        if not (changed or is_named):
            return None

        report = SocketComparison(socket=name, changed=changed, named=is_named)
        before = socket_of(old, spec.name)
        calls: list[Call] = []
        recorded = 0

        if obstacle := _why_not_run(spec, before, is_named=is_named):
            skipped = obstacle
        elif old is None or before is None:
            skipped = "new, so no call is recorded"
        elif name in self._overridden:
            skipped = "code overrides the function, also after this change"
        else:
            request.on_progress(f"{name}: choosing recorded calls")
            calls, recorded = recorded_samples.choose(
                self._control, self._name, name, request.since, request.sample
            )
            untracked = "" if old.track is Track.ALL else f" (`track: {old.track}`)"
            skipped = "" if calls else f"no call is recorded in this period{untracked}"

            why = changed_functions.why_applied_is_gone(old, new, edited)
            if not (why or before.pure or is_named):
                why = "the applied function is not marked `pure: true`"
            applied = self._versions.get(new.name)
            earlier = sum(call.version not in (0, applied) for call in calls)
            report = replace(report, against_records=why, by_earlier_versions=earlier)

        report = replace(report, skipped=skipped, recorded=recorded, sampled=len(calls))
        return _Socket(spec, report, calls)

    def _run(self, new: ProcessorSpec, sockets: list[_Socket]) -> None:
        """Compare the sampled calls of a processor."""
        with ExitStack() as stack:
            try:
                homes = [self._home(stack, self._plan.recipe, new)]
            except (Refused, InvalidInput) as error:
                for socket in sockets:
                    socket.report = replace(socket.report, skipped=_sentence(error))
                return

            if not all(socket.report.against_records for socket in sockets):
                try:
                    applied = Recipe(spec=self._applied, source="")
                    homes.append(self._home(stack, applied, self._old[new.name]))
                except FlowError as error:
                    for socket in sockets:
                        _without_applied(socket, _sentence(error))

            self._serve(new.name, sockets, homes)

    def _home(self, stack: ExitStack, recipe: Recipe, processor: ProcessorSpec) -> Control:
        """Return a private home in which only one processor of a network has code."""
        whole, _ = embedded_recipes.whole(recipe, (), lambda: nullcontext(self._control))
        # A plan keeps the paths of whoever applied these files first.
        files = tuple(self._files[file.secret] for file in processor.env_file)
        spec = _only(whole.spec, replace(processor, env_file=files))
        missing = processor.source.snapshot not in recipe.blobs
        blobs = stored_blobs(self._control, spec) if missing else recipe.blobs
        settings = stack.enter_context(private_instances.private_home(self._request.environ))
        home = stack.enter_context(private_instances.private_control(settings, "comparison"))
        run_recipe.apply(home, Recipe(spec=spec, source="comparison", blobs=blobs))
        return home

    def _serve(self, processor: str, sockets: list[_Socket], homes: Sequence[Control]) -> None:
        request = self._request
        folder = homes[0].settings.paths.run
        file = folder / "findings"
        file.touch()
        run_request = LocalRunRequest(
            network=self._name,
            begin=(),
            capture=True,
            seconds=request.seconds,
            comparison=ComparisonRequest(
                processor=processor,
                samples=tuple(self._write(socket, homes, folder) for socket in sockets),
                applied_home=homes[1].settings.environment() if homes[1:] else {},
                findings=str(file),
                moved=moves(self._plan.changes),
            ),
        )
        reader = _Findings(file, sockets, f"{processor}: building and loading the code")

        def follow() -> None:
            request.on_progress(reader.read())

        capture = local.Capture(RunId(""), 0, request.cancelled, follow)
        ending = local.serve_in_process(homes[0], run_request, 0.0, capture)
        reader.read()
        if ending.trouble or ending.stopped:
            raise FlowError(
                f"the comparison of {processor} ended: {ending.trouble or ending.stopped}"
            )

    def _write(self, socket: _Socket, homes: Sequence[Control], folder: Path) -> SocketSample:
        name = socket.report.socket
        request = self._request
        writer = recorded_samples.SampleWriter(
            self._control, homes, self._applied, name, request.seconds
        )
        file = folder / f"{name}.sample"
        socket.findings += writer.write(
            socket.calls, file, lambda: request.on_progress(f"{name}: reading recorded calls")
        )
        runs_applied = not socket.report.against_records
        return SocketSample(socket=name, file=str(file), runs_applied=runs_applied)


class _Findings:
    """Reads the file of findings while it grows."""

    def __init__(self, file: Path, sockets: Sequence[_Socket], sentence: str) -> None:
        self._file = file
        self._position = 0
        self._sentence = sentence
        self._sockets = {socket.report.socket: socket for socket in sockets}

    def read(self) -> str:
        """Add the new findings to their sockets, and return the progress."""
        with self._file.open("rb") as lines:
            lines.seek(self._position)
            for line in lines:
                if line.endswith(b"\n"):
                    self._position += len(line)
                    self._take(decoding.decode(line, CallFinding | SocketNote))  # type: ignore[arg-type]
        return self._sentence

    def _take(self, finding: CallFinding | SocketNote) -> None:
        socket = self._sockets[finding.socket]
        if isinstance(finding, CallFinding):
            socket.findings.append(finding)
        elif finding.broken and finding.unavailable:  # this machine may lack something
            why = finding.broken.partition("\n")[0]
            socket.report = replace(socket.report, skipped=f"neither version loads here: {why}")
        else:
            socket.stopped = finding.stopped
            socket.report = replace(socket.report, broken=finding.broken)
            _without_applied(socket, finding.unavailable)
        self._sentence = (
            f"{finding.socket}: {len(socket.findings):,} of {len(socket.calls):,} calls"
        )


def _without_applied(socket: _Socket, why: str) -> None:
    if why and not socket.report.against_records:
        reason = f"the applied code cannot run here: {why}"
        socket.report = replace(socket.report, against_records=reason)


def _sentence(error: FlowError) -> str:
    return "; ".join(filter(None, (error.message, error.remedy)))


def _only(spec: NetworkSpec, processor: ProcessorSpec) -> NetworkSpec:
    """Return a network in which one processor runs each call at once.

    Of the other processors, only the names remain.
    """
    sockets = tuple(
        replace(
            socket,
            join=Join(),
            stream=False,
            limit=None,
            fair=None,
            debounce=None,
            webhook=None,
            schedule=None,
        )
        for socket in processor.sockets
    )
    alone = replace(processor, sockets=sockets, host="", labels={})

    others = (
        ProcessorSpec(
            name=other.name,
            source=_NO_CODE,
            sockets=tuple(
                SocketSpec(name=socket.name, task=socket.task) for socket in other.sockets
            ),
        )
        for other in spec.processors
        if other.name != processor.name
    )

    return NetworkSpec(name=spec.name, processors=(alone, *others), plugs=spec.plugs)


def _why_not_run(spec: SocketSpec, before: SocketSpec | None, *, is_named: bool) -> str:
    """Return the key by which a function must not run with recorded inputs; empty if it may."""
    if spec.at_most_once or (before and before.at_most_once):
        return "its calls must not start twice (`at_most_once`)"
    if spec.hide_input:
        return "its inputs are not recorded (`hide_input`)"
    return "" if spec.pure or is_named else "neither marked `pure: true` nor named with --socket"
