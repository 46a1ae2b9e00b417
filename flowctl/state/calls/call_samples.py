"""Random samples of recorded calls, in a time that does not depend on their number.

If an index narrows the search to `MOST_READ` rows, all of them are candidates. Otherwise rows are
probed by random numbers: the calls are then so frequent that some of the probes find one.

Calls are numbered by the column `seq`.
"""

from collections.abc import Iterator
from functools import reduce
from hashlib import blake2b
from heapq import nsmallest
from operator import and_
from random import Random
from typing import Any

from peewee import SQL, Case, fn

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.causes import CallSample, SampledCall
from flowctl.model.states import CallStatus
from flowctl.state.calls.call_conditions import conditions_of
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.tables import columns
from flowctl.state.db.traffic_tables import CallRow

MOST_READ = 100_000
"""Rows that one sample examines."""
_PROBES = 2_000
"""Rows in one statement."""
_LATEST = 10_000
_MICROS = 1e6
_IS_LONG = "duration > 10 AND status = 'finished'"
"""The condition of the index `call_long`."""
_NAMES = tuple(name for name in SampledCall.__struct_fields__ if name != "input")


class CallSamples(Repository):
    """Draws calls at random; the same records give the same sample."""

    @reading
    def longest(self, network: str, socket: SocketName) -> float | None:
        """Return the seconds of the longest successful call of `processor.socket`.

        Return 0 if none took over 10 seconds.
        Return None if it has no such long call, and no short one among the latest of its processor.
        """
        of_socket = CallRow.network == network, CallRow.socket == socket
        long = CallRow.select(fn.MAX(CallRow.duration)).where(*of_socket, SQL(_IS_LONG))
        if seconds := self.database.rows(long)[0][0]:
            return float(seconds)
        latest = CallRow.select(CallRow.network, CallRow.socket, CallRow.status).where(
            CallRow.processor == processor_of(socket)
        )
        latest = latest.order_by(CallRow.at.desc()).limit(_LATEST)
        is_short = (latest.c.network == network) & (latest.c.socket == socket)
        short = latest.select_from(SQL("1")).where(is_short, latest.c.status == "finished")
        return 0.0 if self.database.rows(short.limit(1)) else None

    @reading
    def longest_batch(self, network: str, socket: SocketName, size: int) -> float | None:
        """Return the seconds of the longest of a socket's latest successful batches, or None.

        If all were smaller than `size`, the time grows in proportion. A record has only its share
        as `duration`.
        """
        micros = (CallRow.finished_at - CallRow.started_at).alias("micros")
        latest = CallRow.select(
            CallRow.network, CallRow.socket, CallRow.status, CallRow.duration, micros
        ).where(CallRow.processor == processor_of(socket))
        latest = latest.order_by(CallRow.at.desc()).limit(MOST_READ)

        maxima = latest.select_from(
            fn.MAX(latest.c.micros), fn.MAX(latest.c.micros / latest.c.duration)
        ).where(
            latest.c.network == network,
            latest.c.socket == socket,
            latest.c.status == "finished",
            latest.c.duration > 0,
        )

        longest, largest = self.database.rows(maxima)[0]
        if longest is None:
            return None

        largest_size = max(1, round(float(largest) / _MICROS))
        return float(longest) / _MICROS * max(1.0, size / largest_size)

    def draw(self, which: CallFilter, size: int, exception: str = "") -> CallSample:
        """Return up to `size` calls that match a filter and raised an exception, in random order.

        They have no inputs. A socket with few of the calls of a very busy processor may get a
        smaller sample.
        """
        indexed = next(filter(self._is_narrow, _indexed_parts(which)), None)
        if indexed is None:
            numbers, total = self._probe(which, exception, size)
        else:
            numbers = self._numbers(which, exception, indexed)
            total = len(numbers)
        return CallSample(self._calls(nsmallest(size, numbers, key=_rank)), total, indexed is None)

    @reading
    def _is_narrow(self, which: CallFilter) -> bool:
        matching = (
            CallRow.select(SQL("1"))
            .where(*conditions_of(self.database, which))
            .limit(MOST_READ + 1)
        )
        # The order keeps Postgres from a scan of the table, in the hope of early matches.
        if not which.tags:
            matching = matching.order_by(CallRow.at.desc())
        return int(self.database.rows(matching.select_from(fn.COUNT(SQL("*"))))[0][0]) <= MOST_READ

    def _probe(self, which: CallFilter, exception: str, size: int) -> tuple[list[int], int]:
        """Return the numbers of matching calls among random ones, and an estimated total."""
        numbers = self._all_numbers()
        random = Random(0)
        probed: set[int] = set()
        matching: list[int] = []
        for _ in range(MOST_READ // _PROBES):
            if unprobed := set(random.choices(numbers, k=_PROBES)) - probed:
                matching += self._numbers(which, exception, sorted(unprobed))
                probed |= unprobed
            if len(matching) >= size:
                break
        return matching, len(matching) * len(numbers) // len(probed)

    @reading
    def _all_numbers(self) -> range:
        # Two statements: SQLite uses the index only for a single MIN or MAX.
        ends = (CallRow.select(end(CallRow.seq)) for end in (fn.MIN, fn.MAX))
        first, last = (self.database.rows(query)[0][0] or 0 for query in ends)
        return range(first, last + 1)

    @reading
    def _numbers(
        self, which: CallFilter, exception: str, among: CallFilter | list[int]
    ) -> list[int]:
        """Return the numbers of the matching calls among those of another filter, or of a list."""
        where = conditions_of(self.database, which)
        if exception:
            where.append(fn.SUBSTR(CallRow.error, 1, len(exception) + 1) == f"{exception}:")
        # Inside of CASE, conditions cannot make the database choose another index.
        matches = Case(None, [(reduce(and_, where), 1)], 0) == 1
        rows = (
            conditions_of(self.database, among)
            if isinstance(among, CallFilter)
            else [self._one_of(among)]
        )
        query = CallRow.select(CallRow.seq).where(*rows, matches)
        return [number for (number,) in self.database.execute(*self.database.write(query))]

    @reading
    def _calls(self, numbers: list[int]) -> list[SampledCall]:
        if not numbers:
            return []
        rows = select(
            self.database, [CallRow.seq, *columns(CallRow, _NAMES)], self._one_of(numbers)
        )
        by_number = {seq: SampledCall(**dict(zip(_NAMES, row, strict=True))) for seq, *row in rows}
        return [by_number[number] for number in numbers if number in by_number]

    def _one_of(self, numbers: list[int]) -> Any:
        """Return `seq IN (...)`; peewee would take longer to write it than the database to run."""
        marks = ", ".join([self.database.compiler.param] * len(numbers))
        return SQL(f"seq IN ({marks})", numbers)


def _rank(number: int) -> bytes:
    """Return the position of a call in a random order that further calls do not change."""
    return blake2b(number.to_bytes(8), digest_size=8).digest()


def _indexed_parts(which: CallFilter) -> Iterator[CallFilter]:
    """Yield the parts of a filter that an index serves."""
    if which.status and CallStatus.FINISHED not in which.status:
        yield CallFilter(status=which.status, since=which.since, until=which.until)
    yield CallFilter(processor=which.processor, since=which.since, until=which.until)
    if which.tags:
        yield CallFilter(tags=which.tags)
