"""Completes a recipe with the processors and sockets of its Celery or Django application.

The recipe overrides what was found, key by key. A source with a `snapshot`, as exports have, is
complete.

The import of an application gives one processor for each of its queues, and a socket for each task.
Here, the queues that share the processor of a Celery worker count as one.

- The importer is the processor whose `source` names the application, or the `source` at the top of
  the recipe. If the importer is named after a queue, the other queues take only `_CODE_KEYS` from
  it. Otherwise all keys of the importer apply to all queues.
- A processor without `source`, `type` and `network` changes the queue of its name:
  `mail: {concurrency: 8}` changes only that key.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.portable.celery.names import BEAT_PROCESSOR, OTHER_TASKS, name_of
from flowctl.recipe.load.beat_entries import BeatEntry, with_entries
from flowctl.recipe.load.build import TIMES, Values, build
from flowctl.recipe.load.inheritance import Inheritance
from flowctl.recipe.load.protections import extend_protections, is_protected
from flowctl.recipe.load.read import read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import MappingNode, Node, child, entries_of, tree_of
from flowctl.recipe.syntax.schema import PROCESSOR
lazy from flowctl.recipe.syntax import struct_keys

_CODE_KEYS = frozenset(
    {"source", "requirements", "env", "env_file", "python", "container", "fork_executors"}
)
"""The keys that all queues take from the processor that names their application."""
_FRAMEWORK_KEYS = frozenset({"celery", "django"})
_CONCURRENCY_KEYS = frozenset({"concurrency", "scale"})
_TASK_KEYS = frozenset({"task", "celery_queue"})
"""The keys by which a socket receives its task; `!override` keeps them."""
_EVERY_QUEUE = ""
"""The name under which the `source` at the top of a recipe is handled."""
_IMPORT = ("import",)
"""The owner of the values that an import finds; no file has this path."""


@dataclass(frozen=True)
class Application:
    """What the import of an application has found, as values are written in recipes."""

    processors: Mapping[str, Values]
    keys: Values
    """Keys that all its processors need."""
    warn: Callable[[str], None]
    local_reason: str = ""
    """Why it cannot run in a copy of its directory."""
    entries: Sequence[BeatEntry] = ()
    applied: Callable[[str], Sequence[ProcessorSpec]] = lambda _network: ()
    """Returns its processors in the network that a recipe names, as they are applied."""
    chooses_queues: bool = False
    """Whether its code may send a task to another queue than the route of that task."""


Discover = Callable[[ProcessorSpec], Application | None]
"""Imports the application of a processor; None leaves it as it is declared."""


def has_application(document: Node) -> bool:
    """Return whether a document names a Celery or Django application."""
    owners = [document, *(entry.value for entry in entries_of(child(document, "processors")))]
    sources = (entries_of(child(owner, "source")) for owner in owners)
    return any(entry.key in _FRAMEWORK_KEYS for source in sources for entry in source)


def with_socket_names(document: MappingNode) -> MappingNode:
    """Return the document of an application with names of sockets where it has names of tasks."""
    renamed = _renamed(document, ("processors", None, "sockets"))
    assert isinstance(renamed, MappingNode)
    return renamed


def _renamed(node: Node, path: tuple[str | None, ...]) -> Node:
    """Return a node with socket names as the keys at `path`, in which None matches any key."""
    if not isinstance(node, MappingNode):
        return node
    entries = []
    for entry in node.entries:
        if not path:
            entries.append(replace(entry, key=name_of(entry.key)))
        elif path[0] in (None, entry.key):
            entries.append(replace(entry, value=_renamed(entry.value, path[1:])))
        else:
            entries.append(entry)
    return replace(node, entries=tuple(entries))


def with_applications(
    recipe: Values, folder: str, notes: Notes, discover: Discover | None, inheritance: Inheritance
) -> Values:
    """Return the values of a recipe with the processors of its applications.

    Without `discover`, or after other problems, only the processors that it lists get their source.
    """
    given = dict(recipe.get("processors", {}))
    if "source" in recipe:
        if not _needs_import(recipe) and not notes.has("source"):
            remedy = "give it `celery` or `django` and no `snapshot`, or move it into a processor"
            notes.add("source", "the source of a network is an application to import", remedy)
        given = {_EVERY_QUEUE: {"source": recipe["source"]}, **given}

    importers = [
        name for name, values in given.items() if name == _EVERY_QUEUE or _needs_import(values)
    ]
    without_source = {
        name for name, values in given.items() if not values.keys() & PROCESSOR.either
    }

    done: dict[str, Values] = {}
    while importers:
        source = given[importers[0]]["source"]
        same_source = [name for name in importers if given[name]["source"] == source]
        importers = [name for name in importers if name not in same_source]

        first = same_source[0]
        top_level = inheritance.passed(recipe, (), first) if first else recipe
        importer = _importer_spec(top_level, first, given[first], folder, notes)
        if discover and not notes.problems and (application := discover(importer)):
            merge = _Merge(recipe, application, notes, inheritance, first)
            names = [name for name in without_source if name in merge.queues or not importers]
            completed = merge.processors({name: given.pop(name) for name in [*same_source, *names]})
        else:
            names = [*without_source]
            completed = {
                name: {"source": source, **given.pop(name)} for name in [*same_source, *names]
            }

        without_source -= {*names}
        for name in completed.keys() & {*given, *done}:
            message = "is also the name of a queue of the application"
            notes.add(f"processors.{name}", message, "rename the processor or the queue")
        done |= completed

    done.pop(_EVERY_QUEUE, None)
    return {**recipe, "processors": given | done}


def _importer_spec(
    recipe: Values, name: str, values: Values, folder: str, notes: Notes
) -> ProcessorSpec:
    """Return the processor that names an application, and report the problems of its keys."""
    importer_notes = Notes()
    (spec,) = build(
        {**recipe, "processors": {name: values}}, folder, importer_notes
    ).spec.processors
    for problem in importer_notes.problems:
        if problem.path.startswith(f"processors.{name}.") and not notes.problems:
            notes.add(problem.path.removeprefix("processors.."), problem.message, problem.remedy)
    return spec


def _needs_import(values: Values) -> bool:
    """Return whether the source of a processor or recipe is an application to import."""
    source = values.get("source", {})
    return bool(source.keys() & _FRAMEWORK_KEYS) and "snapshot" not in source


def _with_schedules(recipe: Values, application: Application) -> Mapping[str, Values]:
    """Return the processors of an application with the sockets of its entries of beat."""
    applied = application.applied(recipe.get("network", ""))
    given = recipe.get("processors", {})
    declared = {name: values.get("sockets", {}) for name, values in given.items()}
    return with_entries(application.processors, application.entries, applied, declared)


class _Merge:
    """Combines one application with the processors that a recipe declares for it."""

    def __init__(
        self,
        recipe: Values,
        application: Application,
        notes: Notes,
        inheritance: Inheritance,
        importer: str,
    ) -> None:
        self._application = application
        self._notes = notes
        self._inheritance = inheritance
        self._owner = ("processors", importer) if importer else ()

        named = inheritance.first_file((*self._owner, "source")) or 0
        self._origin = max(named, inheritance.last_drop(self._owner))
        """The file that names the application; what the import finds counts as written there."""
        self._pinned = {
            deployment.get("processor") for deployment in recipe.get("deployments", {}).values()
        }

        self._keys = self._read("source", application.keys)
        self.queues = {
            name: self._read(f"processors.{name}", values)
            for name, values in _with_schedules(recipe, application).items()
        }
        self._queue_of_socket = {
            socket: queue for queue, values in self.queues.items() for socket in values["sockets"]
        }

    def _read(self, path: str, values: Values) -> dict[str, Any]:
        notes = Notes()
        checked: dict[str, Any] = read(PROCESSOR, tree_of(values), path, notes)
        for problem in notes.problems:
            self._notes.add(problem.path, problem.message, problem.remedy)
        return checked

    def processors(self, declared: dict[str, Values]) -> dict[str, Values]:
        """Return all processors; the first declared one has the source."""
        importer, importer_keys = next(iter(declared.items()))
        if reason := self._application.local_reason:
            remedy = "write `path` instead of `project`, or change the settings of the application"
            path = f"processors.{importer}.source" if importer else "source"
            self._notes.add(path, f"tasks would run in a copy of the project, but {reason}", remedy)

        shared = {key: value for key, value in importer_keys.items() if key in _CODE_KEYS}
        sockets_by_queue: dict[str, dict[str, Values]] = {}
        if importer not in self.queues and OTHER_TASKS not in importer_keys.get("sockets", {}):
            shared = dict(declared.pop(importer))  # it is no queue, so it stands for all of them
            for name, keys in shared.pop("sockets", {}).items():
                if task_socket := self._task_socket(f"processors.{importer}", name, keys):
                    sockets_by_queue.setdefault(self._queue_of_socket[task_socket], {})[name] = keys

        processors = {}
        for name in {**self.queues, **declared}:
            values = declared.get(name, {})
            inherited: Values = {}
            if "source" not in values:
                self._inheritance.importers[name] = importer or name
                inherited = self._inheritance.passed(shared, self._owner, name)
            if name == BEAT_PROCESSOR:
                inherited = {
                    key: value for key, value in inherited.items() if key not in _CONCURRENCY_KEYS
                }

            sockets = sockets_by_queue.get(name, {}) | values.get("sockets", {})
            processors[name] = self._processor(
                name, _override(inherited, values) if name != importer else values, sockets
            )

        extend_protections(processors, chooses_queues=self._application.chooses_queues)
        return processors

    def _processor(self, name: str, declared: Values, sockets: Values) -> Values:
        discovered = self.queues.get(name) or self._other_queue(name, declared)
        if name in self._pinned:
            discovered = {
                key: value for key, value in discovered.items() if key not in _CONCURRENCY_KEYS
            }

        merged = self._kept_sockets(name, discovered["sockets"], sockets)
        for socket, keys in sockets.items():
            merged[socket] = self._socket(name, socket, keys, merged.get(socket))

        derived = _override(discovered, self._keys)
        values = _override(
            self._inheritance.passed(derived, _IMPORT, name, origin=self._origin), declared
        )
        if "container" in declared and "python" not in declared:
            values.pop("python", None)  # the image decides
        return values | {"sockets": merged, "source": self._keys.get("source", values["source"])}

    def _kept_sockets(self, queue: str, discovered: Values, declared: Values) -> dict[str, Values]:
        """Return the discovered sockets of a queue without what later files have dropped."""

        def is_dropped(*path: str) -> bool:
            number = self._inheritance.dropped.get(("processors", queue, "sockets", *path), 0)
            return number > self._origin

        kept: dict[str, Values] = {}
        for name, keys in discovered.items():
            dropped = {key for key in keys if is_dropped(name, key)}
            if any(is_dropped(name, key) for key in TIMES):
                dropped |= {key.name for key in struct_keys.keys(Schedule)}
            if is_dropped() or is_dropped(name):
                dropped = keys.keys() - _TASK_KEYS
            is_kept = name in declared or not is_dropped()

            for key in keys.keys() & dropped if is_kept else keys:
                self._inheritance.withhold(("processors", queue, "sockets", name, key))
            if is_kept:
                kept[name] = {key: value for key, value in keys.items() if key not in dropped}
        return kept

    def _other_queue(self, name: str, declared: Values) -> Values:
        """Return the processor of a queue that only the recipe names."""
        if owner := self._processor_sharing(name):
            message = f"the queue {name} runs in the processor {owner}"
            remedy = f"refine {owner}, or give the queue a separate worker in `celery`"
            self._notes.add(f"processors.{name}", message, remedy)
        elif OTHER_TASKS not in declared.get("sockets", {}):
            near = self._notes.near(name, self.queues)
            hint = f'; did you mean "{near}"?' if near else ""
            self._application.warn(
                f"no task is routed to {name}: it gets only those that are sent to this queue{hint}"
            )
        template = max(self.queues.values(), key=lambda values: "scale" in values)
        return template | {"sockets": {OTHER_TASKS: {"task": OTHER_TASKS}}}

    def _processor_sharing(self, queue: str) -> str:
        """Return the processor that a queue shares with others; empty if there is none."""
        for name, values in self.queues.items():
            shared = (keys.get("celery_queue") for keys in values["sockets"].values())
            if queue in map(name_of, filter(None, shared)):
                return name
        return ""

    def _socket(self, queue: str, name: str, keys: Values, discovered: Values | None) -> Values:
        if discovered is None:
            task_socket = self._task_socket(f"processors.{queue}", name, keys)
            routed_socket = (
                self.queues[self._queue_of_socket[task_socket]]["sockets"][task_socket]
                if task_socket
                else {}
            )
            discovered = {
                key: value for key, value in routed_socket.items() if key in ("task", "rate")
            }
            if task_socket == name and not is_protected(keys):
                self._application.warn(
                    f"{discovered['task']} is routed to {self._queue_of_socket[task_socket]}: "
                    f"{queue}.{name} gets only "
                    "the calls that are sent to its queue"
                )

        replaced = TIMES if keys.keys() & TIMES else ()
        return {key: value for key, value in discovered.items() if key not in replaced} | dict(keys)

    def _task_socket(self, path: str, name: str, keys: Values) -> str:
        """Return the application's socket for the task of a declared one; report if it has none."""
        socket = name if name in self._queue_of_socket else name_of(keys.get("task", name))
        if socket not in self._queue_of_socket:
            message = f'the application has no task "{keys.get("task", name)}"'
            self._notes.add(
                f"{path}.sockets.{name}", message, self._notes.hint(socket, self._queue_of_socket)
            )
        return socket if socket in self._queue_of_socket else ""


def _override(values: Values, other: Values) -> dict[str, Any]:
    """Return the keys of a processor with others on top; variables and their files are added."""
    replaced = _CONCURRENCY_KEYS if other.keys() & _CONCURRENCY_KEYS else ()
    return {
        **{key: value for key, value in values.items() if key not in replaced},
        **other,
        "env": {**values.get("env", {}), **other.get("env", {})},
        "env_file": (*values.get("env_file", ()), *other.get("env_file", ())),
    }
