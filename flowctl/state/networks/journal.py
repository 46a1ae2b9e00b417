"""The journal of users' changes, written in the same transaction as the change.

An entry has the `differences` of the desired state, or the `shift` of messages between queues, and
an undo reverts these. A `shift` of `"null"` is JSON for none. A change of a recipe also makes a
version of its network; other entries have the version 0. The recipe of a version follows from the
present one and the later entries.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any

from msgspec import structs
from peewee import fn

from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.journal import (
    RECIPE_KINDS,
    DesiredState,
    Entry,
    Trash,
    reversed_differences,
)
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec, Processor, Task
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.networks.releases import ReleaseMark
from flowctl.model.states import Desired
from flowctl.state.db.database import Database, Repository, reading, snapshot, writing
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import (
    READ_ALL_FROM,
    bump_revision,
    delete,
    exactly,
    insert,
    load,
    lock_desired_state,
    select,
    update,
    within,
)
from flowctl.state.db.tables import NetworkRow, ProcessorRow, TaskRow
from flowctl.state.db.traffic_tables import JournalRow, TrashRow
from flowctl.state.networks.apply_changes import last_version, request_processor
from flowctl.state.networks.locks import (
    locks,
    refuse,
    refuse_locked,
    remove_lock,
    replace_locks,
    write_lock,
)
lazy from flowctl.state.networks import flow_queries, rollout_versions, version_commits


def expired_changes(database: Database, before: datetime, network: str = "") -> list[Any]:
    """Return the conditions for the entries (of a network) that are old enough to be deleted.

    The version that was in effect at that time is not: it was replaced later, or never.
    """
    where = [JournalRow.at < before, *within(JournalRow, network=network)]
    rest = JournalRow.select(JournalRow.network).where(
        JournalRow.version > 0, JournalRow.at >= before
    )
    newest = JournalRow.select(fn.MAX(JournalRow.id)).where(
        *where,
        JournalRow.version > 0,
        JournalRow.network.in_(rest) | JournalRow.network.in_(NetworkRow.select(NetworkRow.name)),
    )
    kept = [row[0] for row in database.rows(newest.group_by(JournalRow.network))]
    return [*where, JournalRow.id.not_in(kept)] if kept else where


def follow_network(database: Database, old: str, new: str) -> None:
    """Assign the changes of a renamed network to its new name.

    Its versions are numbered after those of a deleted network that had this name.
    """
    inside = exactly(JournalRow, network=old)
    last = last_version(database, new)
    are_versions = [*inside, JournalRow.version > 0]
    update(database, JournalRow, are_versions, network=new, version=JournalRow.version + last)
    update(database, JournalRow, inside, network=new)
    if last:
        is_copy = ProcessorRow.spec.cast("TEXT").contains('"original":{')
        declared = [ProcessorRow.network == new, ProcessorRow.network_version > 0, ~is_copy]
        update(
            database, ProcessorRow, declared, network_version=ProcessorRow.network_version + last
        )


def _is_version(entry: Entry) -> bool:
    return any(difference.kind in RECIPE_KINDS for difference in entry.differences)


def _number_of(entry: Entry) -> Any:
    """Return the query for the number of an entry that has just been written."""
    row: Any = JournalRow.alias()
    return row.select(row.id).where(row.batch == entry.batch).order_by(row.id.desc()).limit(1)


def _no_version(network: str, number: int) -> NotFound:
    remedy = f"flowctl versions {network} lists them"
    return NotFound("version", f"{network}@{number}", remedy=remedy)


class Journal(Repository):
    """Changes by users, and the trash that some of them created."""

    @writing
    def run_locked[T](self, work: Callable[[], T]) -> T:
        """Call `work` in one transaction, without concurrent changes of the desired state."""
        lock_desired_state(self.database)
        return work()

    @writing
    def keep[T](self, work: Callable[[], tuple[T, Entry | None]]) -> T:
        """Apply a change and write its entry in one transaction; `work` may be called repeatedly.

        Raises:
            Refused: another person locked an object that was changed; nothing takes effect.
        """
        lock_desired_state(self.database)
        held = locks(self.database)  # first: `work` may delete them
        value, entry = work()
        if entry is not None:
            self._refuse_locked(held, entry)
            self._insert(entry)
        return value

    @writing
    def add(self, entry: Entry, trash: Trash | None = None) -> int:
        """Write an entry with the trash queue it will fill, and return its number.

        Raises:
            Refused: another person locked the object.
        """
        self._refuse_locked(locks(self.database), entry)
        self._insert(entry)
        number = int(self.database.unlimited.rows(_number_of(entry))[0][0])
        if trash is not None:
            insert(self.database, TrashRow, [structs.asdict(trash) | {"entry": number}])
        return number

    @reading
    def check_locks(self, entry: Entry) -> None:
        """Refuse a change before it begins, if another person locked an object that it changes."""
        self._refuse_locked(locks(self.database), entry)

    def _refuse_locked(self, held: Sequence[Lock], entry: Entry) -> None:
        if held:
            changed = self.entry(entry.undoes).differences if entry.undoes else entry.differences
            refuse_locked(self.database, held, entry, changed)

    @writing
    def record_result(self, number: int, result: str, *, final: bool = False) -> None:
        """Write the result of a change; a `final` one cannot be undone."""
        values = {"result": result}
        if final:
            values["shift"] = "null"
        update(self.database, JournalRow, [JournalRow.id == number], **values)

    @writing
    def redone(self, number: int) -> None:
        """Record that a change of messages was repeated as another change."""
        where = [JournalRow.id == number]
        update(self.database, JournalRow, where, undone_by=0, shift="null")

    @reading
    def entry(self, number: int) -> Entry:
        """Return one entry.

        Raises:
            NotFound: there is none of this number.
        """
        entries = self._entries(JournalRow.id == number)
        if not entries:
            raise NotFound("change", str(number), remedy="flowctl history")
        return entries[0]

    @reading
    def entries(
        self,
        *,
        network: str = "",
        who: str = "",
        batch: str = "",
        versions: bool = False,
        before: int = 0,
        limit: int = 50,
    ) -> list[Entry]:
        """Return entries, newest first; with a number only those before it.

        With `versions`, return only changes that made a version of a network.
        """
        where = within(JournalRow, network=network, who=who, batch=batch)
        if versions:
            where.append(JournalRow.version > 0)
        if before:
            where.append(JournalRow.id < before)
        return self._entries(*where, limit=limit)

    @reading
    def checkouts(self, network: str, limit: int = 1000) -> list[Checkout]:
        """Return the git commits that a network has run, newest first."""
        return version_commits.recent(self.database, network, limit)

    @reading
    def releases(self, network: str) -> list[Entry]:
        """Return the versions of a network and its applies without changes, oldest first."""
        has_commit = (JournalRow.version > 0) | JournalRow.checkout.is_null(False)
        return self._entries(JournalRow.network == network, has_commit, limit=None)[::-1]

    @reading
    def release_marks(self, network: str, since: datetime) -> tuple[ReleaseMark, ...]:
        """Return when a network, or any, got its versions since a moment, oldest first."""
        where = JournalRow.at >= since, JournalRow.version > 0, *within(JournalRow, network=network)
        return tuple(load(self.database, ReleaseMark, JournalRow, *where, order=(JournalRow.at,)))

    @reading
    def live_checkout(self, network: str) -> Checkout | None:
        """Return the git commit that a network runs; None if it is unknown."""
        return version_commits.live(self.database, network)

    @snapshot
    def since_version(self, network: str, number: int) -> tuple[NetworkSpec | None, list[Entry]]:
        """Return a network (None if it is missing), and its recipe's changes from a version on.

        The newest change is first, and the one that made the version is last. All changes are
        returned for version 0, the network before the first change.

        Raises:
            NotFound: there is no such version, or a change after it has expired.
        """
        inside = JournalRow.network == network
        of_version = self._entries(inside, JournalRow.version == number) if number else []
        numbered = self._entries(inside, JournalRow.version > number, limit=None) + of_version
        # Changes that an earlier release stored have no number.
        since = JournalRow.version == 0, JournalRow.id > (of_version[0].id if of_version else 0)
        others = map(self._with_differences, self._entries(inside, *since, limit=None))
        changed = [*map(self._with_differences, numbered), *filter(_is_version, others)]

        def sort_key(entry: Entry) -> tuple[int, int]:
            earlier = (known.version for known in numbered if known.id < entry.id)
            return entry.version or max(earlier, default=number), entry.id

        changed.sort(key=sort_key, reverse=True)
        known = [entry.version for entry in changed if entry.version]
        first = number - len(of_version)
        # The versions must have no gap, or the recipe cannot be derived.
        if known != [*range(first + len(known), first, -1)] or not all(map(_is_version, changed)):
            raise _no_version(network, number)
        if number and not of_version:
            raise _no_version(network, number)
        return self._newest_spec(network), changed

    def _with_differences(self, entry: Entry) -> Entry:
        """Return an entry with its differences; an earlier release's undo gets its change's."""
        if entry.differences or not entry.undoes:
            return entry
        # Danger: an account could name a change of another network, whose code it may not read.
        same = JournalRow.id == entry.undoes, JournalRow.network == entry.network
        changed = next((undone.differences for undone in self._entries(*same)), ())
        if entry.action == "undo":
            changed = reversed_differences(changed)
        return structs.replace(entry, differences=changed)

    @reading
    def undone_entries(self, by: Sequence[int]) -> list[Entry]:
        """Return the entries that were undone by these and not repeated, newest first."""
        return self._entries(JournalRow.undone_by.in_(list(by)), limit=len(by))

    @reading
    def trash(self, before: datetime | None = None) -> list[Trash]:
        """Return the queues of purged messages, oldest first; with a time only older ones."""
        where = [] if before is None else [TrashRow.at < before]
        return load(self.database, Trash, TrashRow, *where, order=(TrashRow.at, TrashRow.queue))

    @writing
    def forget_trash(self, queues: Sequence[QueueName]) -> None:
        """Delete records of empty or deleted trash queues; their changes cannot be undone then."""
        for queue in queues:
            delete(self.database, TrashRow, TrashRow.queue == queue)

    @writing
    def expire(self, before: datetime, network: str = "") -> int:
        """Delete older entries (of a network) and return their number."""
        return delete(self.database, JournalRow, *expired_changes(self.database, before, network))

    @reading
    def desired_state(self, network: str) -> DesiredState | None:
        """Return everything that users can change in a network; None if it does not exist."""
        try:
            spec = declared_spec(flow_queries.spec(self.database, network))
        except NotFound:
            return None
        return structs.replace(self.settings(network), spec=spec)

    def _newest_spec(self, network: str) -> NetworkSpec | None:
        try:
            return rollout_versions.newest(self.database, network)
        except NotFound:
            return None

    @reading
    def settings(
        self, network: str, names: Sequence[str] = (), *, everything: bool = True
    ) -> DesiredState:
        """Return the settings of these processors, or of all; the spec of the network is empty.

        Without `everything` these are the requested status and gates, but no overrides and locks.
        """
        inside = exactly(ProcessorRow, network=network)
        replaced = [*exactly(TaskRow, network=network), TaskRow.code != ""]
        if 0 < len(names) < READ_ALL_FROM:
            inside.append(ProcessorRow.name.in_(list(names)))
            replaced.append(TaskRow.processor.in_(list(names)))

        processors = load(self.database, Processor, ProcessorRow, *inside)
        return DesiredState(
            spec=NetworkSpec(name=network),
            requested={processor.name: processor.requested_status for processor in processors},
            code=tuple(load(self.database, Task, TaskRow, *replaced)) if everything else (),
            gates={
                processor.name: "closed" if processor.closed else "open"
                for processor in processors
                if processor.spec.type is ProcessorType.GATE
            },
            locks=tuple(locks(self.database, network)) if everything else (),
        )

    @writing
    def restore(self, network: str, desired: DesiredState, present: DesiredState) -> None:
        """Restore requests, gates, overrides and locks of a network, after its spec."""
        lock_desired_state(self.database)
        columns = [ProcessorRow.name, ProcessorRow.requested_status]
        held = dict(select(self.database, columns, *exactly(ProcessorRow, network=network)))

        requested = {
            name: status
            for name, status in desired.requested.items()
            if held.get(name, Desired.REMOVED) not in (Desired.REMOVED, status)
            # A processor that the spec has just added or enabled stays paused with its network.
            and (status is not Desired.RUNNING or held[name] == present.requested.get(name))
        }

        gates = dict(desired.gates.items() - present.gates.items())
        stale = [task for task in present.code if task not in desired.code]
        fresh = [task for task in desired.code if task not in present.code]
        if not (requested or gates or stale or fresh or desired.locks != present.locks):
            return

        for name, status in requested.items():
            request_processor(self.database, network, name, status)
        for name, gate in gates.items():
            where = exactly(ProcessorRow, network=network, name=name)
            update(self.database, ProcessorRow, where, closed=gate == "closed")

        self._restore_code(network, stale, fresh)
        replace_locks(self.database, present.locks, desired.locks)
        bump_revision(self.database, network)

    @writing
    def lock(self, lock: Lock) -> None:
        """Lock a network or a processor; a present lock is replaced."""
        lock_desired_state(self.database)
        write_lock(self.database, lock)
        bump_revision(self.database)

    @writing
    def unlock(self, network: str, processor: str, who: str, *, force: bool = False) -> Lock | None:
        """Unlock a processor, or the network if the name is empty, and return the lock that it had.

        `force` also removes the lock of another person, if people share an account.

        Raises:
            Refused: another person locked the object.
        """
        lock_desired_state(self.database)
        present = next(
            (lock for lock in locks(self.database, network) if lock.name == processor), None
        )
        if present is None:
            return None
        if present.locked_by != who:
            refuse(self.database, [present], who, force=force)
        remove_lock(self.database, network, processor)
        bump_revision(self.database)
        return present

    def _insert(self, entry: Entry) -> None:
        row = structs.asdict(entry) | {"shift": encode(entry.shift)}
        del row["id"]
        if _is_version(entry):
            row["checkout"] = version_commits.of_new_version(self.database, entry)
            earlier: Any = JournalRow.alias()  # numbered in the statement, which saves a query
            number = earlier.select(fn.COALESCE(fn.MAX(earlier.version), 0) + 1)
            row["version"] = number.where(earlier.network == entry.network)
        insert(self.database, JournalRow, [row])
        if entry.undoes:
            undone = _number_of(entry) if entry.action == "undo" else 0
            update(self.database, JournalRow, [JournalRow.id == entry.undoes], undone_by=undone)

    def _restore_code(self, network: str, stale: Sequence[Task], fresh: Sequence[Task]) -> None:
        for task in (*(structs.replace(old, code="") for old in stale), *fresh):
            where = exactly(TaskRow, network=network, processor=task.processor, name=task.name)
            if not update(self.database, TaskRow, where, code=task.code) and task.code:
                insert(self.database, TaskRow, [structs.asdict(task) | {"network": network}])
        for name in {task.processor for task in (*stale, *fresh)}:
            where = exactly(ProcessorRow, network=network, name=name)
            update(self.database, ProcessorRow, where, restarts=ProcessorRow.restarts + 1)

    def _entries(self, *where: Any, limit: int | None = 1) -> list[Entry]:
        order = (JournalRow.id.desc(),)
        return load(self.database, Entry, JournalRow, *where, order=order, limit=limit)
