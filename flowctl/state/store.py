"""The store: access to the state database.

Importing this module and opening a store is cheap: peewee, the driver and the connection are loaded
at the first query. The driver is loaded first, as it decides what peewee may import.
"""

from collections.abc import Callable, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any

from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.passwords import Candidates
from flowctl.base.forking import Lock
from flowctl.errors import Misconfigured, SchemaMismatch
lazy from flowctl.state.backends.postgres import PostgresDriver
lazy from flowctl.state.backends.shared_postgres import SharedPostgresDriver
lazy from flowctl.state.backends.sqlite import SqliteDriver
lazy from flowctl.state.db.change_notifications import ChangeListener
lazy from flowctl.state.db.database import Database
lazy from flowctl.state.db.network_scope import ScopedDatabase
lazy from flowctl.state.schema import required_version

if TYPE_CHECKING:
    from pathlib import Path

    from flowctl.features.alerts.storage.alerts import Alerts
    from flowctl.state.accounts.accounts import Accounts
    from flowctl.state.accounts.tokens import Tokens
    from flowctl.state.backends.connections import Connections
    from flowctl.state.backends.durability import Durability
    from flowctl.state.backends.replication import Replication
    from flowctl.state.backup.backup_records import BackupRecords
    from flowctl.state.backup.dumps import Dumps
    from flowctl.state.calls.approvals import Approvals
    from flowctl.state.calls.call_owners import CallOwners
    from flowctl.state.calls.call_rates import CallRates
    from flowctl.state.calls.call_samples import CallSamples
    from flowctl.state.calls.call_starts import CallStarts
    from flowctl.state.calls.calls import Calls
    from flowctl.state.calls.cancels import Cancels
    from flowctl.state.calls.canvas_deadlines import Deadlines
    from flowctl.state.calls.commit import Recorder
    from flowctl.state.calls.dropped_steps import DroppedSteps
    from flowctl.state.calls.failure_groups import FailureGroups
    from flowctl.state.calls.former_records import PreviousQueues
    from flowctl.state.calls.held_calls import HeldCalls
    from flowctl.state.calls.joins import Joins
    from flowctl.state.calls.left_values import LeftValues
    from flowctl.state.calls.open_canvases import OpenCanvases
    from flowctl.state.calls.outbox import Outbox
    from flowctl.state.calls.part_counts import PartCounts
    from flowctl.state.calls.partitions import Partitions
    from flowctl.state.calls.recent_failures import RecentFailures
    from flowctl.state.calls.restarted_keys import RestartedKeys
    from flowctl.state.calls.retried_calls import RetriedCalls
    from flowctl.state.calls.reused_keys import ReusedKeys
    from flowctl.state.calls.run_branches import RunBranches
    from flowctl.state.calls.run_search import RunSearch
    from flowctl.state.calls.runs import Runs
    from flowctl.state.calls.settlements import Settlements
    from flowctl.state.calls.silent_failures import SilentFailures
    from flowctl.state.calls.streams import Streams
    from flowctl.state.calls.successors import Successors
    from flowctl.state.calls.tag_requests import TagRequests
    from flowctl.state.calls.task_entries import TaskEntries
    from flowctl.state.calls.timers import Timers
    from flowctl.state.calls.unrun_calls import UnrunCalls
    from flowctl.state.calls.waits import Waits
    from flowctl.state.calls.worker_reports import WorkerReports
    from flowctl.state.db.copy_erasure import CopyErasure
    from flowctl.state.db.environments import Environments
    from flowctl.state.disk_space import DiskSpace
    from flowctl.state.fleet.fleet import Fleets
    from flowctl.state.fleet.hosts import Hosts
    from flowctl.state.fleet.schedulers import Schedulers
    from flowctl.state.fleet.schedules import Schedules
    from flowctl.state.fleet.scheduling import Scheduling
    from flowctl.state.fleet.upgrades import Upgrades
    from flowctl.state.networks.flows import Flows
    from flowctl.state.networks.journal import Journal
    from flowctl.state.networks.library import Library
    from flowctl.state.networks.project_files import ProjectFiles
    from flowctl.state.networks.queue_traits import QueueTraits
    from flowctl.state.networks.rollouts import Rollouts
    from flowctl.state.networks.secret import Secrets
    from flowctl.state.networks.socket_reader import SocketReader
    from flowctl.state.records.call_totals import CallTotals
    from flowctl.state.records.events import Events
    from flowctl.state.records.learned_sends import LearnedSends
    from flowctl.state.records.retention import Retention
    from flowctl.state.records.stored_values import StoredValues
    from flowctl.state.records.tags import Tags
    from flowctl.state.renames.renaming import Renaming
    from flowctl.state.requests.requests import Requests
    from flowctl.state.requests.sent_messages import SentMessages
    from flowctl.state.schema import Schema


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


def _repository(module: str, name: str, *, uses_peewee: bool = True) -> Any:
    """Return a property for the repository of this name, which is imported at its first use.

    Those that a plain send needs do not import peewee for it.
    """

    def make(store: Store | Traffic) -> Any:
        database = store._database  # noqa: SLF001
        if uses_peewee:
            _ = database.compiler  # first: the driver decides what peewee imports
        return getattr(import_module(f"flowctl.{module}"), name)(database)

    return _once(make)


class Traffic:
    """The repositories of calls and their messages."""

    def __init__(self, database: Database, opening: Lock) -> None:
        self._database = database
        self.opening = opening

    recorder: Recorder = _repository("state.calls.commit", "Recorder")
    """Records the starts and outcomes of calls."""
    calls: Calls = _repository("state.calls.calls", "Calls")
    """Recorded calls and their results."""
    rates: CallRates = _repository("state.calls.call_rates", "CallRates")
    """The throughput of sockets."""
    starts: CallStarts = _repository("state.calls.call_starts", "CallStarts")
    """The starts of calls that must not start twice."""
    runs: Runs = _repository("state.calls.runs", "Runs")
    """The state of runs."""
    run_search: RunSearch = _repository("state.calls.run_search", "RunSearch")
    """Runs by their unfinished work."""
    branches: RunBranches = _repository("state.calls.run_branches", "RunBranches")
    """The calls of large runs, piece by piece."""
    parts: PartCounts = _repository("state.calls.part_counts", "PartCounts")
    """The progress of their lists."""
    previous_queues: PreviousQueues = _repository("state.calls.former_records", "PreviousQueues")
    """Queues in which messages of 0.6.0 may wait."""
    outbox: Outbox = _repository("state.calls.outbox", "Outbox")
    """Messages that the broker has not confirmed."""
    joins: Joins = _repository("state.calls.joins", "Joins")
    """Values that wait in joins and gathers."""
    left_values: LeftValues = _repository("state.calls.left_values", "LeftValues")
    """Values that waited in a join when its socket was removed."""
    held: HeldCalls = _repository("state.calls.held_calls", "HeldCalls")
    """Calls that wait for their partition, their turn or a decision."""
    partitions: Partitions = _repository("state.calls.partitions", "Partitions")
    """Decides which held call of a socket with a limit, `fair` or `debounce` runs next."""
    approvals: Approvals = _repository("state.calls.approvals", "Approvals")
    """Decisions about the calls that approvals hold."""
    streams: Streams = _repository("state.calls.streams", "Streams")
    """Values that streams have passed on."""
    entries: TaskEntries = _repository("state.calls.task_entries", "TaskEntries")
    """What the result backend for Celery stores beside the records of calls."""
    waits: Waits = _repository("state.calls.waits", "Waits")
    """One view of held calls, values in joins and timers."""
    owners: CallOwners = _repository("state.calls.call_owners", "CallOwners")
    """Which worker runs a call, and the messages of long calls."""
    canvases: OpenCanvases = _repository("state.calls.open_canvases", "OpenCanvases")
    """Canvases that have not ended, and the steps that they still need."""
    cancels: Cancels = _repository("state.calls.cancels", "Cancels")
    """Cancelled calls, canvases and runs."""
    tag_requests: TagRequests = _repository("state.calls.tag_requests", "TagRequests")
    """Cancellations and deletions by tags that are not complete yet."""
    keys: ReusedKeys = _repository("state.calls.reused_keys", "ReusedKeys")
    """Keys that are used again after a cancellation."""
    restarts: RestartedKeys = _repository("state.calls.restarted_keys", "RestartedKeys")
    """Keys that start again after a failure or a cancellation, if the send requests that."""
    settlements: Settlements = _repository("state.calls.settlements", "Settlements")
    """Which failures were retried, replayed, restarted or given up."""
    successors: Successors = _repository("state.calls.successors", "Successors")
    """Stores the new runs of restarts and replays."""
    retries: RetriedCalls = _repository("state.calls.retried_calls", "RetriedCalls")
    """Reopens calls whose messages are sent again."""
    recent_failures: RecentFailures = _repository("state.calls.recent_failures", "RecentFailures")
    silent_failures: SilentFailures = _repository("state.calls.silent_failures", "SilentFailures")
    """Finds failed calls without a dead letter."""
    deadlines: Deadlines = _repository("state.calls.canvas_deadlines", "Deadlines")
    """The deadlines of parts of compositions."""
    dropped_steps: DroppedSteps = _repository("state.calls.dropped_steps", "DroppedSteps")
    """Steps that wait for a worker, although their part is closed."""
    unrun_calls: UnrunCalls = _repository("state.calls.unrun_calls", "UnrunCalls")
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

    flows: Flows = _repository("state.networks.flows", "Flows")
    """The desired state: networks, processors, sockets, plugs."""
    sockets: SocketReader = _repository(
        "state.networks.socket_reader", "SocketReader", uses_peewee=False
    )
    """Sockets with their tasks."""
    rollouts: Rollouts = _repository("state.networks.rollouts", "Rollouts")
    """New versions that run beside the previous ones."""
    fleet: Fleets = _repository("state.fleet.fleet", "Fleets")
    """Nodes, agents, deployments, workers."""
    upgrades: Upgrades = _repository("state.fleet.upgrades", "Upgrades")
    """Requests to replace the workers of an earlier release."""
    hosts: Hosts = _repository("state.fleet.hosts", "Hosts")
    """The hosts of `flowctl host`, with their SSH addresses."""
    backups: BackupRecords = _repository("state.backup.backup_records", "BackupRecords")
    """The last good backups."""
    schedulers: Schedulers = _repository("state.fleet.schedulers", "Schedulers")
    """The leading scheduler and the standbys."""
    worker_reports: WorkerReports = _repository("state.calls.worker_reports", "WorkerReports")
    """The cancellations and plugs that each worker has read, and its release."""
    timers: Timers = _repository("state.calls.timers", "Timers")
    """Messages that wait for a delay or a retry."""
    queue_traits: QueueTraits = _repository("state.networks.queue_traits", "QueueTraits")
    """The priorities and expiries that senders have used in each queue."""
    replication: Replication = _repository("state.backends.replication", "Replication")
    """The state of the Postgres servers and their standbys."""
    durability: Durability = _repository("state.backends.durability", "Durability")
    """What a commit waits for."""
    events: Events = _repository("state.records.events", "Events")
    """Recorded events."""
    tags: Tags = _repository("state.records.tags", "Tags")
    """Tags of runs."""
    call_totals: CallTotals = _repository("state.records.call_totals", "CallTotals")
    """Numbers of ended calls by processor."""
    call_samples: CallSamples = _repository("state.calls.call_samples", "CallSamples")
    """Random samples of recorded calls."""
    failure_groups: FailureGroups = _repository("state.calls.failure_groups", "FailureGroups")
    """Numbers of failed calls by socket and exception."""
    learned_sends: LearnedSends = _repository("state.records.learned_sends", "LearnedSends")
    """Which socket sends to which."""
    schedules: Schedules = _repository("state.fleet.schedules", "Schedules")
    """Declared and run-time schedules."""
    scheduling: Scheduling = _repository("state.fleet.scheduling", "Scheduling")
    """Lease of the leader, fired schedules, samples."""
    journal: Journal = _repository("state.networks.journal", "Journal")
    """Changes by users."""
    alerts: Alerts = _repository("features.alerts.storage.alerts", "Alerts")
    """Raised alerts and their rules."""
    requests: Requests = _repository("state.requests.requests", "Requests")
    """Requests to agents, workers and the scheduler, and their responses."""
    renaming: Renaming = _repository("state.renames.renaming", "Renaming")
    """New names for networks and processors, and the history of all names."""
    retention: Retention = _repository("state.records.retention", "Retention")
    """Retention times."""
    values: StoredValues = _repository("state.records.stored_values", "StoredValues")
    """Large values that messages refer to, and their stores."""
    dumps: Dumps = _repository("state.backup.dumps", "Dumps")
    """Dumps of all tables."""
    sent_messages: SentMessages = _repository("state.requests.sent_messages", "SentMessages")
    """Messages that are sent while a backup is made."""
    erasure: CopyErasure = _repository("state.db.copy_erasure", "CopyErasure")
    """What deleted copies in environments have left."""
    environments: Environments = _repository(
        "state.db.environments", "Environments", uses_peewee=False
    )
    """Which networks are copies."""
    secrets: Secrets = _repository("state.networks.secret", "Secrets")
    """Encrypted secrets of functions."""
    project_files: ProjectFiles = _repository("state.networks.project_files", "ProjectFiles")
    """The files of uploaded projects."""
    library: Library = _repository("state.networks.library", "Library")
    """Library entries that users added."""
    tokens: Tokens = _repository("state.accounts.tokens", "Tokens")
    """Tokens of the HTTP API."""
    accounts: Accounts = _repository("state.accounts.accounts", "Accounts", uses_peewee=False)
    """Accounts that the server authenticates."""
    connections: Connections = _repository("state.backends.connections", "Connections")
    """The connections that the server allows."""
    disk_space: DiskSpace = _repository("state.disk_space", "DiskSpace")
    """The unused space in a database file."""
    _schema: Schema = _repository("state.schema", "Schema")
    _versions: Schema = _repository("state.schema", "Schema", uses_peewee=False)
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

    def listen(self, act: Callable[[], None]) -> ChangeListener:
        """Call `act` in a separate thread soon after each change that `revision` counts.

        It is also called when listening starts, and must return quickly. Close the returned object
        to stop.
        """
        listener = ChangeListener(self._database.driver, act)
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
