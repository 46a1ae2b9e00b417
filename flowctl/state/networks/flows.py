"""The desired state: networks of processors, sockets and plugs, and requests of users.

Changes increase two revisions. The revision of the cluster wakes the daemons, and the revision of
the network makes an older plan fail (`expect`). A `receipt` does the same for one processor; None
skips these checks.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Any

from msgspec import structs

from flowctl.errors import Conflict, NotFound, Refused
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import (
    Network,
    NetworkSpec,
    Plug,
    Processor,
    ProcessorSpec,
    Socket,
    Task,
    Topology,
)
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.networks.pages import Page
from flowctl.model.states import Desired, may_request
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, reading, snapshot, writing
from flowctl.state.db.rows import (
    READ_ALL_FROM,
    bump_revision,
    delete,
    exactly,
    find,
    insert_many,
    load,
    lock_desired_state,
    record,
    record_status,
    select,
    update,
    within,
    write_stamp,
)
from flowctl.state.db.tables import NetworkRow, PlugRow, ProcessorRow, SocketRow, TaskRow
from flowctl.state.networks import network_pauses
lazy from flowctl.planning import health
lazy from flowctl.recipe.changes import canary_changes, diff
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.networks import (
    apply_changes,
    changed_plugs,
    deleted_networks,
    embedded_networks,
    flow_queries,
    leftovers,
    locks,
    moved_sockets,
    network_deletion,
    network_links,
    removal,
    rollout_versions,
    socket_pauses,
    webhook_addresses,
)


class Flows(Repository):
    """Networks and their objects."""

    @reading
    def pages(self, network: str) -> tuple[Page, ...]:
        """Return the pages of charts of a network; `NotFound` if there is no such network."""
        return flow_queries.commented_network(self.database, network).pages

    @reading
    def networks(self) -> list[Network]:
        """Return all networks."""
        return load(self.database, Network, NetworkRow)

    @reading
    def network(self, name: str) -> Network:
        """Return one network.

        Raises:
            NotFound: there is none of that name.
        """
        return find(self.database, Network, NetworkRow, "network", name)

    @snapshot
    def spec(self, network: str) -> NetworkSpec:
        """Return the spec of the network, as in a recipe; during a rollout, that of the trial."""
        return declared_spec(flow_queries.spec(self.database, network))

    @snapshot
    def newest_spec(self, network: str) -> NetworkSpec:
        """Return the same with the changes that wait for the promotion of a canary."""
        return rollout_versions.newest(self.database, network)

    @snapshot
    def topology(self, network: str) -> Topology:
        """Return a consistent snapshot of the network with all its objects, and their locks."""
        topology = Topology(
            network=self.network(network),
            processors=tuple(self.processors(network)),
            sockets=tuple(self.sockets(network)),
            plugs=tuple(self.plugs(network)),
        )
        return flow_queries.with_locks(self.database, topology)

    @reading
    def locks(self, network: str = "") -> list[Lock]:
        """Return the locks in a network, or all."""
        return locks.locks(self.database, network)

    @snapshot
    def processors(self, network: str = "") -> list[Processor]:
        """Return the processors of a network, or of all."""
        return flow_queries.processors(self.database, *within(ProcessorRow, network=network))

    def former_users(self) -> dict[str, set[str]]:
        """Return the users that releases up to 0.9.0 have stored as `run_as`, by network."""
        return flow_queries.former_users(self.database)

    @snapshot
    def processor(self, name: str, network: str = "") -> Processor:
        """Return one processor; `network/name` names its network as well.

        Raises:
            NotFound: there is none of that name.
            InvalidInput: several networks have one.
        """
        return flow_queries.processor(self.database, name, network)

    @snapshot
    def sockets(self, network: str = "", processor: str = "") -> list[Socket]:
        """Return the sockets of a network, of a processor, or of all."""
        where = within(SocketRow, network=network, processor=processor)
        return flow_queries.sockets(self.database, *where)

    @snapshot
    def socket(self, name: str, network: str = "") -> Socket:
        """Return one socket, called `processor.socket`.

        Raises:
            NotFound: there is none of that name.
            InvalidInput: several networks have one.
        """
        return flow_queries.socket(self.database, name, network)

    @snapshot
    def socket_with_address(self, address: str) -> Socket | None:
        """Return the socket that has this end of a webhook's address, if there is one."""
        socket_id = webhook_addresses.socket_id(self.database, address)
        return next(iter(flow_queries.sockets(self.database, SocketRow.id == socket_id)), None)

    @snapshot
    def webhook_addresses(self, network: str = "") -> dict[str, str]:
        """Return the ends of the webhook addresses of a network, or of all, by socket ID."""
        return webhook_addresses.by_socket(self.database, network)

    @writing
    def replace_address(self, network: str, name: str) -> str:
        """Give a webhook a new address, and return its end.

        Raises:
            NotFound: there is no socket of that name.
            Refused: the socket is not a webhook.
        """
        lock_desired_state(self.database)
        socket = flow_queries.socket(self.database, name, network)
        if socket.spec.webhook is None:
            raise Refused(f"{name} is not a webhook", remedy="set the option `webhook` of the task")
        bump_revision(self.database, network)
        record(self.database, "socket", name, "updated", "address", network)
        return webhook_addresses.replace(self.database, socket.id)

    @reading
    def is_name_of_deleted(self, name: str) -> bool:
        """Return whether the last network of a name was deleted."""
        return deleted_networks.is_name_of_deleted(self.database, name)

    @reading
    def name_taken_at(self, network: str) -> datetime | None:
        """Return when a network got its name from a deleted or renamed one; None if it did not."""
        return deleted_networks.name_taken_at(self.database, network)

    @reading
    def plugs(self, network: str = "") -> list[Plug]:
        """Return the plugs of a network, or of all."""
        return flow_queries.plugs(self.database, *within(PlugRow, network=network))

    @reading
    def plug(self, name: str, network: str = "") -> Plug:
        """Return one plug.

        Raises:
            NotFound: there is none of that name.
            InvalidInput: several networks have one.
        """
        return find(self.database, Plug, PlugRow, "plug", name, network)

    @writing
    def apply(
        self,
        changes: diff.Changes,
        *,
        expect: int | None,
        recipe: str = "",
        as_of: datetime | None = None,
    ) -> Network:
        """Apply all changes, or none, and return the network.

        Changes that restore an earlier state have its time in `as_of`: sockets get their former
        IDs.

        Raises:
            Conflict: the network is not at revision `expect`, or its existence contradicts
                `changes`.
        """
        lock_desired_state(self.database)
        self._expect(changes, expect)
        if changes.is_empty:
            return self.network(changes.network)

        self._protect_rollout(changes)
        embedded_networks.refuse_canaries(self.database, changes)

        changes = embedded_networks.with_copies(self.database, changes)
        changes = leftovers.take_over(self.database, changes)
        moved_sockets.carry_out_all(self.database, changes, as_of)
        changed_plugs.update_waiting_calls(self.database, changes)
        network_links.check_links(self.database, changes)
        bump_revision(self.database, changes.network)
        embedded_networks.update_copies(self.database, changes)

        if recipe:
            where = [NetworkRow.name == changes.network]
            update(self.database, NetworkRow, where, recipe=recipe)

        done = {"add": "added", "update": "changed", "remove": "removed", "restart": "restarted"}
        counts = changes.summary().items()
        summary = ", ".join(f"{count} {done[action]}" for action, count in counts if count)
        record(self.database, "network", changes.network, "applied", summary, changes.network)
        return self.network(changes.network)

    @snapshot
    def check(self, changes: diff.Changes, target: NetworkSpec, together: Collection[str]) -> None:
        """Raise what `apply` would, for changes that lead to `target`; this only reads.

        The networks in `together` are about to change too, so links with them are not checked.
        """
        moved_sockets.check(self.database, changes)
        changed_plugs.protect_approvals(self.database, changes)
        network_links.check_links(self.database, changes, together)
        embedded_networks.refuse_canaries(self.database, changes, together)
        embedded_networks.check_users(self.database, target, together)

    @snapshot
    def with_copies(self, changes: diff.Changes) -> diff.Changes:
        """Return changes of a recipe with those that `apply` makes in copies of other networks.

        Raises:
            Refused: a plug has no open socket to lead to, or the network would contain itself.
        """
        return embedded_networks.with_copies(self.database, changes)

    @snapshot
    def changes_of_users(self, target: NetworkSpec) -> list[tuple[diff.Changes, NetworkSpec]]:
        """Return what `embedded_networks.changes_of_users` does."""
        return embedded_networks.changes_of_users(self.database, target)

    @writing
    def renew_copies(self, network: str) -> None:
        """Update what a network contains of others that it uses, if they were changed without it.

        Raises:
            Refused: it needs a socket that does not exist any more.
        """
        lock_desired_state(self.database)
        embedded_networks.renew_copies(self.database, network)

    @writing
    def comment(self, network: str, comments: Sequence[Comment]) -> set[str]:
        """Replace the comments of a recipe, but not its revision; return the paths that differ."""
        return apply_changes.write_comments(self.database, network, comments)

    @snapshot
    def refuse_needed(self, network: str, together: Collection[str] = ()) -> None:
        """Raise `Refused` if another network needs this one: for a plug, `after`, or a processor.

        The networks in `together` are deleted with it, and do not count.
        """
        network_links.refuse_linked(self.database, network, ignored=together)
        network_links.refuse_followed(self.database, network, together)
        embedded_networks.refuse_used(self.database, network, together)

    @writing
    def delete_network(
        self, name: str, *, purge: bool = False, together: Collection[str] = ()
    ) -> dict[str, int]:
        """Delete a network with all its objects; with `purge` also its calls and events.

        Raises:
            NotFound: there is none of that name.
            Refused: another network needs it.
        """
        bump_revision(self.database)
        self.network(name)
        self.refuse_needed(name, together)
        counts = network_deletion.delete_network(self.database, name, purge=purge)
        # An account that is limited to networks cannot write events of none.
        leaves_nothing = purge and not self._has_limited_account()
        record(self.database, "network", name, "removed", network="" if leaves_nothing else name)
        return counts

    def _has_limited_account(self) -> bool:
        return bool(Accounts(self.database).limits())

    @writing
    def request(
        self, network: str, processor: str, desired: Desired, *, receipt: str | None = None
    ) -> Processor:
        """Write the requested status of a processor and of all its deployments.

        A processor that is to be removed and has no deployments is deleted at once.

        Raises:
            Refused: the present request does not allow it.
            Conflict: the processor was changed since `receipt` was read.
        """
        lock_desired_state(self.database)
        present = self._present(network, processor, receipt)
        network = present.network
        processor = present.name

        if not may_request(present.requested_status, desired):
            raise Refused(
                f'cannot change processor "{processor}" from {present.requested_status} to '
                f"{desired}"
            )
        if present.requested_status is desired:
            return present

        apply_changes.request_processor(self.database, network, processor, desired)
        bump_revision(self.database, network)
        record(self.database, "processor", processor, "requested", desired, network)

        if desired is Desired.REMOVED and removal.remove_if_idle(self.database, network, processor):
            return present
        return self._with_spec(present, present.spec)

    @writing
    def rewrite(
        self, network: str, processor: str, spec: ProcessorSpec, *, receipt: str | None
    ) -> Processor:
        """Replace the spec of a processor, including its sockets.

        Raises:
            Conflict: the processor was changed since `receipt` was read.
            Refused: it would rename the processor, or remove a socket that has plugs.
        """
        lock_desired_state(self.database)
        return self.replace_spec(self._present(network, processor, receipt), spec)

    @writing
    def replace_spec(self, present: Processor, spec: ProcessorSpec) -> Processor:
        """Replace the spec of a processor that was read in the same transaction.

        Raises:
            Refused: it would rename the processor, or remove a socket that has plugs.
        """
        network = present.network
        processor = present.name
        if spec.name != processor:
            raise Refused(f'processor "{processor}" cannot be renamed')

        old = NetworkSpec(name=network, processors=(present.spec,))
        changes = diff.diff(old, NetworkSpec(name=network, processors=(spec,)))
        if changes.is_empty:
            return present

        self._check_plugs(network, changes)
        self._protect_rollout(changes)

        moved_sockets.carry_out_all(self.database, changes)
        network_links.check_links(self.database, changes)
        bump_revision(self.database, network)
        embedded_networks.update_copies(self.database, changes)
        return self._with_spec(present, spec)

    @writing
    def restart(self, network: str, processor: str) -> Processor:
        """Request new executors.

        Raises:
            Refused: the processor is to be removed.
        """
        lock_desired_state(self.database)
        present = self._present(network, processor, None)
        if present.requested_status is Desired.REMOVED:
            raise Refused(f'processor "{present.name}" is being removed')
        return self._change(present, "restarted", restarts=ProcessorRow.restarts + 1)

    @writing
    def set_gate(self, network: str, processor: str, *, closed: bool) -> Processor:
        """Close or open a gate.

        Raises:
            Refused: the processor is not a gate.
        """
        lock_desired_state(self.database)
        present = self._present(network, processor, None)
        if present.spec.type is not ProcessorType.GATE:
            raise Refused(f'processor "{present.name}" is a {present.spec.type}, not a gate')
        if present.closed == closed:
            return present
        return self._change(present, "closed" if closed else "opened", closed=closed)

    @writing
    def pause_socket(self, network: str, name: str, *, paused: bool) -> Socket:
        """Pause or resume one socket.

        Raises:
            NotFound: there is none of that name.
        """
        lock_desired_state(self.database)
        present = flow_queries.socket(self.database, name, network)
        if present.paused != paused:
            socket_pauses.write_pause(self.database, present.network, present.name, paused=paused)
            bump_revision(self.database, present.network)
        return structs.replace(present, paused=paused)

    @writing
    def request_all(self, network: str, names: Sequence[str], desired: Desired) -> list[Processor]:
        """Do the same as `request` for the processors to which a request for a network applies."""
        processors = [self.request(network, name, desired) for name in names]
        if desired is not Desired.RUNNING:
            network_pauses.write_request(self.database, processors[0].network, desired)
        return processors

    @reading
    def requests_of(self, network: str) -> set[Desired]:
        """Return the statuses that `request_all` has noted (`network_pauses.py`)."""
        return set(network_pauses.read_requests(self.database, network))

    def _change(self, present: Processor, action: str, **values: Any) -> Processor:
        """Write columns of a processor, and the event of this change."""
        network = present.network
        name = present.name
        where = exactly(ProcessorRow, network=network, name=name)
        update(self.database, ProcessorRow, where, **values, **write_stamp(self.database))
        bump_revision(self.database, network)
        record(self.database, "processor", name, action, network=network)
        return self._with_spec(present, present.spec)

    @writing
    def save_tasks(self, network: str, processor: str, tasks: Sequence[Task]) -> None:
        """Store the functions found in the module of a processor; overrides are kept."""
        lock_desired_state(self.database)
        where = exactly(ProcessorRow, network=network, name=processor)
        if not load(self.database, Processor, ProcessorRow, *where):
            return

        inside = exactly(TaskRow, network=network, processor=processor)
        known = load(self.database, Task, TaskRow, *inside)
        codes = {task.name: task.code for task in known}
        new_tasks = {
            task.name: structs.replace(
                task, processor=processor, code=codes.get(task.name, task.code)
            )
            for task in tasks
        }

        if {task.name: task for task in known} != new_tasks:
            delete(self.database, TaskRow, *inside)
            rows = [structs.asdict(task) | {"network": network} for task in new_tasks.values()]
            insert_many(self.database, TaskRow, rows)

    @writing
    def override_code(self, network: str, processor: str, task: str, code: str) -> None:
        """Override the code of a function; an empty text removes the override.

        Raises:
            NotFound: the processor has no such task.
        """
        lock_desired_state(self.database)
        present = self._present(network, processor, None)
        network = present.network
        processor = present.name
        where = exactly(TaskRow, network=network, processor=processor, name=task)
        if not update(self.database, TaskRow, where, code=code):
            raise NotFound("task", task)
        self.restart(network, processor)

    @writing
    def record_health(self, seen: Mapping[tuple[str, str], health.Health]) -> None:
        """Write the observed health of processors; a changed status becomes an event.

        Unchanged values are not written again.
        """
        names = sorted({name for _, name in seen})
        where = [ProcessorRow.name.in_(names)] if len(names) < READ_ALL_FROM else []
        groups: dict[tuple[str, health.Health], list[Processor]] = defaultdict(list)
        for old in load(self.database, Processor, ProcessorRow, *where):
            observed = seen.get((old.network, old.name))
            if observed is not None and observed != health.Health.of(old):
                groups[old.network, observed].append(old)
        for (network, observed), alike in groups.items():
            self._record_health(network, observed, alike)

    def _record_health(
        self, network: str, observed: health.Health, alike: Sequence[Processor]
    ) -> None:
        for chunk in chunks(alike):
            names = [processor.name for processor in chunk]
            where = [ProcessorRow.network == network, ProcessorRow.name.in_(names)]
            values = {
                "deployed_concurrency": observed.deployed,
                "running_concurrency": observed.running,
            }
            update(
                self.database,
                ProcessorRow,
                where,
                status=observed.status,
                error=observed.error,
                **values,
            )
        record_status(self.database, "processor", alike, observed.status, observed.error)

    def _expect(self, changes: diff.Changes, expect: int | None) -> None:
        rows = select(self.database, [NetworkRow.revision], NetworkRow.name == changes.network)
        name = changes.network
        again = "create a new plan"
        if changes.new and rows:
            raise Conflict(f'network "{name}" was created meanwhile', remedy=again)
        if not changes.new and not rows:
            raise Conflict(f'network "{name}" was deleted', remedy=again)
        if rows and expect is not None and rows[0][0] != expect:
            raise Conflict(
                f'network "{name}" is at revision {rows[0][0]}, not {expect}', remedy=again
            )

    def _with_spec(self, present: Processor, spec: ProcessorSpec) -> Processor:
        """Return a processor after its row was written; `spec` has its sockets."""
        names = present.name, present.network
        stored = find(self.database, Processor, ProcessorRow, "processor", *names)
        return structs.replace(stored, spec=spec, paused_sockets=present.paused_sockets)

    def _present(self, network: str, name: str, receipt: str | None) -> Processor:
        present = flow_queries.processor(self.database, name, network)
        if receipt is not None and present.receipt != receipt:
            raise Conflict(
                f'processor "{name}" was changed by another user', remedy="read it again"
            )
        return present

    def _protect_rollout(self, changes: diff.Changes) -> None:
        if names := canary_changes.disturbed(changes):
            rollout_versions.refuse_edit(self.database, changes.network, names)

    def _check_plugs(self, network: str, changes: diff.Changes) -> None:
        removed = [change.name for change in changes.of("socket", "remove")]
        if not removed:
            return
        used = PlugRow.source.in_(removed) | PlugRow.target.in_(removed)
        rows = select(self.database, [PlugRow.name], PlugRow.network == network, used)
        if rows:
            raise Refused(f'plug "{rows[0][0]}" uses a socket that would be removed')
