"""The library: save processors with the plugs between them, insert them into networks, update them.

A processor that comes from the library names its origin in the recipe key `library`.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from itertools import chain, count
from pathlib import Path
from typing import Any

from msgspec.structs import fields, replace

from flowctl import recipe as recipe_package
from flowctl.errors import Conflict, InvalidInput, NotFound, Refused
from flowctl.model.addresses import (
    SocketName,
    SocketReference,
    address_of,
    processor_of,
    with_processor,
)
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, Processor, ProcessorSpec, SourceKind
from flowctl.model.networks.hidden_variables import with_references
from flowctl.model.networks.library import LibraryEntry, Origin, Outdated, origin
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.naming import nearest, plug_name
from flowctl.services.control import Control
from flowctl.services.networks.network_edits import Edit
from flowctl.services.networks.plans import Plan
lazy from flowctl.recipe.load import canvases
lazy from flowctl.recipe.load.nodes import is_without_code, no_source
lazy from flowctl.recipe.syntax import expression
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.networks import network_edits, recipe_reading

_FOLDER = Path(recipe_package.__file__).parent / "library"
_SELECTION = re.compile(r"\b(plugs|routes)\[")
_OWN = frozenset({"name", "library"})
"""Fields that `update` does not take from the library."""


def list_entries(control: Control, text: str = "") -> list[LibraryEntry]:
    """Return the newest version of each entry; with a text those that contain all of its words."""
    newest: dict[str, LibraryEntry] = {}
    for entry in _all(control):
        newest.setdefault(entry.name, entry)
    words = text.lower().split()
    return [
        entry
        for _, entry in sorted(newest.items())
        if all(word in _search_text(entry) for word in words)
    ]


def _search_text(entry: LibraryEntry) -> str:
    texts = (
        f"{processor.name} {processor.description} {processor.source.code}"
        for processor in entry.recipe.processors
    )
    return " ".join((entry.name, entry.description, *texts)).lower()


def find(control: Control, address: str) -> LibraryEntry:
    """Return an entry: the newest version, or that of `NAME@VERSION`.

    Raises:
        NotFound: there is none.
    """
    name, _, number = address.partition("@")
    matching = [entry for entry in _all(control) if entry.name == name]
    if not matching:
        near = nearest(name, {entry.name for entry in _all(control)})
        raise NotFound("library entry", name, near=near, remedy="flowctl library ls")
    for entry in matching:
        if number in ("", str(entry.version)):
            return entry
    known = ", ".join(str(entry.version) for entry in matching)
    raise NotFound("library entry", address, remedy=f"versions of {name}: {known}")


def versions(control: Control, name: str) -> list[int]:
    """Return the numbers of the versions of an entry, the newest first."""
    return [entry.version for entry in _all(control) if entry.name == name]


def _all(control: Control) -> list[LibraryEntry]:
    """Return all versions of all entries, the newest of each first."""
    return [*builtin(), *control.store.library.entries()]


@cache
def builtin() -> tuple[LibraryEntry, ...]:
    """Return the entries that come with flowctl, from the files `NAME@VERSION.yaml`."""
    entries = []
    for file in _FOLDER.glob("*.yaml"):
        name, _, version = file.stem.partition("@")
        spec = recipe_reading.parse_recipe(file.read_text("utf-8"), str(file), _FOLDER).spec
        text = " ".join(processor.description for processor in spec.processors)
        entry = LibraryEntry(name=name, version=int(version), description=text, recipe=spec)
        entries.append(entry)
    return tuple(sorted(entries, key=lambda entry: (entry.name, -entry.version)))


def add(
    control: Control, name: str, addresses: Sequence[str], description: str = ""
) -> LibraryEntry:
    """Save processors of a network, and the plugs between them, as a new version of an entry.

    Raises:
        InvalidInput: the processors belong to several networks.
        Refused, RecipeError: as for `save`.
    """
    chosen = [processors.find(control, address) for address in addresses]
    networks = {processor.network for processor in chosen}
    if len(networks) > 1:
        raise InvalidInput(
            f"the processors belong to several networks: {', '.join(sorted(networks))}",
            remedy="select processors of one network",
        )
    spec = control.store.flows.spec(networks.pop())
    return save(control, name, spec, [processor.name for processor in chosen], description)


def save(
    control: Control, name: str, spec: NetworkSpec, chosen: Sequence[str], description: str = ""
) -> LibraryEntry:
    """Save processors of a network, which may be a draft, and the plugs between them, as in `add`.

    Raises:
        Refused: an entry of this name comes with flowctl.
        RecipeError: the processors are no valid recipe without the others, or the name is invalid.
    """
    control.may_write(Right.DEVELOP)
    if any(entry.name == name for entry in builtin()):
        raise Refused(f'the entry "{name}" comes with flowctl', remedy="choose another name")

    names = set(chosen)
    recipe = NetworkSpec(
        name=name,
        processors=tuple(
            _portable(processor) for processor in spec.processors if processor.name in names
        ),
        plugs=tuple(plug for plug in spec.plugs if _ends(plug) <= names),
    )
    valid = recipe_reading.from_spec(recipe, f"library entry {name}").spec

    description = description or " ".join(filter(None, (p.description for p in valid.processors)))
    entry = LibraryEntry(
        name=name,
        # The store takes a higher number, so none that a processor names is used again.
        version=_last_used(control, name),
        description=description,
        recipe=valid,
        created_by=control.who,
        created_at=control.clock.now(),
    )

    added = control.store.library.add(entry)
    change_log.note(
        control,
        "add",
        add_command(name, spec.name, chosen),
        (f"library/{name}",),
        f"{added.address} saved",
    )
    return added


def add_command(name: str, network: str, chosen: Sequence[str]) -> str:
    """Return the command that saves processors of a network.

    >>> add_command("rows", "shop", ["parse", "store"])
    'flowctl library add rows shop/parse shop/store'
    """
    return " ".join(
        ["flowctl library add", name, *(address_of(network, processor) for processor in chosen)]
    )


def _last_used(control: Control, name: str) -> int:
    """Return the newest version of an entry, possibly deleted, that a processor was made from."""
    origins = (origin(processor.spec.library) for processor in control.store.flows.processors())
    return max((used.version for used in origins if used and used.entry == name), default=0)


def _portable(spec: ProcessorSpec) -> ProcessorSpec:
    """Return a processor without what binds it to the hosts and the load of one cluster."""
    concurrency = _within(1, spec.scale) if spec.scale else spec.concurrency
    spec = with_references(spec)  # everyone on the cluster reads the library
    return replace(spec, concurrency=concurrency, host="", labels={}, library="")


def _within(concurrency: int, scale: Scale) -> int:
    return min(max(concurrency, scale.min), scale.max)


def _ends(plug: PlugSpec) -> set[str]:
    """Return the processors that a plug refers to."""
    return {processor_of(end) for end in (plug.source, plug.target, plug.gather) if end}


def delete(control: Control, name: str) -> int:
    """Delete an entry with all versions; processors made from it remain.

    Raises:
        NotFound: there is none.
        Refused: it comes with flowctl.
    """
    control.may_write(Right.DEVELOP)
    if any(entry.name == name for entry in builtin()):
        raise Refused(f'the entry "{name}" comes with flowctl and cannot be deleted')
    find(control, name)
    count = control.store.library.delete(name)
    command = f"flowctl library delete {name}"
    change_log.note(control, "delete", command, (f"library/{name}",), "deleted")
    return count


def plan_insert(control: Control, address: str, network: str, new_name: str = "") -> Plan:
    """Plan to insert an entry into a network, which is created if it does not exist.

    Processors whose names are taken get a number. With a new name, a single processor gets this
    name, and several get it as a prefix.

    Raises:
        Conflict: a processor has the new name.
    """
    change = insertion_edit(find(control, address), new_name)
    return network_edits.edit(control, network, change, may_create=True)


def insertion_edit(entry: LibraryEntry, new_name: str = "") -> Edit:
    """Return the edit that adds the processors of an entry and their plugs.

    The names are as in `plan_insert`.
    """

    def change(present: NetworkSpec) -> NetworkSpec:
        taken = {processor.name for processor in present.processors}
        names = _names([processor.name for processor in entry.recipe.processors], taken, new_name)
        inserted = [
            replace(
                _rename(processor, names),
                library=str(Origin(entry.name, processor.name, entry.version)),
            )
            for processor in entry.recipe.processors
        ]
        used = {plug_name(plug) for plug in present.plugs}
        plugs = [_replug(plug, names, used) for plug in entry.recipe.plugs]
        return network_edits.with_parts(present, inserted, plugs)

    return change


def selecting_plugs(planned: Plan) -> list[str]:
    """Return the inserted processors whose code selects plugs by names the insertion changed."""
    added = {change.name for change in planned.changes.of("processor", "add")}
    return to_adapt(
        [processor for processor in planned.recipe.spec.processors if processor.name in added]
    )


def to_adapt(inserted: Sequence[ProcessorSpec]) -> list[str]:
    """Return the processors of an entry whose code selects plugs by names that have changed.

    The names of plugs change with those of their processors.
    """
    origins = {processor.name: origin(processor.library) for processor in inserted}
    if all(source and source.processor == name for name, source in origins.items()):
        return []
    return [processor.name for processor in inserted if _SELECTION.search(processor.source.code)]


def _names(originals: Sequence[str], taken: set[str], new_name: str) -> dict[str, str]:
    """Return the name of each processor in the network.

    >>> _names(["parse", "store"], {"parse"}, "")
    {'parse': 'parse-2', 'store': 'store-2'}
    >>> _names(["parse"], set(), "rows"), _names(["parse", "store"], set(), "etl")
    ({'parse': 'rows'}, {'parse': 'etl-parse', 'store': 'etl-store'})
    """
    if new_name:
        names = {name: f"{new_name}-{name}" if originals[1:] else new_name for name in originals}
        if clash := sorted(taken.intersection(names.values())):
            raise Conflict(f'processor "{clash[0]}" exists', remedy="choose another name with --as")
        return names
    names = {name: name for name in originals}
    number = 1
    while taken.intersection(names.values()):
        number += 1
        names = {name: f"{name}-{number}" for name in originals}
    return names


def _rename(spec: ProcessorSpec, names: Mapping[str, str]) -> ProcessorSpec:
    name = names[spec.name]
    source = no_source(name) if is_without_code(spec) else spec.source
    canvas = spec.canvas
    if canvas:
        sockets = {
            socket: _address(SocketName(socket), names)
            for socket in canvases.called_sockets([spec])
        }
        canvas = expression.write(canvases.rename_sockets(expression.read(canvas), sockets))
    return replace(spec, name=name, source=source, canvas=canvas)


def _replug(plug: PlugSpec, names: Mapping[str, str], used: set[str]) -> PlugSpec:
    """Return a plug with its new ends; a given name that is in use gets a number."""
    ends = {key: _address(getattr(plug, key), names) for key in ("source", "target", "gather")}
    numbered = (f"{plug.name}-{number}" for number in count(2))
    free = next(name for name in chain([plug.name], numbered) if name not in used)
    return replace(plug, **ends, name=free if plug.name else "")


def _address(socket: SocketReference, names: Mapping[str, str]) -> str:
    processor = processor_of(socket)
    return with_processor(socket, names.get(processor, processor))


def find_outdated(
    control: Control, candidates: Iterable[Processor] | None = None
) -> list[Outdated]:
    """Return the processors (of all networks) that come from an older version of an entry."""
    if candidates is None:
        candidates = processors.list_processors(control)
    inserted = [
        (processor, origins)
        for processor in candidates
        if (origins := origin(processor.spec.library))
    ]
    if not inserted:
        return []

    newest = {entry.name: entry.version for entry in list_entries(control)}
    return [
        Outdated(address=processor.address, origin=origins, newest=newest[origins.entry])
        for processor, origins in inserted
        if newest.get(origins.entry, 0) > origins.version
    ]


def plan_update(control: Control, address: str, *, overwrite: bool = False) -> Plan:
    """Plan to replace a processor by the newest version of its entry.

    The settings that were changed since its insertion are kept.

    With `overwrite`, only its name is kept.

    Raises:
        Refused: it does not come from the library, or a setting was changed both here and in the
            library.
    """
    present = processors.find(control, address)
    origins = origin(present.spec.library)
    if origins is None:
        raise Refused(
            f"processor {present.name} does not come from the library", remedy="flowctl library ls"
        )

    entry = find(control, origins.entry)
    new = _part(entry, origins, present.spec)
    if not overwrite:
        old = _part(find(control, f"{origins.entry}@{origins.version}"), origins, present.spec)
        # The commit that the plan gave a git source is no change by a user.
        source = replace(present.spec.source, commit=old.source.commit)
        is_same = source == old.source != new.source
        new = _merge(replace(present.spec, source=source) if is_same else present.spec, old, new)

    new = replace(new, library=str(replace(origins, version=entry.version)))
    change = network_edits.with_processor_changed(present.spec, new)
    return network_edits.edit(control, present.network, change)


def _part(entry: LibraryEntry, origins: Origin, present: ProcessorSpec) -> ProcessorSpec:
    """Return the processor of an entry, with the names that it has in the network."""
    for processor in entry.recipe.processors:
        if processor.name == origins.processor:
            spec = _rename(processor, {processor.name: present.name})
            if spec.source.kind is present.source.kind is SourceKind.CODE:
                source = replace(spec.source, module=present.source.module)
                spec = replace(spec, source=source)
            return spec
    raise NotFound("processor", f"{origins.processor} in {entry.address}")


def _merge(present: ProcessorSpec, old: ProcessorSpec, new: ProcessorSpec) -> ProcessorSpec:
    """Return the new version with the fields that were changed in the network.

    Raises:
        Refused: a field was changed in both.
    """
    clashes: list[str] = []
    values = {
        name: _merged_value(
            name, getattr(present, name), getattr(old, name), getattr(new, name), clashes=clashes
        )
        for name in (field.name for field in fields(present) if field.name not in _OWN)
    }

    if scale := values["scale"]:  # the load sets the concurrency
        values["concurrency"] = _within(present.concurrency, scale)
        clashes = [field for field in clashes if field != "concurrency"]

    if clashes:
        raise Refused(
            f"{', '.join(clashes)} of processor {present.name} changed here and in the library",
            remedy="--overwrite takes the version of the library and discards the changes here",
        )
    return replace(present, **values)


def _merged_value(name: str, here: Any, before: Any, there: Any, *, clashes: list[str]) -> Any:
    """Return the value that was changed; if both were, add `name` to `clashes`.

    Mappings merge by key.
    """
    if isinstance(here, dict):
        merged = {
            key: _merged_value(
                f"{name}.{key}", here.get(key), before.get(key), there.get(key), clashes=clashes
            )
            for key in here | there
        }
        return {key: value for key, value in merged.items() if value is not None}
    if here not in (before, there) and before != there:
        clashes.append(name)
    return there if here == before else here
