"""The store: access to the state database.

Importing this module and opening a store is cheap: peewee, the driver and the connection are loaded
at the first query. The driver is loaded first, as it decides what peewee may import.
"""

from collections.abc import Callable, Sequence
from typing import Any
lazy from pathlib import Path

from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.passwords import Candidates
from flowctl.base.forking import Lock
from flowctl.errors import Misconfigured, SchemaMismatch
lazy from flowctl.features.alerts.storage.alerts import Alerts
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.accounts.tokens import Tokens
lazy from flowctl.state.backends.connections import Connections
lazy from flowctl.state.backends.durability import Durability
lazy from flowctl.state.backends.postgres import PostgresDriver
lazy from flowctl.state.backends.replication import Replication
lazy from flowctl.state.backends.shared_postgres import SharedPostgresDriver
lazy from flowctl.state.backends.sqlite import SqliteDriver
lazy from flowctl.state.backup.backup_records import BackupRecords
lazy from flowctl.state.backup.dumps import Dumps
lazy from flowctl.state.backup.saved_folders import SavedFolders
lazy from flowctl.state.calls.approvals import Approvals
lazy from flowctl.state.calls.call_owners import CallOwners
lazy from flowctl.state.calls.call_rates import CallRates
lazy from flowctl.state.calls.call_samples import CallSamples
lazy from flowctl.state.calls.call_starts import CallStarts
lazy from flowctl.state.calls.calls import Calls
lazy from flowctl.state.calls.cancels import Cancels
lazy from flowctl.state.calls.canvas_deadlines import Deadlines
lazy from flowctl.state.calls.commit import Recorder
lazy from flowctl.state.calls.dropped_steps import DroppedSteps
lazy from flowctl.state.calls.failure_groups import FailureGroups
lazy from flowctl.state.calls.former_records import FormerQueues
lazy from flowctl.state.calls.held_calls import HeldCalls
lazy from flowctl.state.calls.joins import Joins
lazy from flowctl.state.calls.left_values import LeftValues
lazy from flowctl.state.calls.list_keys import ListKeys
lazy from flowctl.state.calls.list_values import ListValues
lazy from flowctl.state.calls.open_canvases import OpenCanvases
lazy from flowctl.state.calls.open_runs import OpenRuns
lazy from flowctl.state.calls.outbox import Outbox
lazy from flowctl.state.calls.parked import ParkedMessages
lazy from flowctl.state.calls.part_counts import PartCounts
lazy from flowctl.state.calls.partitions import Partitions
lazy from flowctl.state.calls.rate_starts import RateStarts
lazy from flowctl.state.calls.recent_failures import RecentFailures
lazy from flowctl.state.calls.restarted_keys import RestartedKeys
lazy from flowctl.state.calls.retried_calls import RetriedCalls
lazy from flowctl.state.calls.reused_keys import ReusedKeys
lazy from flowctl.state.calls.run_branches import RunBranches
lazy from flowctl.state.calls.run_search import RunSearch
lazy from flowctl.state.calls.runs import Runs
lazy from flowctl.state.calls.settlements import Settlements
lazy from flowctl.state.calls.silent_failures import SilentFailures
lazy from flowctl.state.calls.streams import Streams
lazy from flowctl.state.calls.successors import Successors
lazy from flowctl.state.calls.tag_requests import TagRequests
lazy from flowctl.state.calls.task_entries import TaskEntries
lazy from flowctl.state.calls.timers import Timers
lazy from flowctl.state.calls.unrun_calls import UnrunCalls
lazy from flowctl.state.calls.waits import Waits
lazy from flowctl.state.calls.worker_reports import WorkerReports
lazy from flowctl.state.db.change_notifications import ChangeListener
lazy from flowctl.state.db.copy_erasure import CopyErasure
lazy from flowctl.state.db.database import Database
lazy from flowctl.state.db.drivers import Topic
lazy from flowctl.state.db.environments import Environments
lazy from flowctl.state.db.network_scope import ScopedDatabase
lazy from flowctl.state.disk_space import DiskSpace
lazy from flowctl.state.fleet.agenda import Agendas
lazy from flowctl.state.fleet.backfills import Backfills
lazy from flowctl.state.fleet.due_records import DueRecords
lazy from flowctl.state.fleet.due_steps import DueSteps
lazy from flowctl.state.fleet.fleet import Fleets
lazy from flowctl.state.fleet.hosts import Hosts
lazy from flowctl.state.fleet.schedulers import Schedulers
lazy from flowctl.state.fleet.schedules import Schedules
lazy from flowctl.state.fleet.scheduling import Scheduling
lazy from flowctl.state.fleet.upgrades import Upgrades
lazy from flowctl.state.networks.flows import Flows
lazy from flowctl.state.networks.journal import Journal
lazy from flowctl.state.networks.library import Library
lazy from flowctl.state.networks.project_files import ProjectFiles
lazy from flowctl.state.networks.queue_parts import QueueParts
lazy from flowctl.state.networks.queue_traits import QueueTraits
lazy from flowctl.state.networks.rollouts import Rollouts
lazy from flowctl.state.networks.secret import Secrets
lazy from flowctl.state.networks.socket_reader import SocketReader
lazy from flowctl.state.records.call_totals import CallTotals
lazy from flowctl.state.records.events import Events
lazy from flowctl.state.records.learned_sends import LearnedSends
lazy from flowctl.state.records.retention import Retention
lazy from flowctl.state.records.stored_values import StoredValues
lazy from flowctl.state.records.tags import Tags
lazy from flowctl.state.renames.renaming import Renaming
lazy from flowctl.state.requests.requests import Requests
lazy from flowctl.state.requests.sent_messages import SentMessages
lazy from flowctl.state.schema import Schema, required_version


class _once[T]:  # noqa: N801 - used like `property`
    """A property that is computed at its first use, by one thread."""

    def __init__(self, make: Callable[[Any], T]) -> None:
        self._make = make

    def __set_name__(self, _owner: type, name: str) -> None:
        self._name = name

    def __get__(self, store: Store | Traffic, _owner: type) -> T:
        with store.opening:
            cached = store.__dict__
            if self._name not in cached:
                cached[self._name] = self._make(store)
            return cached[self._name]  # type: ignore[no-any-return]


def _repository[T](
    kind: Callable[[], Callable[[Database], T]], *, uses_peewee: bool = True
) -> _once[T]:
    """Return a property for a repository; `kind` returns its class, and thereby imports it.

    Those that a plain send needs do not import peewee for it.
    """

    def make(store: Store | Traffic) -> T:
        database = store._database  # noqa: SLF001
        if uses_peewee:
            _ = database.compiler  # first: the driver decides what peewee imports
        return kind()(database)

    return _once(make)


class Traffic:
    """The repositories of calls and their messages."""

    def __init__(self, database: Database, opening: Lock) -> None:
        self._database = database
        self.opening = opening

    recorder = _repository(lambda: Recorder)
    """Records the starts and outcomes of calls."""
    calls = _repository(lambda: Calls)
    """Recorded calls and their results."""
    rates = _repository(lambda: CallRates)
    """The throughput of sockets."""
    starts = _repository(lambda: CallStarts)
    """The starts of calls that must not start twice."""
    runs = _repository(lambda: Runs)
    """The state of runs."""
    run_search = _repository(lambda: RunSearch)
    """Runs by their unfinished work."""
    branches = _repository(lambda: RunBranches)
    """The calls of large runs, piece by piece."""
    parts = _repository(lambda: PartCounts)
    """The progress of their lists."""
    former_queues = _repository(lambda: FormerQueues)
    """Queues in which messages of 0.6.0 may wait."""
    outbox = _repository(lambda: Outbox)
    """Messages that the broker has not confirmed."""
    parked = _repository(lambda: ParkedMessages)
    """Dead letters, the trash, and messages without a consumer."""
    joins = _repository(lambda: Joins)
    """Values that wait in joins and gathers."""
    left_values = _repository(lambda: LeftValues)
    """Values that waited in a join when its socket was removed."""
    held = _repository(lambda: HeldCalls)
    """Calls that wait for their partition, their turn or a decision."""
    partitions = _repository(lambda: Partitions)
    """Decides which held call of a socket with a limit, `fair` or `debounce` runs next."""
    approvals = _repository(lambda: Approvals)
    """Decisions about the calls that approvals hold."""
    streams = _repository(lambda: Streams)
    """Values that streams have passed on."""
    entries = _repository(lambda: TaskEntries)
    """What the result backend for Celery stores beside the records of calls."""
    waits = _repository(lambda: Waits)
    """One view of held calls, values in joins and timers."""
    owners = _repository(lambda: CallOwners)
    """Which worker runs a call, and the messages of long calls."""
    canvases = _repository(lambda: OpenCanvases)
    """Canvases that have not ended, and the steps that they still need."""
    open_runs = _repository(lambda: OpenRuns)
    """Runs in which calls may yet run."""
    cancels = _repository(lambda: Cancels)
    """Cancelled calls, canvases and runs."""
    tag_requests = _repository(lambda: TagRequests)
    """Cancellations and deletions by tags that are not complete yet."""
    keys = _repository(lambda: ReusedKeys)
    """Keys that are used again after a cancellation."""
    list_keys = _repository(lambda: ListKeys)
    """Keys that are used for lists of values."""
    list_values = _repository(lambda: ListValues)
    """The values that the lists with one key have had."""
    restarts = _repository(lambda: RestartedKeys)
    """Keys that start again after a failure or a cancellation, if the send requests that."""
    settlements = _repository(lambda: Settlements)
    """Which failures were retried, replayed, restarted or given up."""
    successors = _repository(lambda: Successors)
    """Stores the new runs of restarts and replays."""
    retries = _repository(lambda: RetriedCalls)
    """Reopens calls whose messages are sent again."""
    recent_failures = _repository(lambda: RecentFailures)
    silent_failures = _repository(lambda: SilentFailures)
    """Finds failed calls without a dead letter."""
    deadlines = _repository(lambda: Deadlines)
    """The deadlines of parts of compositions."""
    dropped_steps = _repository(lambda: DroppedSteps)
    """Steps that wait for a worker, although their part is closed."""
    unrun_calls = _repository(lambda: UnrunCalls)
    """Ends calls that no worker records."""

    def preload(self) -> None:
        """Import all repositories now instead of at their first use."""
        for name, member in vars(Traffic).items():
            if isinstance(member, _once):
                getattr(self, name)


def open_store(
    url: str,
    *,
    clock: Clock | None = None,
    passwords: Candidates = tuple,
    shared: Path | None = None,
) -> Store:
    """Return the store at a URL; it connects at its first use, and never migrates automatically.

    Workers with the same folder `shared` use the same connections to Postgres, and leave the last
    ones of the server to daemons and commands.

    Raises:
        Misconfigured: the URL is not supported.
    """
    if url.partition(":")[0] not in {"sqlite", "postgresql", "postgres"}:
        raise Misconfigured(
            f'"{url.partition(":")[0]}" is not a supported kind of database',
            remedy="begin the URL with sqlite:// or postgresql://",
        )
    return Store(url, clock or SystemClock(), passwords, shared=shared)


class Store:
    """All repositories of one database; thread-safe.

    All methods raise `StateUnavailable` if the database does not answer, and `SchemaMismatch` if it
    is not migrated.
    """

    def __init__(
        self, url: str, clock: Clock, passwords: Candidates = tuple, *, shared: Path | None = None
    ) -> None:
        self.opening = Lock()
        self._url = url
        self._clock = clock
        self._passwords = passwords
        self._shared = shared
        self._limited: dict[tuple[tuple[str, ...], bool], Store] = {}

    flows = _repository(lambda: Flows)
    """The desired state: networks, processors, sockets, plugs."""
    sockets = _repository(lambda: SocketReader, uses_peewee=False)
    """Sockets with their tasks."""
    rollouts = _repository(lambda: Rollouts)
    """New versions that run beside the previous ones."""
    fleet = _repository(lambda: Fleets)
    """Nodes, agents, deployments, workers."""
    upgrades = _repository(lambda: Upgrades)
    """Requests to replace the workers of an earlier release."""
    hosts = _repository(lambda: Hosts)
    """The hosts of `flowctl host`, with their SSH addresses."""
    backups = _repository(lambda: BackupRecords)
    """The last good backups."""
    saved_folders = _repository(lambda: SavedFolders)
    """Copies of the folders in which tasks keep their files."""
    schedulers = _repository(lambda: Schedulers)
    """The leading scheduler and the standbys."""
    worker_reports = _repository(lambda: WorkerReports)
    """The cancellations and plugs that each worker has read, and its release."""
    timers = _repository(lambda: Timers)
    """Messages that wait for a delay or a retry."""
    agenda = _repository(lambda: Agendas)
    """When the scheduler next has something to do."""
    rate_starts = _repository(lambda: RateStarts)
    """The last start within each slow `rate`."""
    queue_parts = _repository(lambda: QueueParts, uses_peewee=False)
    """The parts of queues for priorities and for changed limits."""
    queue_traits = _repository(lambda: QueueTraits)
    """The priorities and expiries that senders have used in each queue."""
    replication = _repository(lambda: Replication)
    """The state of the Postgres servers and their standbys."""
    durability = _repository(lambda: Durability)
    """What a commit waits for."""
    events = _repository(lambda: Events)
    """Recorded events."""
    tags = _repository(lambda: Tags)
    """Tags of runs."""
    call_totals = _repository(lambda: CallTotals)
    """Numbers of ended calls by processor."""
    call_samples = _repository(lambda: CallSamples)
    """Random samples of recorded calls."""
    failure_groups = _repository(lambda: FailureGroups)
    """Numbers of failed calls by socket and exception."""
    learned_sends = _repository(lambda: LearnedSends)
    """Which socket sends to which."""
    schedules = _repository(lambda: Schedules)
    """Declared and run-time schedules."""
    scheduling = _repository(lambda: Scheduling)
    """Lease of the leader, fired schedules, samples."""
    due_records = _repository(lambda: DueRecords)
    """The outcome of each due time or period."""
    due_steps = _repository(lambda: DueSteps)
    """The tasks in the run of a due time."""
    backfills = _repository(lambda: Backfills)
    """Requests to run past due times."""
    journal = _repository(lambda: Journal)
    """Changes by users."""
    alerts = _repository(lambda: Alerts)
    """Raised alerts and their rules."""
    requests = _repository(lambda: Requests)
    """Requests to agents, workers and the scheduler, and their responses."""
    renaming = _repository(lambda: Renaming)
    """New names for networks and processors, and the history of all names."""
    retention = _repository(lambda: Retention)
    """Retention times."""
    values = _repository(lambda: StoredValues)
    """Large values that messages refer to, and their stores."""
    dumps = _repository(lambda: Dumps)
    """Dumps of all tables."""
    sent_messages = _repository(lambda: SentMessages)
    """Messages that are sent while a backup is made."""
    erasure = _repository(lambda: CopyErasure)
    """What deleted copies in environments have left."""
    environments = _repository(lambda: Environments, uses_peewee=False)
    """Which networks are copies."""
    secrets = _repository(lambda: Secrets)
    """Encrypted secrets of functions."""
    project_files = _repository(lambda: ProjectFiles)
    """The files of uploaded projects."""
    library = _repository(lambda: Library)
    """Library entries that users added."""
    tokens = _repository(lambda: Tokens)
    """Tokens of the HTTP API."""
    accounts = _repository(lambda: Accounts, uses_peewee=False)
    """Accounts that the server authenticates."""
    connections = _repository(lambda: Connections)
    """The connections that the server allows."""
    disk_space = _repository(lambda: DiskSpace)
    """The unused space in a database file."""
    _schema = _repository(lambda: Schema)
    _versions = _repository(lambda: Schema, uses_peewee=False)
    """The same, only for reading the version of the schema and the revision."""

    @_once
    def traffic(self) -> Traffic:
        """Calls, results, outbox, joins and cancellations."""
        return Traffic(self._database, self.opening)

    def limit_to(self, networks: Sequence[str], *, hides_logins: bool = True) -> Store:
        """Return a store with the same connections that finds only objects of these networks.

        Agents, hosts and schedulers belong to no network and are found. Accounts and tokens are
        found only without `hides_logins`.
        """
        _ = self._database.compiler  # first: the driver decides what peewee imports

        scope = tuple(sorted(networks)), hides_logins
        if scope not in self._limited:
            limited = Store(self._url, self._clock)
            limited.__dict__["_database"] = ScopedDatabase(self._database.unlimited, *scope)
            limited.__dict__["environments"] = self.environments  # with the marks that it has read
            self._limited[scope] = limited
        return self._limited[scope]

    def migrate(self) -> list[str]:
        """Apply pending migrations and return their names.

        Raises:
            SchemaMismatch: the database is newer than this program.
            Refused: daemons or workers run that could not use the migrated database.
        """
        return self._schema.migrate()

    def check_migratable(self) -> None:
        """Raise `Refused` while daemons or workers run that could not use the migrated database."""
        self._schema.refuse_old_processes()

    def schema(self) -> tuple[int, int]:
        """Return the present schema version (0: none) and the required one."""
        try:
            return self._versions.version()
        except SchemaMismatch as error:
            return error.found, error.required

    def older_networks(self, version: int) -> list[str]:
        """Return the networks that existed before the migration to a version of the schema."""
        return self._schema.older_networks(version)

    def age_at(self, version: int) -> float | None:
        """Return the age of the database at a migration, in seconds; None if that is pending."""
        return self._schema.age_at(version)

    def check_schema(self) -> None:
        """Check that the schema version fits this program.

        Raises:
            SchemaMismatch: it does not.
        """
        present, required = self.schema()
        if present != required:
            raise SchemaMismatch(present, required)

    def prepare_decoders(self) -> None:
        """Make the decoders of stored values now, not at their first use; needs no connection."""
        self._schema.prepare_decoders()

    def check_compatible(self) -> None:
        """Check the schema version for a daemon or sender, which also works on a later one.

        Raises:
            SchemaMismatch: the schema is older, or a later migration excludes this program.
        """
        try:
            self.check_schema()
        except SchemaMismatch as error:
            if error.found < error.required or not self._versions.is_compatible():
                raise

    def revision(self) -> int:
        """Return a number that increases with every change of the desired state."""
        return self._versions.revision()

    def listen(
        self, act: Callable[[], None], on_due: Callable[[], None] | None = None
    ) -> ChangeListener:
        """Call `act` in a separate thread soon after each change that `revision` counts.

        `on_due` is called in the same way when `agenda` has a new entry. Both are also
        called when listening starts or fails, and must return quickly. Close the returned object
        to stop.
        """
        acts = {Topic.CHANGE: act} | ({Topic.DUE: on_due} if on_due else {})
        listener = ChangeListener(self._database.driver, acts)
        listener.start()
        return listener

    def check(self, *, is_thorough: bool = False) -> str:
        """Return one line that describes the database, after it has answered.

        A large file of SQLite is checked for damage only if `is_thorough`.
        """
        return self._schema.describe(is_thorough=is_thorough)

    def refresh_clock(self) -> None:
        """Set the clock of the store to that of the server, which may just have jumped."""
        self._database.refresh_clock()

    def check_writable(self) -> None:
        """Check that changes can be recorded now.

        Raises:
            StateUnavailable: the database is locked, read-only or full.
        """
        self._schema.touch()

    @property
    def lost_at(self) -> float | None:
        """The monotonic time since which the server is unreachable; None while it answers."""
        return self._database.lost_at

    @property
    def last_lost_at(self) -> float:
        """The last monotonic time at which the server was unreachable; -inf if it never was."""
        return self._database.last_lost_at

    def dump(self) -> dict[str, Any]:
        """Return all tables as lists of rows of plain JSON values."""
        return self._schema.dump()

    def drop(self) -> None:
        """Drop all tables."""
        self._schema.drop()

    def close(self) -> None:
        """Close all connections; the store reconnects at its next use."""
        if "_database" in self.__dict__:
            self._database.close()

    @_once
    def _database(self) -> Database:
        driver: Any
        if self._url.startswith("sqlite:"):
            driver = SqliteDriver(self._url)
        else:
            driver = PostgresDriver(self._url, self._passwords, is_worker=bool(self._shared))
            if self._shared:
                driver = SharedPostgresDriver(self._url, driver, self._shared)
        return Database(driver, self._clock, required_version)
