"""The tables as peewee models.

Columns have the names of the fields they store, so a row becomes a value by name. The models are
not bound to a database: each query runs on the store that received it. Keys, references and indexes
are declared only in migrations/. A table is defined after those that it refers to.

The values of the same names in `flowctl/model` explain most columns: `Processor` those of
`ProcessorRow`.
"""

import re

from peewee import (
    BigIntegerField,
    BooleanField,
    CompositeKey,
    DoubleField,
    Field,
    Model,
    TextField,
)

from flowctl.model.cluster.access import Right, Role
from flowctl.model.cluster.fleet import CallReport, Resources
from flowctl.model.cluster.journal import Difference
from flowctl.model.cluster.rollouts import RolloutState
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import (
    AgentSpec,
    Argument,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.pages import Page
from flowctl.model.states import (
    AgentStatus,
    DeploymentStatus,
    Desired,
    ProcessorStatus,
    WorkerStatus,
)
from flowctl.state.db.fields import (
    BytesColumn,
    EnumColumn,
    JsonColumn,
    ProcessorSpecColumn,
    SocketSpecColumn,
    TextColumn,
    TimeColumn,
)


def _name_of(table: type[Model]) -> str:
    return re.sub(r"\B(?=[A-Z])", "_", table.__name__.removesuffix("Row")).lower()


class Table(Model):
    """Base class of all tables; `AgentSpecRow` is the table `agent_spec`."""

    class Meta:
        table_function = _name_of
        primary_key = False  # or peewee would copy an implicit one for each table


class CounterRow(Table):
    """Numbers by name.

    They are the `revision` of the desired state, pauses of sockets (`paused/`), totals of calls
    (`calls/`), learned sends (`sends/`) and the positions of the readers of events.
    """

    name = TextField(primary_key=True)
    value = BigIntegerField()


class TokenRow(Table):
    """Tokens of the HTTP API."""

    name = TextField(primary_key=True)
    digest = TextField()
    role = EnumColumn(Role)
    networks = JsonColumn(tuple[str, ...])
    created_by = TextColumn()
    created_at = TimeColumn()
    expires_at = TimeColumn(null=True)
    sockets = JsonColumn(tuple[str, ...])


class AccountRow(Table):
    """Accounts at the database server and the broker."""

    name = TextField(primary_key=True)
    role = EnumColumn(Role)
    networks = JsonColumn(tuple[str, ...])
    granted = JsonColumn(tuple[Right, ...])
    revoked = JsonColumn(tuple[Right, ...])
    hides_payloads = BooleanField()
    created_by = TextColumn()
    created_at = TimeColumn()
    sockets = JsonColumn(tuple[str, ...])


class SecretKeyRow(Table):
    """Public keys with which secrets are encrypted."""

    id = TextField(primary_key=True)
    public_key = TextField()
    created_at = TimeColumn()


def _record_columns() -> tuple[TextField, TextField, TextField, TimeColumn, TimeColumn]:
    """Return the columns of every recorded object; peewee copies inherited ones slowly at start."""
    return TextField(), TextField(), TextField(), TimeColumn(), TimeColumn()


class NetworkRow(Table):
    """Networks."""

    id, name, receipt, created_at, updated_at = _record_columns()
    revision = BigIntegerField()
    strategy = TextField()
    recipe = TextColumn()
    description = TextColumn()
    comments = JsonColumn(tuple[Comment, ...])
    pages = JsonColumn(tuple[Page, ...])


class AgentSpecRow(Table):
    """Agents declared in recipes."""

    network = TextField()
    name = TextField()
    spec = JsonColumn(AgentSpec)

    class Meta:
        primary_key = CompositeKey("network", "name")


class SecretRow(Table):
    """Secrets of functions, encrypted."""

    network = TextField()
    name = TextField()
    key_id = TextField()
    encrypted = TextField()
    version = BigIntegerField()
    updated_by = TextColumn()
    updated_at = TimeColumn()
    fingerprint = TextField()

    class Meta:
        primary_key = CompositeKey("network", "name")


class ProjectBlobRow(Table):
    """Files and folders of uploaded projects, compressed."""

    network = TextField()
    digest = TextField()
    content = BytesColumn()

    class Meta:
        primary_key = CompositeKey("network", "digest")


class ObjectLockRow(Table):
    """Networks and processors that only one person may change."""

    network = TextField()
    kind = TextField()
    name = TextField()
    reason = TextColumn()
    locked_by = TextColumn()
    locked_at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("network", "kind", "name")


class LibraryRow(Table):
    """Versions of library entries."""

    name = TextField()
    version = BigIntegerField()
    description = TextColumn()
    recipe = JsonColumn(NetworkSpec)
    created_by = TextColumn()
    created_at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("name", "version")


class ProcessorRow(Table):
    """Processors; `spec` contains no sockets, which have separate rows."""

    id, name, receipt, created_at, updated_at = _record_columns()
    network = TextField()
    spec = ProcessorSpecColumn(ProcessorSpec)
    generation = BigIntegerField()
    restarts = BigIntegerField()
    network_version = BigIntegerField(default=0)
    requested_status = EnumColumn(Desired)
    status = EnumColumn(ProcessorStatus)
    error = TextColumn()
    deployed_concurrency = BigIntegerField(column_name="deployed_cpus")
    running_concurrency = BigIntegerField(column_name="running_cpus")
    closed = BooleanField()
    rollout = TextField(default="")
    stable = ProcessorSpecColumn(ProcessorSpec, null=True)
    """During a rollout, the previous `spec`; else null."""


class RolloutRow(Table):
    """Rollouts."""

    id = TextField(primary_key=True)
    network = TextField()
    state = EnumColumn(RolloutState)
    reason = TextColumn()
    share = DoubleField()
    within = DoubleField()
    version = BigIntegerField()
    previous = JsonColumn(dict[str, int])
    new_sockets = JsonColumn(tuple[str, ...])
    untested = JsonColumn(tuple[str, ...])
    followers = JsonColumn(tuple[str, ...])
    tried = JsonColumn(tuple[Difference, ...])
    deferred = JsonColumn(tuple[Difference, ...])
    who = TextColumn()
    started_at = TimeColumn()
    serving_at = TimeColumn(null=True)
    ended_at = TimeColumn(null=True)
    evidence = TextField()
    leftovers = JsonColumn(tuple[tuple[str, str], ...])


HAS_LEFTOVERS = RolloutRow.leftovers.cast("TEXT") != "[]"


class TaskRow(Table):
    """Functions found in the modules of processors."""

    network = TextField()
    processor = TextField()
    name = TextField()
    module = TextField()
    arguments = JsonColumn(tuple[Argument, ...])
    source = TextColumn()
    code = TextColumn()
    result = TextColumn()

    class Meta:
        primary_key = CompositeKey("network", "processor", "name")


class SocketRow(Table):
    """Sockets."""

    id, name, receipt, created_at, updated_at = _record_columns()
    network = TextField()
    processor = TextField()
    task = TextField()
    spec = SocketSpecColumn(SocketSpec)
    queue = TextField()
    timed_at = TimeColumn()
    key_scope = TextField(default="")


class PlugRow(Table):
    """Plugs."""

    id, name, receipt, created_at, updated_at = _record_columns()
    network = TextField()
    source = TextField()
    target = TextField()
    spec = JsonColumn(PlugSpec)
    queue = TextField()


class NameChangeRow(Table):
    """The history of names; `network` is the present name of that of the object."""

    seq = BigIntegerField()
    at = TimeColumn()
    network = TextField()
    old = TextField()
    new = TextField()
    keeps_keys = BooleanField()


class SocketIdentityRow(Table):
    """The ID of each socket that was ever added; one added again has the same `key_scope`.

    A deleted network has a row too, under the scope of its prefix (`shop.`).
    """

    id = TextField(primary_key=True)
    network = TextField()
    key_scope = TextField()
    at = TimeColumn()


class WebhookAddressRow(Table):
    """The secret end of the address of each socket that is or was a webhook."""

    socket_id = TextField(primary_key=True)
    address = TextField()
    is_replaced = BooleanField()


class DeletedNetworkRow(Table):
    """The names and periods of the records of deleted networks whose name was used again."""

    seq = BigIntegerField()
    name = TextField()
    since = TimeColumn()
    until = TimeColumn()


class HostRow(Table):
    """The hosts of `flowctl host`."""

    name = TextField(primary_key=True)
    address = TextField()
    path = TextField()
    python = TextField()
    agent = TextField()
    roles = JsonColumn(tuple[str, ...])
    failure = TextColumn()


class BackupRow(Table):
    """The last good backup of each kind."""

    kind = TextField(primary_key=True)
    host = TextField()
    bucket = TextField()
    servers = TextField()
    is_beside_servers = BooleanField()
    key_id = TextField()
    since = TimeColumn()
    good_at = TimeColumn(null=True)
    file = TextColumn()
    failure = TextColumn()


class NodeRow(Table):
    """Hosts."""

    id, name, receipt, created_at, updated_at = _record_columns()
    hostname = TextField()
    boot_id = TextField()
    resources = JsonColumn(Resources)


class AgentRow(Table):
    """Agents."""

    id, name, receipt, created_at, updated_at = _record_columns()
    node = TextField()
    slots = BigIntegerField(column_name="cpus")
    labels = JsonColumn(dict[str, str])
    resources = JsonColumn(Resources)
    heartbeat_at = TimeColumn()
    sentence = TextColumn()
    port = BigIntegerField()
    pid = BigIntegerField()
    version = TextField()
    requested_status = EnumColumn(Desired)
    status = EnumColumn(AgentStatus)
    moves_work = BooleanField(default=False)


class DeploymentRow(Table):
    """Deployments."""

    id, name, receipt, created_at, updated_at = _record_columns()
    network = TextField()
    processor = TextField()
    agent = TextField()
    concurrency = BigIntegerField(column_name="cpus")
    requested_status = EnumColumn(Desired)
    status = EnumColumn(DeploymentStatus)
    reason = TextColumn()
    pinned = BooleanField()
    failed_version = BigIntegerField(default=-1)


class WorkerRow(Table):
    """Worker processes."""

    id, name, receipt, created_at, updated_at = _record_columns()
    network = TextField()
    deployment = TextField()
    agent = TextField()
    processor = TextField()
    pid = BigIntegerField()
    executors = BigIntegerField()
    busy = BigIntegerField()
    restarts = BigIntegerField()
    cpu_percent = DoubleField()
    memory = BigIntegerField()
    commit = TextField()
    reason = TextColumn()
    heartbeat_at = TimeColumn()
    status = EnumColumn(WorkerStatus)
    doomed = BigIntegerField(default=0)
    """The process ID if a user has requested to kill it; else 0."""
    generation = BigIntegerField(default=-1)
    requested_restarts = BigIntegerField(default=-1)
    canary = TextField(default="")
    canary_error = TextColumn(default="")
    call_report = JsonColumn(CallReport, null=True)
    superseded = BigIntegerField(default=0)
    """The process ID if it is to be replaced after its running calls; else 0."""


def table_name(table: type[Table]) -> str:
    """Return the name of a table in the database."""
    return str(table._meta.table_name)  # noqa: SLF001


def column_names(table: type[Table]) -> tuple[str, ...]:
    """Return the names of all columns of a table."""
    return tuple(table._meta.columns)  # noqa: SLF001


def columns(table: type[Table], names: tuple[str, ...]) -> list[Field]:
    """Return the columns with these names, in this order."""
    return [getattr(table, name) for name in names]
