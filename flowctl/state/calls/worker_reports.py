"""What each deployment's worker has read, so that a command can wait for a change to apply.

It confirms the cancelled calls that it is certain not to start, and reports the plugs that it sends
results over and its paused sockets. A worker writes its first confirmation before it reads the
cancellations and receives any message. So whoever cancels a call finds every worker that could
start it without knowing of the cancellation.
"""

import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable
from datetime import timedelta
from functools import cache, cached_property
from math import inf
from operator import itemgetter
from typing import Any

from flowctl.model.addresses import SocketName, processor_of, queue_of
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.cluster.reports import Confirmation, process_name
from flowctl.model.ids import in_network
from flowctl.model.networks.flow import Plug
from flowctl.model.states import ALIVE, WorkerStatus
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database, Repository, reading, snapshot, telemetry_writing
from flowctl.state.db.rows import count, delete, exactly, select, server_time, update
from flowctl.state.db.tables import AgentRow, NetworkRow, PlugRow, SocketRow, WorkerRow
from flowctl.state.db.traffic_tables import DroppedRow, WorkerReportRow
lazy from flowctl.state.accounts.accounts import Accounts
lazy from flowctl.state.networks import flow_queries, name_changes, network_links, socket_pauses

_KEPT = timedelta(days=1)
"""Time for which expired confirmations are kept."""
_HAS_CONFIRMED = WorkerReportRow.last_cancellation >= 0
"""The column is null until the first confirmation: a row may have only a report of plugs."""
_START_CALLS = [WorkerStatus.RUNNING, WorkerStatus.UNREACHABLE]


class WorkerReports(Repository):
    """One report for each deployment, by its present worker process."""

    @telemetry_writing
    def confirm(self, confirmation: Confirmation, seconds: float) -> None:
        """Record the last cancellation that a worker has confirmed, and its release.

        The worker counts as running for so many seconds, unless its agent reports its end.
        """
        until = server_time(self.database) + timedelta(seconds=seconds)
        self._write(
            confirmation,
            last_cancellation=confirmation.position,
            expires_at=until,
            release=confirmation.release,
        )

    @telemetry_writing
    def report_plugs(
        self, process: Confirmation, outbound: Iterable[Plug], paused: Iterable[str] = ()
    ) -> None:
        """Record the plugs that a worker uses for calls from now on, and the pauses it knows."""
        self._write(process, plugs_checksum=_checksum(outbound, paused))

    def _write(self, process: Confirmation, **values: Any) -> None:
        """Update a process's report; its first replaces that of the deployment's former process.

        `process` only identifies the process; `values` are the columns to write.
        """
        of_deployment = exactly(
            WorkerReportRow, network=process.network, deployment=process.deployment
        )
        of_process = [
            *of_deployment,
            WorkerReportRow.worker == process.worker,
            WorkerReportRow.pid == process.pid,
        ]

        if update(self.database, WorkerReportRow, of_process, **values):
            return

        # Nobody reports the end of workers whose host was lost.
        is_old = WorkerReportRow.expires_at < server_time(self.database) - _KEPT
        delete(self.database, WorkerReportRow, _HAS_CONFIRMED, is_old)
        delete(self.database, WorkerReportRow, *of_deployment)

        row = (process.network, process.deployment, process.worker, process.pid)
        insert_new(
            self.database, "worker_report", ("network", "deployment", "worker", "pid"), [row]
        )
        update(self.database, WorkerReportRow, of_process, **values)

    @reading
    def unconfirmed_workers(self, position: int) -> list[str]:
        """Return the workers that have not confirmed the cancellations up to a position."""
        positions = self._positions(enough=position)
        return sorted(worker for worker, _, confirmed in positions if confirmed < position)

    @reading
    def unconcerned_workers(self, recipients: Collection[Recipient]) -> set[str]:
        """Return the workers that cannot receive the calls of any of these recipients."""
        receivers = _Receivers(self.database)
        return {
            worker
            for worker, network, _ in self._positions()
            if not any(
                receivers.can_receive(worker, network, recipient) for recipient in recipients
            )
        }

    @reading
    def confirmed_positions(self, recipients: Iterable[Recipient]) -> dict[Recipient, float]:
        """Return the last cancellation that all workers of each recipient have confirmed.

        It is infinite for a recipient without workers.
        """
        receivers = _Receivers(self.database)
        workers = sorted(self._positions(), key=itemgetter(2))
        return {
            recipient: next(
                (
                    confirmed
                    for worker, network, confirmed in workers
                    if receivers.can_receive(worker, network, recipient)
                ),
                inf,
            )
            for recipient in recipients
        }

    def _positions(self, enough: float = inf) -> list[tuple[str, str, int]]:
        """Return the workers that may start calls, with their networks and confirmed positions.

        One that has never confirmed any is left out: it reads all of them before its first message.
        A position of at least `enough` may be lower than the true one.
        """
        live, expired = self._confirmations()
        allowed_networks = Accounts(self.database).limited_networks()  # empty means all
        responding = [
            (worker, network, confirmed)
            for (network, _), (worker, _, confirmed) in live.items()
            if not allowed_networks or network in allowed_networks
        ]
        silent = [
            (worker, network, expired[worker, pid])
            for worker, pid, network, deployment in (self._serving_workers() if expired else ())
            if (network, deployment) not in live and (worker, pid) in expired
        ]
        advance = cache(self._after_foreign_keys)
        return [
            (worker, network, confirmed if confirmed >= enough else advance(network, confirmed))
            for worker, network, confirmed in (*responding, *silent)
        ]

    def _after_foreign_keys(self, network: str, position: int) -> int:
        """Advance a position past the cancellations that apply only to other networks.

        A worker whose account is limited to its network cannot read these, and never confirms them.
        """
        row = DroppedRow
        is_later = row.seq > position
        last = select(self.database, [row.seq], is_later, order=[row.seq.desc()], limit=1)
        # The worker of a renamed network still reports the former name.
        if not (last and count(self.database, NetworkRow, NetworkRow.name == network)):
            return position
        applies = ~row.id.contains(":") | row.id.startswith(in_network(network, ""))
        unread = select(self.database, [row.seq], is_later, applies, order=[row.seq], limit=1)
        return int(unread[0][0] - 1 if unread else last[0][0])

    @reading
    def processes(self) -> set[str]:
        """Return the worker processes that may hold messages."""
        live, expired = self._confirmations()
        serving = {(worker, pid) for worker, pid, _, _ in self._serving_workers()}
        processes = {(worker, pid) for worker, pid, _ in live.values()} | (serving & expired.keys())
        return {process_name(worker, pid) for worker, pid in processes}

    @reading
    def releases(self) -> dict[tuple[str, int], str]:
        """Return the release of each worker process, by name and process ID.

        A process that is missing has received no message yet. One that is listed may have ended.
        """
        fields = (WorkerReportRow.worker, WorkerReportRow.pid, WorkerReportRow.release)
        rows = select(self.database, fields, _HAS_CONFIRMED)
        return {(worker, pid): release for worker, pid, release in rows}

    @snapshot
    def with_old_plugs(self, network: str, processors: Collection[str]) -> list[str]:
        """Return those of these processors whose running workers have outdated plugs or pauses.

        A worker without a report has not read any plugs yet, and counts as up to date.
        """
        fields = (WorkerReportRow.worker, WorkerReportRow.pid, WorkerReportRow.plugs_checksum)
        reports = {
            (worker, pid): checksum for worker, pid, checksum in select(self.database, fields)
        }

        plugs = flow_queries.plugs(self.database, PlugRow.network == network)
        outbound: dict[str, list[Plug]] = defaultdict(list)
        for plug in (*plugs, *network_links.from_network(self.database, network)):
            outbound[processor_of(plug.spec.source)].append(plug)

        paused: dict[str, list[str]] = defaultdict(list)
        for socket in socket_pauses.paused_names(self.database, network):
            paused[processor_of(socket)].append(socket)

        workers = select(
            self.database,
            (WorkerRow.processor, WorkerRow.name, WorkerRow.pid),
            WorkerRow.network == network,
            WorkerRow.status == WorkerStatus.RUNNING,
            _has_living_agent(),
        )

        late = {
            processor
            for processor, worker, pid in workers
            if processor in processors
            and reports.get((worker, pid))
            not in (None, _checksum(outbound[processor], paused[processor]))
        }
        return sorted(late)

    def _confirmations(
        self,
    ) -> tuple[dict[tuple[str, str], tuple[str, int, int]], dict[tuple[str, int], int]]:
        """Return the live confirmations, and the processes that stopped renewing theirs.

        The live ones are (worker, process ID, position) by (network, deployment), and the expired
        ones are positions by (worker, process ID).
        """
        table = WorkerReportRow
        now = server_time(self.database)
        fields = (table.network, table.deployment, table.worker, table.pid, table.last_cancellation)
        live = select(self.database, fields, _HAS_CONFIRMED, table.expires_at > now)
        expired = select(self.database, fields[2:], _HAS_CONFIRMED, table.expires_at <= now)
        return {row[:2]: row[2:] for row in live}, {row[:2]: row[2] for row in expired}

    def _serving_workers(self) -> list[tuple[Any, ...]]:
        """Return name, process, network and deployment of the workers that may start calls."""
        where = [WorkerRow.pid != 0, WorkerRow.status.in_(_START_CALLS), _has_living_agent()]
        fields = (WorkerRow.name, WorkerRow.pid, WorkerRow.network, WorkerRow.deployment)
        return select(self.database, fields, *where)


class _Receivers:
    """Decides which workers can receive a call; in doubt, one can."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._sole_processor = cache(self._find_sole_processor)

    def can_receive(self, worker: str, network: str, recipient: Recipient) -> bool:
        # Workers and records keep the former name of a renamed network.
        if not (recipient.network and {network, recipient.network} <= self._networks):
            return True
        if network != recipient.network:
            return False
        processor = self._sole_processor(recipient) if recipient.socket else ""
        return not processor or self._processors.get((network, worker), processor) == processor

    def _find_sole_processor(self, recipient: Recipient) -> str:
        """Return the processor of a socket; empty if the socket was removed, renamed or moved."""
        socket = SocketName(recipient.socket)
        queue = queue_of(recipient.network, socket)
        if not count(self._database, SocketRow, SocketRow.queue == queue):
            return ""
        has_kept_name = len(name_changes.history(self._database).spans(queue)) == 1
        return processor_of(socket) if has_kept_name else ""

    @cached_property
    def _networks(self) -> set[str]:
        return {name for (name,) in select(self._database, [NetworkRow.name])}

    @cached_property
    def _processors(self) -> dict[tuple[str, str], str]:
        rows = select(self._database, (WorkerRow.network, WorkerRow.name, WorkerRow.processor))
        return {(network, worker): processor for network, worker, processor in rows}


def forget_reports(database: Database, worker: str, pid: int | None = None) -> None:
    """Delete the report of a worker whose process has ended; without `pid`, of any process."""
    process = [] if pid is None else [WorkerReportRow.pid == pid]
    delete(database, WorkerReportRow, WorkerReportRow.worker == worker, *process)


def _has_living_agent() -> Any:
    alive = AgentRow.select(AgentRow.name).where(AgentRow.status.in_(sorted(ALIVE)))
    return WorkerRow.agent.in_(alive)


def _checksum(plugs: Iterable[Plug], paused: Iterable[str]) -> int:
    """Return a number that changes with the plugs and the paused sockets.

    Later releases must compute the same one.
    """
    lines = (
        f"{plug.queue} {plug.spec.source} {plug.spec.kind} {plug.spec.route} {plug.spec.argument}"
        for plug in plugs
    )
    return zlib.crc32("\n".join(sorted([*lines, *paused])).encode())
