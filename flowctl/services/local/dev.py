"""`flowctl dev`: a private instance that follows the files of a project."""

import os
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import astuple
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from flowctl.base.config import dev_instances
from flowctl.base.config.contexts import Context
from flowctl.base.config.settings import Settings, load
from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError, Misconfigured
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.snapshots import MAX_FILES
from flowctl.model.states import CallStatus
from flowctl.services.control import Control, open_control
from flowctl.services.local.dev_webhooks import WebhookServer
from flowctl.services.local.fresh_recipes import RecipeReader, explain
from flowctl.services.local.fresh_recipes import Refinement as Refinement
from flowctl.services.networks.python_flows import project_around
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.project_files import file_statuses
lazy from flowctl.services.access import contexts, secret_values
lazy from flowctl.services.calls import calls
lazy from flowctl.services.cluster import health
lazy from flowctl.services.daemons import local_daemons
lazy from flowctl.services.local import private_instances, run_recipe
lazy from flowctl.services.logs import logs
lazy from flowctl.services.networks import applying, embedded_recipes, recipes, waiting_work

_PAUSE, _LONGEST_PAUSE = 0.1, 0.5
"""Seconds between two looks at the files; large projects get the longer one."""
_OF_EDITORS = re.compile(r"\.#.*|#.*#|.*~|\..*\.sw.|4913|.*___jb_\w+___")
_DATABASE = re.compile(r".*\.sqlite3?(?:-\w+)?")
_Stamps = dict[str, tuple[int, ...]]


class Status(NamedTuple):
    """The outcome of the latest change."""

    text: str
    is_error: bool = False


class Instance(NamedTuple):
    """A running instance."""

    settings: Settings
    network: str
    variable: str
    """`NAME=VALUE`, with which other programs reach it."""


@contextmanager
def running(
    location: str, folder: Path, report: Callable[[Status], None], refinement: Refinement
) -> Iterator[Instance]:
    """Run the App or recipe that `location` names in `folder` for a `with` block.

    `report` is also called from another thread.

    Its state is kept for the next start, so that programs which have it open need no restart.

    Raises:
        InvalidInput: there is no such module or file.
        Conflict: it runs already.
    """
    with ExitStack() as stack:
        empty = stack.enter_context(
            private_instances.private_home()
        )  # for modules that open a `Flow`
        reader = RecipeReader(location, folder, os.environ | empty.environment(), refinement)
        recipe = _read_when_valid(stack.enter_context(closing(reader)), location, folder, report)

        network = recipe.spec.name
        home = dev_instances.home_of(network)
        settings = private_instances.private_settings(home, os.environ)
        settings.paths.make()

        stack.enter_context(dev_instances.running_alone(network, project_around(folder)))
        private_instances.mark_private(settings, f"dev {network}")
        control = stack.enter_context(open_control(settings, name="flowctl dev"))
        control.store.migrate()

        applied = recipes.find_applied(control, network)
        if applied and _has_celery_schedules(applied):
            # Read again, so that each entry of Celery's beat keeps its socket of the last session.
            recipe = reader.read(applied=applied) or recipe

        watcher = Watcher(control.for_user("cli"), reader, recipe, folder / location, report)
        slots = max(local_daemons.default_slots(), private_instances.needed_slots(recipe.spec))
        report(Status(f"starting {location}"))
        watcher.apply(recipe)  # before the daemons start the code of the last session

        stack.enter_context(
            private_instances.running_daemons(settings, control, slots=slots, interrupt=True)
        )

        stack.enter_context(watcher.running())
        yield Instance(settings, network, _publish(home, network))


def _read_when_valid(
    reader: RecipeReader, location: str, folder: Path, report: Callable[[Status], None]
) -> Recipe:
    """Return the recipe; while its files have an error, report it and wait for a change."""
    # `location` is a file, `shop.tasks:app`, or has an option first: `--celery shop.tasks:app`.
    module = location.rpartition(" ")[2].partition(":")[0].replace(".", "/")
    names = [f"{base}{module}{end}" for base in ("", "src/") for end in (".py", "/__init__.py")]
    file = next((folder / name for name in (location, *names) if (folder / name).is_file()), None)
    root = project_around((file.parent if file else folder).resolve())
    shown = ""

    def scan() -> _Stamps:
        statuses: dict[str, os.stat_result] = {}
        with suppress(OSError):
            statuses.update(islice(file_statuses(str(root)), MAX_FILES))
        return _stamps(statuses, [*reader.files, *root.glob(".env*")])

    while True:
        before = scan()
        try:
            if recipe := reader.read():
                return recipe
        except FlowError as error:
            if file is None:
                raise
            if explain(error) != shown:  # the report itself may change a file of the project
                shown = explain(error)
                report(Status(shown, is_error=True))
                report(Status("waiting for a change of the files; Ctrl-C quits"))
        reader.prepare()
        next(_ for _ in poll(_LONGEST_PAUSE) if scan() != before)  # blocks until a file changes


def _has_celery_schedules(spec: NetworkSpec) -> bool:
    of_celery = (processor for processor in spec.processors if processor.source.celery)
    return any(socket.schedule for processor in of_celery for socket in processor.sockets)


def _stamps(statuses: dict[str, os.stat_result], others: Iterable[Path]) -> _Stamps:
    """Return what changes with each file; an editor that saves by renaming changes its inode."""
    for file in others:
        with suppress(OSError):
            statuses[str(file)] = file.stat()
    return {
        path: (status.st_ino, status.st_size, status.st_mtime_ns, status.st_mode)
        for path, status in statuses.items()
        if not _OF_EDITORS.fullmatch(path.rpartition("/")[2]) and not _DATABASE.fullmatch(path)
    }


def _publish(home: Path, network: str) -> str:
    """Add the context NETWORK-dev, without selecting it; return the variable that does."""
    context = Context(f"{network}-dev", home=str(home))
    with suppress(FlowError):  # the name is taken, or the file cannot be written
        settings = load()
        if all(
            (known.name, known.home) != (context.name, context.home)
            for known in contexts.list_contexts(settings)
        ):
            contexts.add(settings, context)
        return f"FLOWCTL_CONTEXT={context.name}"
    return f"FLOWCTL_HOME={home}"


def follow_log(control: Control) -> Iterator[list[logs.Line]]:
    """Yield new lines without end: output of the code, outcomes of calls, problems of daemons."""
    known = {_key(call) for call in _latest_calls(control)}

    def outcomes() -> list[logs.Line]:
        ended = _latest_calls(control)
        new = [calls.find(control, call.id) for call in ended if _key(call) not in known]
        known.update(map(_key, [*ended, *new]))
        return [line for call in new for line in _outcome_lines(call)]

    for lines in logs.follow(control, logs.Filter(), outcomes):
        yield [line for line in lines if line.from_code or line.level != "info"]


def _latest_calls(control: Control) -> list[Call]:
    ended = (CallStatus.FINISHED, CallStatus.FAILED, CallStatus.RETRYING)
    # `most=0` saves counting all calls. The failure of a composition would repeat that of its step.
    latest, _ = calls.page(control, CallFilter(status=ended, limit=200, most=0))
    return [call for call in latest if not call.fails_with_step]


def _key(call: Call) -> tuple[object, ...]:
    return call.id, call.finished_at


def _outcome_lines(call: Call) -> Iterator[logs.Line]:
    text = f"call {call.id[:12]} {call.status} after {call.duration or 0:.3f} s"
    if failure := call.failure:
        text += f"\n{failure.traceback or f'{failure.type}: {failure.message}'}"
    if call.finished_at is None:  # it runs again
        return
    for line in text.splitlines():
        yield logs.Line(at=call.finished_at, source=call.socket, level="print", text=line)


class Watcher:
    """Applies the recipe whenever one of its files has changed."""

    def __init__(
        self,
        control: Control,
        reader: RecipeReader,
        recipe: Recipe,
        file: Path,
        report: Callable[[Status], None],
    ) -> None:
        self._control = control
        self._reader = reader
        self._recipe = recipe
        self._file = file
        self._report = report
        self._stamps = self._scan()
        self._since: health.Before | None = None
        """The state before the latest change, until its outcome is known."""
        self._began = control.clock.monotonic()
        self._waits_for = ""
        self._warnings: Sequence[str] = ()
        """Those of the latest change; only new ones are reported."""
        self._webhooks = WebhookServer(control)
        self._stop = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Follow the files in a thread, for a `with` block."""
        thread = threading.Thread(target=self._run, name="flowctl dev", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._stop.set()
            thread.join()

    def _run(self) -> None:
        with closing(self._webhooks):
            self._watch()

    def _watch(self) -> None:
        pause = _PAUSE
        clock = self._control.clock

        while not self._stop.wait(pause):
            began = clock.monotonic()
            before = self._stamps
            self._stamps = self._scan()
            pause = min(_LONGEST_PAUSE, max(_PAUSE, 10 * (clock.monotonic() - began)))

            try:
                if changed := {path for path, _ in before.items() ^ self._stamps.items()}:
                    self._began = began
                    self._since = None
                    self._reload(sorted(map(os.path.relpath, changed)))
                elif self._since:
                    self._follow(self._since)
            except FlowError as error:
                self._since = None
                self._report(Status(explain(error), is_error=True))

            # The process for the next read starts only now, or it would slow the workers' start.
            if not self._since:
                self._reader.prepare()

    def apply(self, recipe: Recipe) -> None:
        """Apply a recipe; the thread of `running` reports the outcome."""
        control = self._control
        is_first = recipe is self._recipe  # each reload reads a new object
        self._recipe = recipe

        recipe, _ = embedded_recipes.whole(recipe, (), lambda: nullcontext(control))
        if is_first:
            self._renew_secrets(recipe.spec)

        plans = applying.plan(control, [run_recipe.prepare(control, recipe)])
        # A saved file must always take effect; `flowctl errors` lists the calls that it leaves.
        plans = [waiting_work.forced(control, planned) for planned in plans]
        warnings = [*plans[0].warnings, *self._secret_warnings(recipe.spec)]
        for warning in warnings:
            if warning not in self._warnings:
                self._report(Status(f"warning: {warning}"))
        self._warnings = warnings

        if is_first:
            for note in plans[0].recipe.notes:
                self._report(Status(f"harmless: {note}"))

        since = health.before(control)
        applying.carry_out(control, plans)
        self._since = since
        self._waits_for = ""

    def _renew_secrets(self, spec: NetworkSpec) -> None:
        if any(processor.secrets() for processor in spec.processors):
            for warning in secret_values.renew(self._control, spec, os.environ):
                self._report(Status(f"warning: {warning}"))

    def _secret_warnings(self, spec: NetworkSpec) -> list[str]:
        if not any(processor.secrets() for processor in spec.processors):
            return []

        return secret_values.shared_variable_warnings(self._control, spec)

    def _reload(self, changed: list[str]) -> None:
        applied = recipes.find_applied(self._control, self._recipe.spec.name)
        recipe = self._reader.read(
            lambda: self._stop.is_set() or self._scan() != self._stamps, applied
        )
        if recipe:
            self.apply(recipe)
            self._report(Status(f"applied {first_of(changed)} in {self._seconds:.1f} s"))

    def _follow(self, since: health.Before) -> None:
        state = health.check_network(self._control, self._recipe.spec.name, since)
        if state.done:
            self._since = None
            self._report_ready(self._recipe.spec.name)
        elif self._seconds > 3:
            self._reader.prepare()
            if state.sentence != self._waits_for:
                self._waits_for = state.sentence
                self._report(Status(f"waiting: {state.sentence}"))

    def _report_ready(self, network: str) -> None:
        ready = f"{network} is ready after {self._seconds:.1f} s"
        try:
            addresses = self._webhooks.addresses(network)
        except Misconfigured as error:
            self._report(Status(f"{ready}, but {error.message}", is_error=True))
            return
        hooks = [f"webhook {name}: POST {address}" for name, address in addresses.items()]
        self._report(Status("; ".join([ready, *hooks])))

    @property
    def _seconds(self) -> float:
        return self._control.clock.monotonic() - self._began

    def _scan(self) -> _Stamps:
        processors = self._recipe.spec.processors
        paths = astuple(self._control.settings.paths)
        sources = [processor.source for processor in processors]
        folders = {
            (source.project or source.path, source.exclude) for source in sources if not source.url
        }
        statuses: dict[str, os.stat_result] = {}
        for folder, exclude in folders:
            with suppress(OSError):  # a folder was removed meanwhile
                statuses.update(file_statuses(folder, exclude, paths) if folder else ())
        env_files = (
            Path(file.path) for processor in processors for file in processor.env_file if file.path
        )
        return _stamps(statuses, {self._file, *self._reader.files, *env_files})
