"""Renames networks and processors in place.

Their rows keep their IDs, so requests, schedules, replaced code, locks, keys and webhooks stay as
they are. Plugs and canvases of other networks refer to the new name (`renamed_links`). Waiting work
follows by `name_changes`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import structs

from flowctl.base.text.environments import environment_in_name
from flowctl.base.text.formatting import first_of
from flowctl.errors import Conflict, Refused
from flowctl.model.addresses import (
    Address,
    QueueName,
    address_of,
    address_prefix,
    named_queue,
    network_of,
    processor_address_prefix,
    processor_queue_prefix,
    queue_prefix,
    socket_name,
    socket_queue,
)
from flowctl.model.calls.joining import Slot
from flowctl.model.calls.messages import Outgoing
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec
from flowctl.model.networks.name_history import NameHistory
from flowctl.model.networks.naming import kept_name, leaves_network, plug_name, plug_queue
from flowctl.model.networks.secret import Secret
from flowctl.recipe.load.copied_plugs import wait_all_sockets
from flowctl.recipe.load.new_names import (
    renamed_comments,
    renamed_pages,
    renamed_plug,
    renamed_processor,
    with_own_steps,
)
from flowctl.state.accounts.accounts import Accounts
from flowctl.state.calls.join_values import load_values, take
from flowctl.state.calls.outbox import is_confirmed, put
from flowctl.state.db.advisory_locks import lock_socket_names
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.environments import Environments
from flowctl.state.db.rows import (
    bump_revision,
    count,
    delete,
    exactly,
    lock_desired_state,
    record,
    select,
    update,
    write_stamp,
)
from flowctl.state.db.tables import (
    NetworkRow,
    ObjectLockRow,
    PlugRow,
    ProcessorRow,
    SecretRow,
    SocketRow,
)
from flowctl.state.db.traffic_tables import (
    GatheringRow,
    SlotRow,
    TaskEntryRow,
)
from flowctl.state.networks.apply_changes import new_version
from flowctl.state.networks.journal import follow_network
from flowctl.state.networks.project_files import ProjectFiles
from flowctl.state.records import tags
from flowctl.state.renames import renamed_copies, renamed_links
lazy from flowctl.state.networks import (
    deleted_networks,
    embedded_networks,
    flow_queries,
    name_changes,
    rollout_versions,
)


class Renaming(Repository):
    """New names for networks and processors, and the history of all names."""

    @reading
    def history(self) -> NameHistory:
        """Return all changes of names."""
        return name_changes.history(self.database)

    @reading
    def users(self, address: Address) -> list[str]:
        """Return the other networks that use a network (`shop/`) or a processor (`shop/price.`)."""
        linked = renamed_links.users(self.database, address)
        return sorted({*linked, *renamed_copies.users(self.database, address)})

    @writing
    def processor(self, network: str, old: str, new: str) -> None:
        """Rename a processor with its copies, sockets, plugs, deployments and waiting values.

        Raises:
            Conflict: the new name is in use, or the processor does not exist any more.
            Refused: it is a copy, or a network that the user cannot see uses it.
        """
        lock_desired_state(self.database)
        rollout_versions.refuse_renaming(self.database, network, old)
        copies = renamed_copies.copies(self.database, network, old, new)
        renamed_copies.check(self.database, network, old, copies)
        self._rename(network, old, new)
        for copy in copies:
            renamed_copies.follow(self.database, copy)
            self._rename(copy.network, copy.old, copy.new)
        for user in dict.fromkeys(copy.network for copy in copies):
            embedded_networks.renew_copies(self.database, user)  # their other plugs

    def _rename(self, network: str, old: str, new: str) -> None:
        where = exactly(ProcessorRow, network=network)
        processors = flow_queries.processors(self.database, *where)
        known: set[str] = {address_of(network, processor.name) for processor in processors}
        _check_names(known, "processor", address_of(network, old), address_of(network, new))

        renamed_links.rename(
            self.database,
            processor_address_prefix(network, old),
            processor_address_prefix(network, new),
        )

        plugs = flow_queries.plugs(self.database, PlugRow.network == network)
        for processor in processors:
            changed = renamed_processor(with_own_steps(processor.spec, network), old, new)
            self._processor(network, processor.spec, changed)

        sockets = next(processor.spec.sockets for processor in processors if processor.name == old)
        for socket in sockets:
            self._move_socket(network, socket.name, old, new)

        joins = wait_all_sockets(processor.spec for processor in processors)
        names = {}
        for plug in plugs:
            changed_plug = renamed_plug(plug.spec, old, new)
            name = kept_name(plug.spec, changed_plug, is_argument=plug.spec.target in joins)
            changed_plug = structs.replace(changed_plug, name=name)
            self._plug(network, plug.spec, changed_plug)
            names[plug.name] = plug_name(changed_plug)

        embedded_networks.follow_renaming(
            self.database,
            processor_address_prefix(network, old),
            processor_address_prefix(network, new),
            names,
        )
        self._follow_in_recipe(network, old, new, names)

        lock = exactly(ObjectLockRow, network=network, kind="processor", name=old)
        update(self.database, ObjectLockRow, lock, name=new)
        name_changes.follow_processor(self.database, network, old, new)
        if sockets:  # the plugs of a network that is used as a processor keep their queues
            name_changes.rename(
                self.database,
                processor_queue_prefix(network, old),
                processor_queue_prefix(network, new),
            )
        name_changes.confirm_names(self.database, network)

        record(self.database, "processor", new, "renamed", f"formerly {old}", network)
        bump_revision(self.database, network)

    def _move_socket(self, network: str, short_name: str, old: str, new: str) -> None:
        """Give a socket and its queue the new name of their processor."""
        values = {
            "name": socket_name(new, short_name),
            "queue": socket_queue(network, new, short_name),
        }
        where = exactly(SocketRow, network=network, name=socket_name(old, short_name))
        update(self.database, SocketRow, where, **values, **write_stamp(self.database))

    def _follow_in_recipe(self, network: str, old: str, new: str, plugs: Mapping[str, str]) -> None:
        where = exactly(NetworkRow, name=network)
        for comments, pages in select(
            self.database, [NetworkRow.comments, NetworkRow.pages], *where
        ):
            if comments or pages:
                update(
                    self.database,
                    NetworkRow,
                    where,
                    comments=renamed_comments(comments, old, new, plugs),
                    pages=renamed_pages(pages, old, new, plugs),
                )

    def _processor(self, network: str, spec: ProcessorSpec, changed: ProcessorSpec) -> None:
        if changed == spec:
            return
        values: dict[str, Any] = {"spec": structs.replace(changed, sockets=())}
        if changed.source != spec.source:
            values["generation"] = ProcessorRow.generation + 1
        if changed.name != spec.name:  # the database renames it in other tables, too
            values["name"] = changed.name
            # Earlier versions have no processor of this name.
            values["network_version"] = new_version(self.database, network, changed)
        where = exactly(ProcessorRow, network=network, name=spec.name)
        update(self.database, ProcessorRow, where, **values, **write_stamp(self.database))

    def _plug(self, network: str, spec: PlugSpec, changed: PlugSpec) -> None:
        if changed == spec:
            return
        was = plug_name(spec)
        name = plug_name(changed)
        values = {"name": name, "spec": changed, "queue": plug_queue(network, changed)}
        where = exactly(PlugRow, network=network, name=was)
        update(self.database, PlugRow, where, **values, **write_stamp(self.database))
        if name != was and not leaves_network(spec):
            name_changes.rename(
                self.database, named_queue(network, was), named_queue(network, name)
            )

    @writing
    def network(self, old: str, new: str, secrets: Sequence[Secret]) -> None:
        """Rename a network with everything in it.

        `secrets` are those of the network, encrypted for the new name.

        Raises:
            Conflict: the new name is in use, the network does not exist any more, or a secret
                changed.
            Refused: a network that the user cannot see uses it.
        """
        lock_desired_state(self.database)
        names = {name for (name,) in select(self.database, [NetworkRow.name])}
        _check_names(names, "network", old, new)
        rollout_versions.refuse_renaming(self.database, old)

        is_copy = bool(Environments(self.database).of(old))
        self.assign_environment(new, environment_in_name(new) if is_copy else "")
        follows_deleted = deleted_networks.close_records(self.database, new)

        renamed_links.rename(self.database, address_prefix(old), address_prefix(new))
        renamed_copies.rename_network(self.database, old, new)
        embedded_networks.follow_renaming(self.database, address_prefix(old), address_prefix(new))
        for processor in flow_queries.processors(
            self.database, *exactly(ProcessorRow, network=old)
        ):
            self._processor(old, processor.spec, with_own_steps(processor.spec, old))

        # The database renames it in the tables of its objects, too.
        where = exactly(NetworkRow, name=old)
        update(self.database, NetworkRow, where, name=new, **write_stamp(self.database))
        for table in (SocketRow, PlugRow):
            is_own = table.network == new
            name_changes.rename_in(
                self.database, table.queue, queue_prefix(old), queue_prefix(new), is_own
            )
        name_changes.rename(self.database, queue_prefix(old), queue_prefix(new))
        name_changes.confirm_names(self.database, new)

        self._move_entries(old, new, follows_deleted=follows_deleted)
        tags.rename_network(self.database, old, new)
        self._replace_secrets(new, secrets)
        follow_network(self.database, old, new)
        ProjectFiles(self.database).rename(old, new)

        record(self.database, "network", new, "renamed", f"formerly {old}", new)
        bump_revision(self.database, new)

    @writing
    def assign_environment(self, name: str, environment: str) -> None:
        """Store the environment of a name, in the transaction that gives it to a network.

        Raises:
            Refused: production uses the name of the copy, or rights in copies would cover
                production.
        """
        environments = Environments(self.database)
        if environments.of(name) == environment:
            return

        if environment:
            environments.unmark(name)
        elif logins := Accounts(self.database).with_pattern_for(name):
            raise Refused(
                f"{name} cannot be in production: "
                f"the name matches the copies of {first_of(logins)}",
                remedy="choose another name; "
                f"for a copy, apply with --environment {environment_in_name(name)}",
            )
        else:
            environments.mark(name)

    def _replace_secrets(self, network: str, secrets: Sequence[Secret]) -> None:
        """Store all secrets of a network with a new encryption, unless one changed meanwhile."""
        for secret in secrets:
            where = exactly(SecretRow, network=network, name=secret.name)
            where.append(SecretRow.version == secret.version)
            values = {"key_id": secret.key_id, "encrypted": secret.encrypted}
            if not update(self.database, SecretRow, where, **values):
                raise Conflict(f"secret {secret.name} was changed meanwhile", remedy="try again")
        if count(self.database, SecretRow, SecretRow.network == network) != len(secrets):
            raise Conflict("a secret was added meanwhile", remedy="try again")

    def _move_entries(self, old: str, new: str, *, follows_deleted: bool) -> None:
        delete(self.database, TaskEntryRow, TaskEntryRow.network == new)  # of a deleted network
        # With their own times, they would count as entries of that one.
        at = self.database.clock.now() if follows_deleted else TaskEntryRow.at
        update(self.database, TaskEntryRow, [TaskEntryRow.network == old], network=new, at=at)

    @writing
    def return_values(self, sockets: Sequence[QueueName]) -> int:
        """Send values joined under these former names back to their queues; return their number.

        Workers of 0.5.0 stored such values until they had read the new name of their socket.
        """
        lock_socket_names(self.database, is_changing=False)
        # An undo may have returned one of these names since the caller has read them.
        present = {name for (name,) in select(self.database, [SocketRow.queue])}
        sockets = [name for name in sockets if name not in present]

        values = [
            value
            for chunk in chunks(sockets)
            for value in load_values(
                self.database, SlotRow.socket.in_(chunk), is_confirmed(SlotRow.call_id)
            )
        ]
        if not values:
            return 0

        take(self.database, [call for call, _ in values])
        for chunk in chunks(sockets):
            delete(self.database, GatheringRow, GatheringRow.socket.in_(chunk))
        put(self.database, [(slot.message.id, _to_queue(slot)) for _, slot in values])
        return len(values)


def _to_queue(slot: Slot) -> Outgoing:
    """Return the message of a value for the queue that it came from."""
    plug = slot.message.plug
    network = network_of(slot.socket)
    return Outgoing(queue=named_queue(network, plug) if plug else slot.socket, message=slot.message)


def _check_names(known: set[str], kind: str, old: str, new: str) -> None:
    if old not in known:
        raise Conflict(f'{kind} "{old}" was deleted or renamed meanwhile', remedy="try again")
    if new in known:
        raise Conflict(f'{kind} "{new}" exists', remedy="choose another name")
