"""The gathers and joins that wait for all descendants of one call, and the ways to them.

They count the descendants by tickets (`model/calls/tickets.py`).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct, structs

from flowctl.model.addresses import NO_QUEUE, QueueName, SocketName, queue_of
from flowctl.model.networks.flow import OnFailure, Plug, PlugKind, SocketSpec
from flowctl.model.networks.naming import links_networks

Reach = Mapping[str, frozenset[str]]
"""The collectors that a message can reach, each with the arguments that it can fill there."""
_NOTHING: Reach = {}


class Collector(Struct, frozen=True, kw_only=True):
    """A gather, or a join that combines the values of one fork."""

    name: str
    """The name of the plug of a gather; the ID of the socket of a join."""
    socket: str
    queue: QueueName
    """The queue that receives its absences: that of the plug of a gather, or of the socket of a
    join.
    """
    generator: str = ""
    """The socket whose values it gathers; empty for a join."""
    generator_id: str = ""
    on_failure: OnFailure | None = None
    forked: tuple[str, ...] = ()
    """The joins behind a gather that fork between its generator and it; the generator takes the
    place of that fork.
    """
    arguments: frozenset[str] = frozenset()
    """The arguments of a join that have plugs."""
    has_timeout: bool = False
    """Whether it is a join that may never be complete; its absences then hold back nothing else."""
    forks_at_choice: bool = False
    """Whether it is a join for which a call is the fork also if it chooses only some branches."""


class Way(Struct, frozen=True):
    """A plug, or the way from the start of a canvas to its end, which has no queue."""

    source: str
    target: str
    queue: QueueName = NO_QUEUE
    kind: PlugKind = PlugKind.RESULT


class Collectors(Struct, frozen=True):
    """The collectors of a network; most networks have none."""

    by_name: dict[str, Collector] = {}
    """Each is before those that its outputs can reach."""
    by_queue: dict[QueueName, dict[str, frozenset[str]]] = {}
    """The `Reach` of the messages in the queues of plugs and sockets."""
    ways: dict[str, tuple[Way, ...]] = {}
    """By their source."""

    def reach(self, queue: QueueName) -> Reach:
        """Return what a message in a queue can reach."""
        return self.by_queue.get(queue, _NOTHING)

    def gathers_of(self, generator_id: str) -> list[Collector]:
        """Return the gathers of a socket."""
        return [
            collector
            for collector in self.by_name.values()
            if collector.generator_id == generator_id
        ]

    def forked_joins(self, queues: Sequence[QueueName]) -> list[Collector]:
        """Return the joins for which messages to these queues are a fork.

        Only together do the messages fill all arguments of such a join.
        """
        if len(queues) <= 1:
            return []
        filled_by_join: defaultdict[str, list[frozenset[str]]] = defaultdict(list)
        for queue in queues:
            for name, arguments in self.reach(queue).items():
                if arguments:
                    filled_by_join[name].append(arguments)
        return [
            self.by_name[name]
            for name, filled in filled_by_join.items()
            if frozenset().union(*filled) == self.by_name[name].arguments and len(set(filled)) > 1
        ]

    def unchosen_arguments(
        self, offered: Iterable[QueueName], chosen: Iterable[QueueName]
    ) -> dict[str, frozenset[str]]:
        """Return the arguments that only the other offered queues lead to, by join.

        Joins to which no chosen queue leads are left out.
        """
        possible = self._arguments_behind(offered)
        return {
            join: missing
            for join, filled in self._arguments_behind(chosen).items()
            if (missing := possible[join] - filled)
        }

    def _arguments_behind(self, queues: Iterable[QueueName]) -> defaultdict[str, frozenset[str]]:
        by_join = defaultdict[str, frozenset[str]](frozenset)
        for queue in queues:
            for name, arguments in self.reach(queue).items():
                by_join[name] |= arguments
        return by_join

    def joins_of_lists(self, gathers: Iterable[Collector]) -> list[Collector]:
        """Return the joins whose fork is the whole call of the generator of these gathers."""
        return [self.by_name[name] for gather in gathers for name in gather.forked]

    def nearest(self, socket: str, gathers: Collection[str]) -> set[str]:
        """Return the joins, and these gathers, that a socket reaches before any such gather."""
        closed = {self.by_name[name].queue: name for name in gathers}
        passed = _below(self.ways, socket, closed)
        queues = (way.queue for source in passed for way in self.ways.get(source, ()))
        joins = (collector for collector in self.by_name.values() if not collector.generator)
        reached_gathers = {closed[queue] for queue in queues if queue in closed}
        return reached_gathers | {join.name for join in joins if join.socket in passed}

    def around(
        self, socket: str, queue: QueueName, *, sources: Collection[str] | None = None
    ) -> list[Collector]:
        """Return the collectors whose generator or fork is before a socket with this queue.

        The outermost is first. With `sources`, only these sockets count as generators and forks.
        """
        started: set[str] = set()
        for source, ways in self.ways.items():
            is_passed = source != socket and (sources is None or source in sources)
            if is_passed and socket in _below(self.ways, source):
                gathers = [
                    collector
                    for collector in self.by_name.values()
                    if collector.generator == source
                ]
                joins = self._joins_forked_by(socket, ways)
                started |= {
                    collector.name for collector in gathers + joins + self.joins_of_lists(gathers)
                }

        enclosing = [collector for collector in self.by_name.values() if collector.name in started]
        return [
            collector
            for collector in reversed(enclosing)
            if collector.name in self.reach(queue) and collector.queue != queue
        ]

    def _joins_forked_by(self, socket: str, ways: Sequence[Way]) -> list[Collector]:
        """Return the joins that fork at the source of these ways, if its outputs reach a socket.

        An output takes the ways of one kind. A call that fails is no fork: the values behind its
        error plugs are joined by their run.
        """
        offered = [way.queue for way in ways if way.kind is not PlugKind.ERROR]
        joins = []
        for kind in (PlugKind.RESULT, PlugKind.REJECT):
            taken = [way for way in ways if way.kind is kind]
            if any(socket in _below(self.ways, way.target) for way in taken):
                queues = [way.queue for way in taken]
                joins += self.forked_joins(queues)

                # A gate that leads to only some arguments can be a fork too.
                partly_filled = map(self.by_name.get, self.unchosen_arguments(offered, queues))
                joins += (join for join in partly_filled if join and join.forks_at_choice)
        return joins


NO_COLLECTORS = Collectors()


def find_collectors(
    plugs: Sequence[Plug],
    sockets: Mapping[str, tuple[str, SocketSpec]],
    canvases: Iterable[Way] = (),
) -> Collectors:
    """Return the collectors among the plugs of a network.

    `sockets` has the ID and the spec of each socket by its name.
    """
    plugs = [
        plug
        for plug in plugs
        if plug.spec.kind is not PlugKind.REQUEST and not links_networks(plug.spec)
    ]

    ends = [*_gathers(plugs, sockets), *_joins(plugs, sockets)]
    if not ends:
        return NO_COLLECTORS

    outgoing: defaultdict[str, list[Way]] = defaultdict(list)
    incoming: defaultdict[str, list[Way]] = defaultdict(list)
    for way in (*map(_way, plugs), *canvases):
        outgoing[way.source].append(way)
        incoming[way.target].append(way)

    by_queue: defaultdict[QueueName, dict[str, frozenset[str]]] = defaultdict(dict)
    for collector, inlets in ends:
        by_queue[collector.queue].setdefault(collector.name, frozenset())
        for plug, argument in inlets:
            for queue in _queues_before(plug, incoming, collector):
                known = by_queue[queue].get(collector.name, frozenset())
                by_queue[queue][collector.name] = known | {argument} - {""}

    ways = {source: tuple(from_source) for source, from_source in outgoing.items()}
    # The sort is stable: a gather into an argument stays before the join of the same socket.
    ordered = sorted(
        (collector for collector, _ in ends),
        key=lambda collector: -len(_below(ways, collector.socket)),
    )
    collectors = Collectors(
        {collector.name: collector for collector in ordered}, dict(by_queue), ways
    )

    by_name = {
        collector.name: structs.replace(collector, forked=_forked_before(collectors, collector))
        for collector in ordered
    }
    return structs.replace(collectors, by_name=by_name)


def _forked_before(collectors: Collectors, gather: Collector) -> tuple[str, ...]:
    """Return the joins behind a gather whose branches divide between its generator and it."""
    behind = collectors.reach(gather.queue)
    if not gather.generator or not any(behind.values()):
        return ()
    names: set[str] = set()
    for socket in _below(collectors.ways, gather.generator, [gather.queue]):
        queues = [way.queue for way in collectors.ways.get(socket, ())]
        if any(gather.name in collectors.reach(queue) for queue in queues):
            names |= {join.name for join in collectors.forked_joins(queues)}
    return tuple(sorted(names.intersection(behind)))


_End = tuple[Collector, list[tuple[Plug, str]]]
"""A collector with the plugs into it, each with the argument that it fills in a join."""


def _way(plug: Plug) -> Way:
    return Way(plug.spec.source, plug.spec.target, plug.queue, plug.spec.kind)


def _gathers(plugs: Sequence[Plug], sockets: Mapping[str, tuple[str, SocketSpec]]) -> list[_End]:
    ends: list[_End] = []
    for plug in plugs:
        if (generator := plug.spec.gather) in sockets:
            collector = Collector(
                name=plug.name,
                socket=plug.spec.target,
                queue=plug.queue,
                generator=generator,
                generator_id=sockets[generator][0],
                on_failure=plug.spec.on_failure,
            )
            ends.append((collector, [(plug, "")]))
    return ends


def _joins(plugs: Sequence[Plug], sockets: Mapping[str, tuple[str, SocketSpec]]) -> list[_End]:
    inlets: defaultdict[str, list[tuple[Plug, str]]] = defaultdict(list)
    for plug in plugs:
        _, spec = sockets.get(plug.spec.target, ("", None))
        if spec and spec.join.follows_forks and (spec.wait_all or plug.spec.argument):
            argument = plug.name if spec.wait_all else plug.spec.argument
            inlets[plug.spec.target].append((plug, argument))

    ends: list[_End] = []
    for socket, join_inlets in inlets.items():
        arguments = frozenset(argument for _, argument in join_inlets)
        if len(arguments) > 1:
            queue = queue_of(join_inlets[0][0].network, SocketName(socket))
            socket_id, spec = sockets[socket]
            join = Collector(
                name=socket_id,
                socket=socket,
                queue=queue,
                arguments=arguments,
                has_timeout=bool(spec.join.timeout),
                forks_at_choice=spec.join.is_default,
            )
            ends.append((join, join_inlets))
    return ends


def _queues_before(
    plug: Plug, incoming: Mapping[str, Sequence[Way]], collector: Collector
) -> set[QueueName]:
    """Return the queues whose messages reach a plug without passing the generator or join again."""
    queues: set[QueueName] = {plug.queue}
    visited = {collector.generator or collector.socket}
    waiting: list[str] = [plug.spec.source]
    while waiting:
        if (socket := waiting.pop()) in visited:
            continue
        visited.add(socket)
        queues.add(queue_of(plug.network, SocketName(socket)))
        for way in incoming.get(socket, ()):
            queues.add(way.queue)
            waiting.append(way.source)
    return queues - {NO_QUEUE}


def _below(
    ways: Mapping[str, Sequence[Way]], socket: str, closed: Collection[str] = ()
) -> set[str]:
    """Return a socket and all that its outputs can reach without passing the `closed` queues."""
    reached = {socket}
    waiting = [socket]
    while waiting:
        new = {
            way.target for way in ways.get(waiting.pop(), ()) if way.queue not in closed
        } - reached
        reached |= new
        waiting += new
    return reached
