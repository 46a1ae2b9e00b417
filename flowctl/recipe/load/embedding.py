"""Networks that are used as processors: their open sockets, and the copies that do the work. Pure.

An open socket is an *entry* if no plug of its network leads into it, and an *exit* if no plug takes
its results. Suppose that the network `tax` is `rate.find -> sum.add`, and a recipe has
`vat: {network: tax}`:

- `vat` is the *user* of `tax`. It runs nothing itself.
- Its *copies* `vat-rate` and `vat-sum` are added to the network of the recipe. Together they are a
  `Part`.
- The *declared* plug `vat.find -> mail.send` becomes the *carrier* `vat-sum.add -> mail.send`.
  There is one carrier for each exit behind the entry.

`crossings.py` explains *crossings*. `flowctl/model/networks/embedding.py` removes the copies again.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from msgspec import json, structs

from flowctl.errors import NotFound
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

_DECIDED = (PlugKind.RESULT, PlugKind.REJECT)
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

    def find_sockets(self, name: str, others: Mapping[str, str]) -> list[str]:
        """Return the open sockets that a name may mean; `others` are names that the user chose."""
        known = dict.fromkeys((*self.entries, *self.exits))
        if name in others:
            return [others[name]] if others[name] in known else []
        return [socket for socket in known if short_name_of(socket) == name]

    def names(self) -> list[str]:
        """Return the names of all open sockets, without their processors."""
        known = dict.fromkeys((*self.entries, *self.exits))
        return list(dict.fromkeys(short_name_of(socket) for socket in known))

    def exit_sockets(self, socket: str, kind: PlugKind = PlugKind.RESULT) -> list[str]:
        """Return the sockets at which outcomes of a kind leave, for values that came to `socket`.

        From an entry this is everything that follows, from an exit only the socket itself. What
        follows from the request of an approval is no result or rejection, since the value still
        waits.
        """
        passed = {socket}
        if socket in self.entries:
            passed = self._ways.after(passed, requests=kind not in _DECIDED)
        if kind is PlugKind.RESULT:
            return [name for name in self.exits if name in passed]
        handled = {plug.source for plug in self._plugs if plug.kind is kind} | self._starts
        senders = REJECTING if kind is PlugKind.REJECT else {ProcessorType.APPROVAL}
        return sorted(
            name
            for name in passed - handled
            if kind is PlugKind.ERROR or self._types[processor_of(SocketName(name))] in senders
        )

    def strangers(
        self, entry: str, kind: PlugKind, others: Collection[str], shared: Collection[str]
    ) -> Iterator[tuple[str, str]]:
        """Yield each exit of an entry with each origin whose values reach it but not the entry.

        The origins are the entries `others`, and the sockets that receive requests. Values of the
        entries `shared` are expected, too. A value that a join combines with one of the entry has
        passed it.
        """
        exits = self.exit_sockets(entry, kind)
        unexpected = set[str](self.entries) - {entry, *shared}
        origins = unexpected.intersection(others)
        if kind in _DECIDED:
            origins |= self._ways.requested(self._ways.after([entry, *shared]))
        running = self._ways.running(unexpected | origins | self._data)
        for origin in sorted(origins):
            reached = running & self._ways.after([origin])
            yield from ((name, origin) for name in exits if name in reached)


class Part:
    """The copy of a network that a processor stands for."""

    def __init__(self, user: ProcessorSpec, network: NetworkSpec) -> None:
        self.user = user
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
                enabled=spec.enabled and self.user.enabled,
                group=self.user.name,
                library="",
                original=Original(
                    network=self._network,
                    name=spec.name,
                    user=self.user.name,
                    concurrency=spec.concurrency,
                ),
            )

    def _copied_socket(self, socket: SocketSpec) -> SocketSpec:
        queue = socket.celery_queue and self._copied_name(name_of(socket.celery_queue))
        # Scheduled calls belong to the network itself: each copy would repeat them.
        return structs.replace(socket, schedule=None, webhook=None, celery_queue=queue)

    def plugs(self) -> Iterator[PlugSpec]:
        """Yield the copies of the plugs within the network."""
        waiting = wait_all_sockets(self._processors)
        for plug in self._plugs:
            yield structs.replace(
                plug,
                source=self._copied_name(plug.source),
                target=self._copied_name(plug.target),
                gather=plug.gather and self._copied_name(plug.gather),
                name=self._plug_name(plug, is_argument=plug.target in waiting),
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
        names = {socket: alias for alias, socket in self.user.open_sockets.items()}
        for socket in (*self._open.entries, *self._open.exits):
            alias = short_name_of(socket)
            is_clear = self._open.find_sockets(alias, self.user.open_sockets) == [socket]
            names.setdefault(socket, alias if is_clear else socket.replace(".", "-"))
        chosen = {alias: socket for socket, alias in names.items()}
        self.user = structs.replace(self.user, open_sockets=chosen)
        return {
            socket_name(self.user.name, alias): self._copied_name(socket)
            for alias, socket in chosen.items()
        }

    def entries(self) -> dict[str, str]:
        """Return the copied sockets that values enter by, by their names for plugs."""
        inside = {self._copied_name(socket) for socket in self._open.entries}
        return {name: socket for name, socket in self.name_sockets().items() if socket in inside}

    def _copied_name(self, name: str) -> str:
        """Return the name that a processor, socket or plug has in the copy."""
        return f"{self.user.name}-{name}"

    def find(self, end: str, path: str, notes: Notes) -> str:
        """Return the open socket that a plug's end means; report if there is not exactly one."""
        name = short_name_of(reference_to(end))
        candidates = self._open.find_sockets(name, self.user.open_sockets)
        if len(candidates) == 1:
            return candidates[0]
        if candidates:
            message = (
                f'network {self._network} has several open sockets "{name}": '
                f"{', '.join(candidates)}"
            )
            remedy = f"choose one: {self.user.name}: {{open_sockets: {{{name}: {candidates[0]}}}}}"
        else:
            target = self.user.open_sockets.get(name, name)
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
        candidates = self._open.find_sockets(name, self.user.open_sockets)
        is_entry = processor_of(reference_to(end)) == self.user.name and len(candidates) == 1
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
        self, plugs: Sequence[PlugSpec], used: Collection[str], waiting: Collection[str]
    ) -> Iterator[Crossing]:
        """Yield the plugs from entries that would receive other values.

        `waiting` are the sockets with `wait: all`.
        """
        leaving = [(plug, entry) for plug in plugs if (entry := self.entry(plug.source))]
        for plug, entry in leaving:
            equal = [name for other, name in leaving if effect(other) == effect(plug)]
            shared = () if plug.target in waiting else equal
            for socket, origin in self._open.strangers(entry, plug.kind, used, shared):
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
    parts = parts_of(spec, networks, notes)
    if notes.problems:
        return spec
    known = {processor.name: processor for processor in present.processors} if present else {}
    copies = [copy for part in parts.values() for copy in part.processors(known)]
    kept = KeptNames(
        present.plugs if present else (), wait_all_sockets((*spec.processors, *copies))
    )
    outer = defaultdict[str, list[PlugSpec]](list)
    placed: list[tuple[str, PlugSpec]] = []
    paths = plug_paths or [f"plugs[{index}]" for index in range(len(spec.plugs))]
    repeated = _repeated_carriers(spec.plugs, parts, wait_all_sockets(spec.processors))
    for path, plug in zip(paths, spec.plugs, strict=True):
        ends = [
            processor_of(end)
            for end in (plug.source, plug.target, plug.gather)
            if processor_of(end) in parts
        ]
        if ends:
            outer[ends[0]].append(plug)
        plug_carriers = carriers(path, plug, parts, notes)
        plug_carriers = [carrier for carrier in plug_carriers if plug_name(carrier) not in repeated]
        placed += [(path, kept.carrier(carrier, plug_name(plug))) for carrier in plug_carriers]
    _check_names(spec, copies, notes)
    if notes.problems:
        return spec
    for name, plugs in kept.copies({name: [*part.plugs()] for name, part in parts.items()}).items():
        placed += [(f"processors.{name}.network", plug) for plug in plugs]
    declared = [
        structs.replace(processor, wiring=tuple(sorted(outer[processor.name], key=plug_name)))
        for processor in spec.processors
    ]
    expanded = structs.replace(
        spec, processors=(*declared, *copies), plugs=tuple(plug for _, plug in placed)
    )
    check(expanded, notes, plug_paths=[path for path, _ in placed])
    return in_order(expanded)


def _repeated_carriers(
    plugs: Sequence[PlugSpec], parts: Mapping[str, Part], waiting: Collection[str]
) -> set[str]:
    """Return the names of the carriers that would deliver a value twice.

    That happens if equal plugs from several entries share an exit.
    """
    names = defaultdict[tuple[str, bytes], list[str]](list)
    for plug in plugs:
        part = parts.get(processor_of(plug.source))
        if part and part.entry(plug.source) and plug.target not in waiting:
            twins = [other for other in plugs if other.source == plug.source]
            # Plugs from one entry that differ only in their names are meant to deliver twice.
            number = [other for other in twins if effect(other) == effect(plug)].index(plug)
            for carrier in carriers("", plug, parts, Notes()):
                key = carrier.source, json.encode([effect(carrier), number])
                names[key].append(plug_name(carrier))
    return {name for equal in names.values() for name in sorted(equal)[1:]}


def find_crossings(
    spec: NetworkSpec, networks: Networks, outside: Collection[str] = ()
) -> Iterator[tuple[str, Crossing]]:
    """Yield the crossings of a declared network and of those in it, each with its processor.

    `outside` are its entries that a network around it uses.
    """
    waiting = wait_all_sockets(spec.processors)
    for name, part in parts_of(spec, networks, Notes()).items():
        used = part.used_entries(spec.plugs, outside)
        yield from ((name, crossing) for crossing in part.crossings(spec.plugs, used, waiting))
        if inner := networks(part.user.network):
            deeper = find_crossings(declared_spec(inner), networks, used)
            yield from ((name, crossing) for _, crossing in deeper)


def check_crossings(
    spec: NetworkSpec, networks: Networks, notes: Notes, *, plug_paths: Sequence[str] = ()
) -> None:
    """Report the plugs from entries that would receive values that did not pass their entry."""
    paths = plug_paths or [f"plugs[{index}]" for index in range(len(spec.plugs))]
    for user, crossing in find_crossings(spec, networks):
        path = f"processors.{user}.network"
        if crossing.plug in spec.plugs:
            path = f"{paths[spec.plugs.index(crossing.plug)]}.from"
        if not notes.has(path):
            notes.add(path, crossing.message, crossing.remedy)


def new_crossings(spec: NetworkSpec, networks: Networks, present: NetworkSpec) -> list[Crossing]:
    """Return the crossings of a declared network that `present`, with its copies, does not have."""

    def copied(user: str, crossing: Crossing) -> tuple[str, str, str]:
        return crossing.plug.kind, f"{user}-{crossing.origin}", f"{user}-{crossing.exit}"

    if not (crossings := list(find_crossings(spec, networks))):
        return []
    # `networks` may have changed since, so the ways must be in the present copies, too.
    ways = Ways(present.processors, present.plugs)
    present_crossings = find_crossings(declared_spec(present), networks)
    before = [copied(user, crossing) for user, crossing in present_crossings]
    known = Counter(key for key in before if key[2] in ways.after([key[1]]))
    new = Counter(copied(user, crossing) for user, crossing in crossings) - known
    return [crossing for user, crossing in crossings if copied(user, crossing) in new]


def parts_of(spec: NetworkSpec, networks: Networks, notes: Notes) -> dict[str, Part]:
    """Return the copy of each network that a network uses."""
    parts = {}
    for user in spec.processors:
        path = f"processors.{user.name}.network"
        if not user.network:
            continue
        if loop := _loop(spec.name, user.network, networks):
            notes.add(path, f"network {spec.name} would contain itself: {' -> '.join(loop)}")
        elif network := networks(user.network):
            parts[user.name] = Part(user, network)
        else:
            message = f'there is no network "{user.network}"'
            notes.add(path, message, f"apply network {user.network} first")
    return parts


def _loop(network: str, used: str, networks: Networks) -> list[str]:
    """Return the chain of used networks that leads back to `network`; empty if there is none."""
    ways = {used: [network, used]}
    waiting = [used]
    while waiting:
        name = waiting.pop()
        if name == network:
            return ways[name]
        spec = networks(name)
        inner = {processor.network for processor in spec.processors} if spec else set[str]()
        for further in sorted(inner - {""} - ways.keys()):
            ways[further] = [*ways[name], further]
            waiting.append(further)
    return []


def carriers(path: str, plug: PlugSpec, parts: Mapping[str, Part], notes: Notes) -> list[PlugSpec]:
    """Return the plugs that carry out a declared one: one for each exit that results leave by."""
    begin, end, start = (
        parts.get(processor_of(name)) for name in (plug.source, plug.target, plug.gather)
    )
    if not (begin or end or start):
        return [plug]
    sources = begin.sources(plug, f"{path}.from", notes) if begin else [plug.source]
    target = end.target(plug.target, f"{path}.to", notes) if end else plug.target
    gather = start.target(plug.gather, f"{path}.gather", notes) if start else plug.gather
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
            user = copy.original.user
            message = f"the copy of {original} needs the name {copy.name}, which is in use"
            notes.add(f"processors.{user}", message, f"rename processor {user}")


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
    """
    user = next(
        (
            processor
            for processor in spec.processors
            if processor.name == processor_of(SocketName(name))
        ),
        None,
    )
    if user is None or not user.network:
        return None
    sockets = _copied_sockets(spec, user.name)
    short_name = short_name_of(SocketName(name))
    others = {alias: f"{user.name}-{socket}" for alias, socket in user.open_sockets.items()}
    candidates = sockets.find_sockets(short_name, others) if short_name else sockets.entries
    candidates = [socket for socket in candidates if socket in sockets.entries]
    if len(candidates) != 1:
        known = ", ".join(socket_name(user.name, alias) for alias in sockets.names())
        raise NotFound("socket", name, remedy=f"open sockets of network {user.network}: {known}")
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
    sockets = _copied_sockets(spec, copy.original.user)
    return tuple(sockets.exit_sockets(socket)) if socket in sockets.entries else None


def _copied_sockets(spec: NetworkSpec, user: str) -> OpenSockets:
    """Return the open sockets of the copies that work for the processor `user`."""
    copies = [
        processor
        for processor in spec.processors
        if processor.original and processor.original.user == user
    ]
    inside = {copy.name for copy in copies}
    plugs = [
        plug
        for plug in spec.plugs
        if {processor_of(plug.source), processor_of(plug.target)} <= inside
    ]
    return OpenSockets(copies, plugs)
