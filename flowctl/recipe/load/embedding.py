"""Expands the processors that stand for other networks into copies of their processors. Pure.

Suppose that the network `tax` is `rate.find -> sum.add`, and a recipe has `vat: {network: tax}`:

- `vat` is the placeholder of `tax`, and runs nothing itself.
- The copies `vat-rate` and `vat-sum` are added to the network of the recipe (`EmbeddedNetwork`).
- Values enter `tax` by `rate.find`, to which no plug leads, and exit by `sum.add`, whose results no
  plug takes (`OpenSockets`).
- The declared plug `vat.find -> mail.send` is expanded to `vat-sum.add -> mail.send`: one plug for
  each exit behind the entry (`expand_plug`).

`flowctl/model/networks/embedding.py` removes the copies again.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from msgspec import json, structs

from flowctl.errors import NotFound, Refused
from flowctl.model.addresses import (
    SocketName,
    SocketReference,
    address_of,
    processor_of,
    reference_to,
    short_name_of,
    socket_name,
)
from flowctl.model.calls.canvas import COMPLETE, START
from flowctl.model.networks.default_rules import join_inlets, with_default_joins
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import (
    NetworkSpec,
    Original,
    PlugKind,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.naming import links_networks, plug_name
from flowctl.model.networks.nodes import REJECTING, ProcessorType
from flowctl.portable.celery.names import name_of
from flowctl.recipe.load.build import in_order
from flowctl.recipe.load.canvases import called_sockets, rename_sockets
from flowctl.recipe.load.check import check
from flowctl.recipe.load.copied_plugs import KeptNames, wait_all_sockets
from flowctl.recipe.load.crossings import Crossing, Ways, effect
from flowctl.recipe.load.new_names import with_name, with_own_steps
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.expression import read, write

Networks = Callable[[str], NetworkSpec | None]
"""Returns a network with its copies of others, or None if there is none of this name."""

_KINDS_AFTER_DECISION = (PlugKind.RESULT, PlugKind.REJECT)
"""The kinds of plugs that a value takes only after an approval has decided."""


class OpenSockets:
    """The open sockets of a network, and the ways through it."""

    def __init__(self, processors: Sequence[ProcessorSpec], plugs: Sequence[PlugSpec]) -> None:
        self._plugs = plugs
        self._types = {processor.name: processor.type for processor in processors}
        steps = called_sockets(processors)
        fed = {plug.target for plug in plugs}
        feeding = {plug.source for plug in plugs if plug.kind is PlugKind.RESULT}

        starts = {
            socket_name(processor.name, START) for processor in processors if processor.canvas
        }
        ends = {
            socket_name(processor.name, COMPLETE) for processor in processors if processor.canvas
        }
        names = [
            socket_name(processor.name, socket.name)
            for processor in processors
            for socket in processor.sockets
        ]

        self.entries = [
            name
            for name in names
            if name not in fed | steps | ends
            and self._types[processor_of(name)] is not ProcessorType.DATA
        ]
        """The sockets that values enter by."""
        self.exits = [name for name in names if name not in feeding | (steps - fed) | starts]
        """The sockets whose results leave the network."""

        self._ways = Ways(processors, plugs)
        self._data = {
            name for name in names if self._types[processor_of(name)] is ProcessorType.DATA
        }
        self._starts = starts

    def find_sockets(self, name: str, aliases: Mapping[str, str]) -> list[str]:
        """Return the open sockets that a name may mean; `aliases` are names that the user chose."""
        open_sockets = dict.fromkeys((*self.entries, *self.exits))
        if name in aliases:
            return [aliases[name]] if aliases[name] in open_sockets else []
        return [socket for socket in open_sockets if short_name_of(socket) == name]

    def names(self) -> list[str]:
        """Return the names of all open sockets, without their processors."""
        open_sockets = dict.fromkeys((*self.entries, *self.exits))
        return list(dict.fromkeys(short_name_of(socket) for socket in open_sockets))

    def exit_sockets(self, socket: str, kind: PlugKind = PlugKind.RESULT) -> list[str]:
        """Return the sockets at which outcomes of a kind leave, for values that came to `socket`.

        From an entry this is everything that follows, from an exit only the socket itself. What
        follows from the request of an approval is no result or rejection, since the value still
        waits.
        """
        passed = {socket}
        if socket in self.entries:
            passed = self._ways.after(passed, requests=kind not in _KINDS_AFTER_DECISION)
        if kind is PlugKind.RESULT:
            return [name for name in self.exits if name in passed]
        handled = {plug.source for plug in self._plugs if plug.kind is kind} | self._starts
        senders = REJECTING if kind is PlugKind.REJECT else {ProcessorType.APPROVAL}
        return sorted(
            name
            for name in passed - handled
            if kind is PlugKind.ERROR or self._types[processor_of(SocketName(name))] in senders
        )

    def foreign_origins(
        self, entry: str, kind: PlugKind, used_entries: Collection[str], shared: Collection[str]
    ) -> Iterator[tuple[str, str]]:
        """Yield each exit of an entry with each origin whose values reach it but not the entry.

        The origins are `used_entries`, and the sockets that receive requests. Values of the entries
        `shared` are expected, too. A value that a join combines with one of the entry has passed
        it.
        """
        exits = self.exit_sockets(entry, kind)
        unexpected = set[str](self.entries) - {entry, *shared}
        origins = unexpected.intersection(used_entries)
        if kind in _KINDS_AFTER_DECISION:
            origins |= self._ways.requested(self._ways.after([entry, *shared]))
        running = self._ways.running(unexpected | origins | self._data)
        for origin in sorted(origins):
            reached = running & self._ways.after([origin])
            yield from ((name, origin) for name in exits if name in reached)


class EmbeddedNetwork:
    """The copy of a network that a processor stands for."""

    def __init__(self, placeholder: ProcessorSpec, network: NetworkSpec) -> None:
        self.placeholder = placeholder
        self._network = network.name
        self._processors = [
            with_own_steps(processor, network.name)
            for processor in network.processors
            if not processor.network
        ]
        self._plugs = [plug for plug in network.plugs if not links_networks(plug)]
        self._open = OpenSockets(self._processors, self._plugs)

    def processors(self, present: Mapping[str, ProcessorSpec]) -> Iterator[ProcessorSpec]:
        """Yield the copies; `present` are those that the database contains."""
        names: dict[str, str] = {
            socket_name(processor.name, socket.name): self._copied_name(
                socket_name(processor.name, socket.name)
            )
            for processor in self._processors
            for socket in processor.sockets
        }

        for spec in self._processors:
            canvas = write(rename_sockets(read(spec.canvas), names)) if spec.canvas else ""
            copy = with_name(structs.replace(spec, canvas=canvas), self._copied_name(spec.name))
            yield structs.replace(
                copy,
                sockets=tuple(map(self._copied_socket, spec.sockets)),
                concurrency=_concurrency(spec, present.get(copy.name)),
                enabled=spec.enabled and self.placeholder.enabled,
                group=self.placeholder.name,
                library="",
                original=Original(
                    network=self._network,
                    name=spec.name,
                    user=self.placeholder.name,
                    concurrency=spec.concurrency,
                ),
            )

    def _copied_socket(self, socket: SocketSpec) -> SocketSpec:
        queue = socket.celery_queue and self._copied_name(name_of(socket.celery_queue))
        # Scheduled calls belong to the network itself: each copy would repeat them.
        return structs.replace(socket, schedule=None, webhook=None, celery_queue=queue)

    def plugs(self) -> Iterator[PlugSpec]:
        """Yield the copies of the plugs within the network."""
        wait_all = wait_all_sockets(self._processors)
        for plug in self._plugs:
            yield structs.replace(
                plug,
                source=self._copied_name(plug.source),
                target=self._copied_name(plug.target),
                gather=plug.gather and self._copied_name(plug.gather),
                name=self._plug_name(plug, is_argument=plug.target in wait_all),
            )

    def _plug_name(self, plug: PlugSpec, *, is_argument: bool) -> str:
        """Return the name of a copied plug.

        `naming.named_target` derives from it what functions call the plug.
        """
        name = plug_name(plug)
        # The name of a plug that gathers may begin with a former name of its source.
        source = (
            socket_name(processor_of(SocketName(name)), short_name_of(plug.source))
            if plug.gather
            else plug.source
        )
        # A socket that waits for all its plugs receives the values in the order of their names.
        if is_argument or name.startswith(f"{source}-"):
            return self._copied_name(name)
        route = f"-{plug.route}" if plug.route else ""
        return f"{self._copied_name(plug.source)}{route}-{name}"

    def name_sockets(self) -> dict[str, str]:
        """Give each open socket one name for plugs, and return the copied sockets by these names.

        It is the name in the recipe, or that of the socket. If others have the same one, it begins
        with the processor.
        """
        names = {socket: alias for alias, socket in self.placeholder.open_sockets.items()}
        for socket in (*self._open.entries, *self._open.exits):
            alias = short_name_of(socket)
            is_clear = self._open.find_sockets(alias, self.placeholder.open_sockets) == [socket]
            names.setdefault(socket, alias if is_clear else socket.replace(".", "-"))
        chosen = {alias: socket for socket, alias in names.items()}
        self.placeholder = structs.replace(self.placeholder, open_sockets=chosen)
        return {
            socket_name(self.placeholder.name, alias): self._copied_name(socket)
            for alias, socket in chosen.items()
        }

    def entries(self) -> dict[str, str]:
        """Return the copied sockets that values enter by, by their names for plugs."""
        inside = {self._copied_name(socket) for socket in self._open.entries}
        return {name: socket for name, socket in self.name_sockets().items() if socket in inside}

    def _copied_name(self, name: str) -> str:
        """Return the name that a processor, socket or plug has in the copy."""
        return f"{self.placeholder.name}-{name}"

    def find(self, end: str, path: str, notes: Notes) -> str:
        """Return the open socket that a plug's end means; report if there is not exactly one."""
        name = short_name_of(reference_to(end))
        candidates = self._open.find_sockets(name, self.placeholder.open_sockets)
        if len(candidates) == 1:
            return candidates[0]

        if candidates:
            message = (
                f'network {self._network} has several open sockets "{name}": '
                f"{', '.join(candidates)}"
            )
            choice = f"{{open_sockets: {{{name}: {candidates[0]}}}}}"
            remedy = f"choose one: {self.placeholder.name}: {choice}"
        else:
            target = self.placeholder.open_sockets.get(name, name)
            message = f'network {self._network} has no open socket "{target}"'
            remedy = notes.hint(name, self._open.names())

        notes.add(path, message, remedy)
        return ""

    def target(self, end: str, path: str, notes: Notes) -> str:
        """Return the copied socket that a plug leads to; if none, report that and return ""."""
        socket = self.find(end, path, notes)
        if socket and socket not in self._open.entries:
            message = (
                f"{socket} of network {self._network} receives values only from its own network"
            )
            notes.add(path, message, f"its entries are {', '.join(self._open.entries)}")
            return ""
        return socket and self._copied_name(socket)

    def sources(self, plug: PlugSpec, path: str, notes: Notes) -> list[str]:
        """Return the copied sockets that a plug leaves from; report if there are none."""
        start = self.find(plug.source, path, notes)
        exit_sockets = self._open.exit_sockets(start, plug.kind) if start else []
        if start and not exit_sockets:
            message = f"no {plug.kind} leaves network {self._network} after {start}"
            notes.add(path, message, "plugs inside that network take them all")
        return [self._copied_name(name) for name in exit_sockets]

    def entry(self, end: str) -> str:
        """Return the entry that a plug's end means, as named in its network; else empty."""
        name = short_name_of(reference_to(end))
        candidates = self._open.find_sockets(name, self.placeholder.open_sockets)
        is_entry = processor_of(reference_to(end)) == self.placeholder.name and len(candidates) == 1
        return candidates[0] if is_entry and candidates[0] in self._open.entries else ""

    def used_entries(self, plugs: Sequence[PlugSpec], outside: Collection[str]) -> set[str]:
        """Return the entries that plugs name, and those whose copies are in `outside`."""
        named = {self.entry(end) for plug in plugs for end in (plug.source, plug.target)}
        return {
            name
            for name in self._open.entries
            if name in named or self._copied_name(name) in outside
        }

    def crossings(
        self, plugs: Sequence[PlugSpec], used: Collection[str], wait_all: Collection[str]
    ) -> Iterator[Crossing]:
        """Yield the plugs from entries that would receive other values.

        `wait_all` are the sockets with `wait: all`.
        """
        leaving = [(plug, entry) for plug in plugs if (entry := self.entry(plug.source))]
        for plug, entry in leaving:
            equal = [name for other, name in leaving if effect(other) == effect(plug)]
            shared = () if plug.target in wait_all else equal
            for socket, origin in self._open.foreign_origins(entry, plug.kind, used, shared):
                is_request = origin not in self._open.entries
                yield Crossing(plug, self._network, socket, origin, is_request)


def _concurrency(spec: ProcessorSpec, present: ProcessorSpec | None) -> int:
    """Return the concurrency of a copy.

    It keeps what users or the scheduler set, until the concurrency of the original changes.
    """
    if present is None or present.original is None:
        return spec.concurrency
    if spec.scale:
        return max(spec.scale.min, min(present.concurrency, spec.scale.max))
    return (
        present.concurrency
        if present.original.concurrency == spec.concurrency
        else spec.concurrency
    )


def expand_networks(
    spec: NetworkSpec,
    networks: Networks,
    notes: Notes,
    *,
    plug_paths: Sequence[str] = (),
    present: NetworkSpec | None = None,
) -> NetworkSpec:
    """Return a declared network with copies of the networks that it uses; report what prevents it.

    `plug_paths` are the paths of its plugs, and `present` is the network in the database, with its
    copies.
    """
    by_placeholder = embedded_networks(spec, networks, notes)
    if notes.problems:
        return spec

    stored = {processor.name: processor for processor in present.processors} if present else {}
    copies = [copy for embedded in by_placeholder.values() for copy in embedded.processors(stored)]
    kept = KeptNames(
        present.plugs if present else (), wait_all_sockets((*spec.processors, *copies))
    )

    declared_plugs = defaultdict[str, list[PlugSpec]](list)
    plugs_with_paths: list[tuple[str, PlugSpec]] = []
    paths = plug_paths or [f"plugs[{index}]" for index in range(len(spec.plugs))]
    repeated = _duplicate_plug_names(spec.plugs, by_placeholder, wait_all_sockets(spec.processors))
    for path, plug in zip(paths, spec.plugs, strict=True):
        placeholders = [
            processor_of(end)
            for end in (plug.source, plug.target, plug.gather)
            if processor_of(end) in by_placeholder
        ]
        if placeholders:
            declared_plugs[placeholders[0]].append(plug)
        plugs_with_paths += [
            (path, kept.expanded_plug(expansion, plug_name(plug)))
            for expansion in expand_plug(path, plug, by_placeholder, notes)
            if plug_name(expansion) not in repeated
        ]

    _check_names(spec, copies, notes)
    if notes.problems:
        return spec

    inner_plugs = {name: [*embedded.plugs()] for name, embedded in by_placeholder.items()}
    for name, plugs in kept.copies(inner_plugs).items():
        plugs_with_paths += [(f"processors.{name}.network", plug) for plug in plugs]

    declared = [
        structs.replace(
            processor, wiring=tuple(sorted(declared_plugs[processor.name], key=plug_name))
        )
        for processor in spec.processors
    ]
    expanded = structs.replace(
        spec, processors=(*declared, *copies), plugs=tuple(plug for _, plug in plugs_with_paths)
    )
    expanded = _with_joins_of_copies(expanded, chain.from_iterable(inner_plugs.values()), present)

    check(expanded, notes, plug_paths=[path for path, _ in plugs_with_paths])
    return in_order(expanded)


def _with_joins_of_copies(
    expanded: NetworkSpec, inner_plugs: Iterable[PlugSpec], present: NetworkSpec | None
) -> NetworkSpec:
    """Give the default rule to copied sockets that only outer plugs make joins.

    A join that is stored without it stays so.
    """
    copies = [processor for processor in expanded.processors if processor.original]
    inner_joins = join_inlets(structs.replace(expanded, plugs=tuple(inner_plugs)))
    plain = _sockets_without_rule(copies) - inner_joins.keys()
    if present:
        plain -= _sockets_without_rule(present.processors) & join_inlets(present).keys()
    return with_default_joins(expanded, lambda name: name in plain)


def _sockets_without_rule(processors: Sequence[ProcessorSpec]) -> set[str]:
    """Return the sockets that have neither a stated rule for a join nor the default one."""
    return {
        socket_name(processor.name, socket.name)
        for processor in processors
        for socket in processor.sockets
        if not (socket.join.has_rule or socket.join.is_default)
    }


def _duplicate_plug_names(
    plugs: Sequence[PlugSpec],
    by_placeholder: Mapping[str, EmbeddedNetwork],
    wait_all: Collection[str],
) -> set[str]:
    """Return the names of the expanded plugs that would deliver a value twice.

    That happens if equal plugs from several entries share an exit.
    """
    names = defaultdict[tuple[str, bytes], list[str]](list)
    for plug in plugs:
        embedded = by_placeholder.get(processor_of(plug.source))
        if embedded and embedded.entry(plug.source) and plug.target not in wait_all:
            twins = [other for other in plugs if other.source == plug.source]
            # Plugs from one entry that differ only in their names are meant to deliver twice.
            number = [other for other in twins if effect(other) == effect(plug)].index(plug)
            for expanded_plug in expand_plug("", plug, by_placeholder, Notes()):
                key = expanded_plug.source, json.encode([effect(expanded_plug), number])
                names[key].append(plug_name(expanded_plug))
    return {name for equal in names.values() for name in sorted(equal)[1:]}


def find_crossings(
    spec: NetworkSpec, networks: Networks, outside: Collection[str] = ()
) -> Iterator[tuple[str, Crossing]]:
    """Yield the crossings of a declared network and of those in it, each with its processor.

    `outside` are its entries that a network around it uses.
    """
    wait_all = wait_all_sockets(spec.processors)
    for name, embedded in embedded_networks(spec, networks, Notes()).items():
        used = embedded.used_entries(spec.plugs, outside)
        yield from ((name, crossing) for crossing in embedded.crossings(spec.plugs, used, wait_all))
        if inner := networks(embedded.placeholder.network):
            deeper = find_crossings(declared_spec(inner), networks, used)
            yield from ((name, crossing) for _, crossing in deeper)


def check_crossings(
    spec: NetworkSpec, networks: Networks, notes: Notes, *, plug_paths: Sequence[str] = ()
) -> None:
    """Report the plugs from entries that would receive values that did not pass their entry."""
    paths = plug_paths or [f"plugs[{index}]" for index in range(len(spec.plugs))]
    for placeholder, crossing in find_crossings(spec, networks):
        path = f"processors.{placeholder}.network"
        if crossing.plug in spec.plugs:
            path = f"{paths[spec.plugs.index(crossing.plug)]}.from"
        if not notes.has(path):
            notes.add(path, crossing.message, crossing.remedy)


def new_crossings(spec: NetworkSpec, networks: Networks, present: NetworkSpec) -> list[Crossing]:
    """Return the crossings of a declared network that `present`, with its copies, does not have."""

    def copied(placeholder: str, crossing: Crossing) -> tuple[str, str, str]:
        return (
            crossing.plug.kind,
            f"{placeholder}-{crossing.origin}",
            f"{placeholder}-{crossing.exit}",
        )

    if not (crossings := list(find_crossings(spec, networks))):
        return []
    # `networks` may have changed since, so the ways must be in the present copies, too.
    ways = Ways(present.processors, present.plugs)
    present_crossings = find_crossings(declared_spec(present), networks)
    before = [copied(placeholder, crossing) for placeholder, crossing in present_crossings]
    present_counts = Counter(key for key in before if key[2] in ways.after([key[1]]))
    new = (
        Counter(copied(placeholder, crossing) for placeholder, crossing in crossings)
        - present_counts
    )
    return [crossing for placeholder, crossing in crossings if copied(placeholder, crossing) in new]


def embedded_networks(
    spec: NetworkSpec, networks: Networks, notes: Notes
) -> dict[str, EmbeddedNetwork]:
    """Return the copy of each network that a network uses."""
    by_placeholder = {}
    for placeholder in spec.processors:
        path = f"processors.{placeholder.name}.network"
        if not placeholder.network:
            continue
        if loop := _loop(spec.name, placeholder.network, networks):
            notes.add(path, f"network {spec.name} would contain itself: {' -> '.join(loop)}")
        elif network := networks(placeholder.network):
            by_placeholder[placeholder.name] = EmbeddedNetwork(placeholder, network)
        else:
            message = f'there is no network "{placeholder.network}"'
            notes.add(path, message, f"apply network {placeholder.network} first")
    return by_placeholder


def _loop(network: str, used: str, networks: Networks) -> list[str]:
    """Return the chain of used networks that leads back to `network`; empty if there is none."""
    chains = {used: [network, used]}
    unvisited = [used]
    while unvisited:
        name = unvisited.pop()
        if name == network:
            return chains[name]
        spec = networks(name)
        inner = {processor.network for processor in spec.processors} if spec else set[str]()
        for further in sorted(inner - {""} - chains.keys()):
            chains[further] = [*chains[name], further]
            unvisited.append(further)
    return []


def expand_plug(
    path: str, plug: PlugSpec, by_placeholder: Mapping[str, EmbeddedNetwork], notes: Notes
) -> list[PlugSpec]:
    """Return the plugs that replace a declared plug: one for each exit that results leave by."""
    of_source, of_target, of_gather = (
        by_placeholder.get(processor_of(name)) for name in (plug.source, plug.target, plug.gather)
    )
    if not (of_source or of_target or of_gather):
        return [plug]

    sources = of_source.sources(plug, f"{path}.from", notes) if of_source else [plug.source]
    target = of_target.target(plug.target, f"{path}.to", notes) if of_target else plug.target
    gather = of_gather.target(plug.gather, f"{path}.gather", notes) if of_gather else plug.gather

    name = plug_name(plug)
    return [
        structs.replace(
            plug,
            source=source,
            target=target,
            gather=gather,
            name=name if len(sources) == 1 else f"{name}-{source}",
        )
        for source in sources
        if target
    ]


def _check_names(spec: NetworkSpec, copies: Sequence[ProcessorSpec], notes: Notes) -> None:
    """Report processors with the same name as a copy."""
    names = Counter(processor.name for processor in (*spec.processors, *copies))
    for copy in copies:
        if names[copy.name] > 1 and copy.original:
            original = address_of(copy.original.network, copy.original.name)
            placeholder = copy.original.user
            message = f"the copy of {original} needs the name {copy.name}, which is in use"
            notes.add(f"processors.{placeholder}", message, f"rename processor {placeholder}")


def with_copies(declared: Networks) -> Networks:
    """Wrap a lookup of declared networks, so that they contain their copies of others."""
    known: dict[str, NetworkSpec | None] = {}

    def find(name: str) -> NetworkSpec | None:
        if name not in known:
            known[name] = spec = declared(name)  # as it is, while a network is found within itself
            if spec and any(processor.network for processor in spec.processors):
                known[name] = expand_networks(spec, find, Notes())
        return known[name]

    return find


def entry(spec: NetworkSpec, name: str) -> tuple[str, tuple[str, ...]] | None:
    """Return the copied socket that values for an open socket enter by, and their exits.

    `spec` contains the copies. None if the processor in `name` does not stand for a network.

    Raises:
        NotFound: that network has no entry of this name, or several.
        Refused: the results would take the plug of another entry.
    """
    placeholder = next(
        (
            processor
            for processor in spec.processors
            if processor.name == processor_of(SocketName(name))
        ),
        None,
    )
    if placeholder is None or not placeholder.network:
        return None

    copies = _copies(spec, placeholder.name, placeholder.network)
    sockets = OpenSockets(copies.processors, copies.plugs)
    short_name = short_name_of(SocketName(name))
    aliases = {
        alias: f"{placeholder.name}-{socket}" for alias, socket in placeholder.open_sockets.items()
    }
    candidates = sockets.find_sockets(short_name, aliases) if short_name else sockets.entries
    candidates = [socket for socket in candidates if socket in sockets.entries]

    if len(candidates) != 1:
        open_names = ", ".join(socket_name(placeholder.name, alias) for alias in sockets.names())
        raise NotFound(
            "socket", name, remedy=f"open sockets of network {placeholder.network}: {open_names}"
        )

    # `plan` has checked only the entries that plugs name.
    embedded = EmbeddedNetwork(structs.replace(placeholder, open_sockets=aliases), copies)
    wait_all = wait_all_sockets(spec.processors)
    for crossing in embedded.crossings(placeholder.wiring, candidates, wait_all):
        if crossing.origin == candidates[0]:
            raise Refused(crossing.message, remedy=crossing.remedy)

    return candidates[0], tuple(sockets.exit_sockets(candidates[0]))


def exits(spec: NetworkSpec, socket: SocketReference) -> tuple[str, ...] | None:
    """Return the sockets whose results leave a copied network for values that enter by `socket`.

    None if values do not enter such a network by it.
    """
    copy = next(
        (processor for processor in spec.processors if processor.name == processor_of(socket)), None
    )
    if copy is None or copy.original is None:
        return None
    copies = _copies(spec, copy.original.user, copy.original.network)
    sockets = OpenSockets(copies.processors, copies.plugs)
    return tuple(sockets.exit_sockets(socket)) if socket in sockets.entries else None


def _copies(spec: NetworkSpec, placeholder: str, network: str) -> NetworkSpec:
    """Return the copy of `network` that works for the processor `placeholder`."""
    copies = [
        processor
        for processor in spec.processors
        if processor.original and processor.original.user == placeholder
    ]
    inside = {copy.name for copy in copies}
    plugs = [
        plug
        for plug in spec.plugs
        if {processor_of(plug.source), processor_of(plug.target)} <= inside
    ]
    return NetworkSpec(name=network, processors=tuple(copies), plugs=tuple(plugs))
