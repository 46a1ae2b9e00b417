"""The logs of daemons and workers and the output of functions on this machine, merged by time.

Daemons write one line of JSON for each record. Other lines (a crash, a stray print) get the time of
the previous record, so that tracebacks stay together.
"""

import json
import os
import re
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import chain
from operator import attrgetter
from pathlib import Path
from typing import IO
from urllib.parse import unquote

from msgspec import DecodeError, Struct
from msgspec.structs import replace

from flowctl.base.decoding import json_decoder
from flowctl.base.system.polling import poll
from flowctl.base.text.approval_links import hide_links
from flowctl.base.text.environments import covers
from flowctl.base.text.formatting import first_of
from flowctl.base.text.terminal_text import final_text, without_sequences
from flowctl.errors import InvalidInput, NotFound, StateDenied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cuts import ALL, Bounded, Cut, at_limit
from flowctl.model.ids import suggest_id
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.short_names import shortest_names
from flowctl.services.control import Control
lazy from flowctl.services import object_names

MOST_BYTES = 4_000_000
"""The number of bytes that are read first from the end of each file."""
MOST_CALLS = 10_000
"""The newest calls whose recorded output is read; it replaces lines that no log has."""
_FOLLOWED_CALLS = 500
"""The same for each look while following."""
_MOST_UNTAGGED = 2000
_ID = re.compile("[0-9a-f]{32}")
_SPECIAL = frozenset(r"\.^$*+?{}[]|()")
_LONG = timedelta(days=1)
"""The maximum duration of calls whose output is found by their end time."""
_PAUSE = 0.5
_DAEMONS = ("agentd", "schedulerd")
_EARLIEST = datetime.min.replace(tzinfo=UTC)
_AT = attrgetter("at")
_CODE_LEVELS = ("debug", "info", "warning", "error", "critical")
"""The streams of executors for what the code logs."""
_OWN = frozenset({"at", "level", "logger", "message", "traceback"})


class Line(Struct, frozen=True, kw_only=True):
    """One line of some log; its text has no control sequences."""

    at: datetime
    source: str
    """`schedulerd`, `agentd-NAME`, a worker's name, or `processor.socket` of a call."""
    level: str
    text: str
    call_id: str = ""
    from_code: bool = False
    """The code of a processor printed or logged it, so it may contain payloads."""
    run_id: str = ""
    tags: str = ""
    """Those of its call, as `order=4711 shop=ch`; `records/tagged_lines.py` adds them."""


class _Printed(Struct, gc=False):
    """The record of a line that a function has printed or logged, as most lines of a log are."""

    at: str
    level: str
    message: str
    stream: str
    socket: str = ""
    call: str = ""
    run: str = ""


_decode_printed = json_decoder(_Printed).decode


def in_order(lines: Iterable[Line]) -> list[Line]:
    """Return lines by time; those of one moment stay in the order in which they were written."""
    return sorted(lines, key=_AT)


class Filter(Struct, frozen=True, kw_only=True):
    """A filter of log lines."""

    names: tuple[str, ...] = ()
    """Parts of the name of the source; empty for any."""
    since: datetime | None = None
    until: datetime | None = None
    grep: str = ""
    """A regular expression."""
    network: str = ""
    """Only workers of this network; daemons log about all networks."""
    only_workers: bool = False
    """Whether logs of daemons are excluded.

    The database sets it for accounts limited to networks.
    """
    without_output: bool = False
    """Whether lines of the code of processors are excluded.

    The database sets it if payloads are hidden.
    """
    tags: tuple[str, ...] = ()
    """Only lines of the runs that this selector matches; the reader applies it, not the hosts."""


def read(
    control: Control,
    log_filter: Filter,
    limit: int = 0,
    others: Sequence[Line] = (),
    select: Callable[[list[Line]], list[Line]] = list,
) -> Bounded[Line]:
    """Return lines oldest first; with `limit` only the newest ones.

    `others` are already filtered lines of other hosts. `select` is a further filter.

    Raises:
        InvalidInput: the expression cannot be read.
    """
    folder = control.settings.paths.logs
    names = log_filter.names
    logs = [file for file in files(folder, log_filter) if _may_mention(source_of(file), names)]
    pattern = matcher(log_filter).pattern
    # A word is seldom among the newest lines often enough, and the search for it is quick.
    needs_all = not log_filter.since and (not limit or bool(_word_of(pattern)))
    tails = {file: _whole(file, pattern) if needs_all else _tail(file, pattern) for file in logs}
    printed, unread_before = _calls_with_output(control, log_filter, MOST_CALLS)

    def merged() -> list[Line]:
        streams = [*(_lines_about(lines, names) for lines in tails.values()), list(others)]
        return select(_merge(control, log_filter, streams, printed))

    lines = merged()
    has_enough = 0 < limit < len(lines)
    begin = lines[-limit - 1].at if has_enough else log_filter.since or _EARLIEST
    too_short = [
        file
        for file, tail in tails.items()
        if has_earlier_lines(file, MOST_BYTES) and not (needs_all or (tail and tail[0].at < begin))
    ]
    if too_short:
        tails |= {file: _whole(file, pattern) for file in too_short}
        lines = merged()

    if 0 < limit < len(lines):
        return Bounded(lines[-limit:], (at_limit(limit),))
    if unread_before and unread_before >= (log_filter.since or _EARLIEST):
        note = f"beside the log files, only the newest {MOST_CALLS:,} calls were searched"
        return Bounded(lines, (Cut(f"{note}; --tag and --until select others"),))
    return Bounded(lines)


def _merge(
    control: Control, log_filter: Filter, streams: list[list[Line]], printed: Sequence[Call]
) -> list[Line]:
    """Return the matching lines by time, with the recorded output of the calls that logged none."""
    matches = matcher(log_filter)
    streams = of_tagged_runs(control, log_filter, streams)
    logged_calls = {line.call_id for lines in streams for line in lines}
    streams.append(_outputs(printed, logged_calls))
    return in_order(filter(matches, chain.from_iterable(streams)))


def has_earlier_lines(file: Path, size: int) -> bool:
    """Return whether a log has lines before its last `size` bytes, perhaps in its rotated file."""
    try:
        return file.stat().st_size > size or _rotated(file).exists()
    except OSError:
        return False


def _rotated(file: Path) -> Path:
    return file.with_name(f"{file.name}.1")


def of_tagged_runs(
    control: Control, log_filter: Filter, streams: list[list[Line]]
) -> list[list[Line]]:
    """Return the lines of each stream that belong to the runs with the filter's tags.

    These are the lines that such a run printed, or that name one.
    """
    if not (log_filter.tags and any(streams)):
        return streams
    matches = control.store.tags.matches(log_filter.tags, log_filter.network, ALL)
    runs = {match.run_id for match in matches}
    return [
        [line for line in lines if not runs.isdisjoint([line.run_id, *_ID.findall(line.text)])]
        for lines in streams
    ]


class TaggedLines:
    """Filters new lines by tags.

    A run may get its tags after it has printed, so the newest other lines are kept.
    """

    def __init__(self, log_filter: Filter) -> None:
        self._filter = log_filter
        self._kept = list[Line]()

    def take(self, control: Control, new: Iterable[Line]) -> list[Line]:
        """Return those of the new and the kept lines whose runs match now."""
        lines = [*self._kept, *new]
        (matching,) = of_tagged_runs(control, self._filter, [lines])
        if self._filter.tags:
            taken = set(map(id, matching))
            others = [line for line in lines if line.run_id and id(line) not in taken]
            self._kept = others[-_MOST_UNTAGGED:]
        return matching


def restrict_filter(control: Control, log_filter: Filter) -> Filter:
    """Return a filter for the logs of one network if the user is limited to some.

    Raises:
        NotFound: the filter is for a network that is not visible.
        InvalidInput: there are several, and none is selected.
    """
    if not control.networks:
        return log_filter
    network = log_filter.network or control.settings.network
    if not network:
        names = [visible.name for visible in control.store.flows.networks()] or control.networks
        if len(names) > 1:
            noun = object_names.words(control).network
            remedy = f"add -n {noun.upper()}"
            raise InvalidInput(f"there are several {noun}s: {first_of(names)}", remedy=remedy)
        network = names[0]
    if not covers(control.visible_names(), network):
        raise NotFound("network", network)
    # Earlier lines are those of another network with this name.
    starts = (log_filter.since, control.store.flows.name_taken_at(network))
    return replace(log_filter, network=network, since=max(filter(None, starts), default=None))


def visible(control: Control, lines: Iterable[Line]) -> list[Line]:
    """Return the lines that the user may read: daemons log about all networks."""
    limits = control.visible_names()
    return [
        line
        for line in lines
        if not limits or line.call_id or covers(limits, network_of(line.source))
    ]


def follow(
    control: Control, log_filter: Filter, others: Callable[[], Sequence[Line]] = tuple
) -> Iterator[list[Line]]:
    """Yield batches of new lines without end; `others` returns those of other hosts."""
    matches = matcher(log_filter)
    folder = control.settings.paths.logs
    offsets = {file: file.stat().st_size for file in files(folder, log_filter)}
    shown_calls: dict[str, None] = {}
    since = control.clock.now()
    tagged = TaggedLines(log_filter)

    for _ in poll(_PAUSE):
        # Read before the files, which then have the lines of these calls, if they were logged.
        printed = _calls_with_output(control, replace(log_filter, since=since), _FOLLOWED_CALLS)[0]
        log_files = files(folder, log_filter)
        fresh = [line for file in log_files for line in _read_new_lines(file, offsets, log_filter)]
        fresh = tagged.take(control, [*fresh, *others()])

        shown_calls.update(dict.fromkeys(line.call_id for line in fresh if line.call_id))
        fresh += _outputs(printed, shown_calls)
        shown_calls.update(dict.fromkeys(line.call_id for line in fresh if line.call_id))

        if batch := in_order(line for line in fresh if matches(line)):
            yield batch
        since = max(since, control.clock.now() - timedelta(seconds=30))


def files(folder: Path, log_filter: Filter) -> list[Path]:
    """Return the logs in a folder that a filter includes.

    These are the logs of daemons, and of workers of its network.
    """
    workers = [
        file
        for file in (folder / "workers").glob("*.log")
        if log_filter.network in ("", network_of(source_of(file)))
    ]
    daemons = [] if log_filter.only_workers else list(filter(Path.exists, folder.glob("*.log")))
    return sorted([*daemons, *workers])


def network_of(worker: str) -> str:
    """Return the network in the name of a worker.

    >>> network_of("vm.example.org.shop.parse.worker.1")
    'shop'
    """
    return worker.rsplit(".", 4)[1] if worker.count(".") >= 4 else ""


def source_of(file: Path) -> str:
    """Return the source name of a log file."""
    return unquote(file.name.removesuffix(".1").removesuffix(".log"))


def _whole(file: Path, pattern: re.Pattern[str] | None) -> list[Line]:
    return _tail(_rotated(file), pattern, is_whole=True) + _tail(file, pattern, is_whole=True)


def _tail(file: Path, pattern: re.Pattern[str] | None, *, is_whole: bool = False) -> list[Line]:
    try:
        with file.open("rb") as stream:
            size = stream.seek(0, 2)
            stream.seek(0 if is_whole else max(0, size - MOST_BYTES))
            text = stream.read().decode(errors="replace")
            changed = _modification_time(stream)
    except OSError:
        return []
    return parse(source_of(file), text, _first_moment(text) or changed, pattern)


def _modification_time(stream: IO[bytes]) -> datetime:
    return datetime.fromtimestamp(os.fstat(stream.fileno()).st_mtime, UTC)


def _first_moment(text: str) -> datetime | None:
    records = (record for raw in re.finditer(r"(?m)^\{.*", text) if (record := _record(raw[0])))
    first = next(records, None)
    return _moment(first.get("at"), _EARLIEST) if first else None


def _read_new_lines(file: Path, offsets: dict[Path, int], log_filter: Filter) -> list[Line]:
    if not _may_mention(source_of(file), log_filter.names):
        return []

    try:
        with file.open("rb") as stream:
            size = stream.seek(0, 2)
            begin = offsets.get(file, 0)
            # A log that shrank was cut: read it from its beginning.
            begin = stream.seek(begin if begin <= size else 0)
            raw = stream.read()

            whole = raw.rfind(b"\n") + 1  # what is being written at this moment comes the next time
            text = raw[:whole].decode(errors="replace")
            offsets[file] = begin + whole
            changed = _modification_time(stream)
    except OSError:
        return []

    lines = parse(source_of(file), text, _first_moment(text) or changed)
    return _lines_about(lines, log_filter.names)


def parse(
    source: str, text: str, at: datetime = _EARLIEST, pattern: re.Pattern[str] | None = None
) -> list[Line]:
    """Return the lines of a log with their times; `at` is that of lines before the first record.

    With a `pattern`, most lines that do not match it are left out. The first line of each call
    stays, since it shows that the log has this call.
    """
    level = "info"
    lines = []
    seen_calls = set()
    skipped: _Printed | None = None

    raw_lines = hide_links(text, "***").splitlines()  # logs that 0.5.0 wrote have them
    if word := _word_of(pattern):
        raw_lines = _may_contain(word, raw_lines)

    for raw in raw_lines:
        record = _read_line(raw)
        if isinstance(record, _Printed):
            level = record.level
            message = without_sequences(record.message)
            if pattern and record.call in seen_calls and not pattern.search(message):
                skipped = record
                continue

            seen_calls.add(record.call)
            skipped = None
            at = _moment(record.at, at)
            lines.append(_printed_line(record, message, at, source))
            continue

        at = _moment(skipped.at, at) if skipped else at
        skipped = None
        if record is not None:
            at = _moment(record.get("at"), at)
            level = str(record.get("level", "info"))
        lines += [
            Line(at=at, source=source, level=level, text=without_sequences(part))
            for part in (_texts_of(record) if record else [raw])
        ]

    return lines


def _word_of(pattern: re.Pattern[str] | None) -> str:
    """Return the only text that a pattern matches; empty if it has special characters."""
    return pattern.pattern if pattern and _SPECIAL.isdisjoint(pattern.pattern) else ""


def _may_contain(word: str, raw_lines: list[str]) -> list[str]:
    """Return the lines of a log without most of those that calls printed without a word.

    The first and the last of successive lines of a call stay, for the time of the lines after them.
    """
    kept: list[str] = []
    ending = "\n"  # the fields of the call in the previous line; no line ends so
    last = ""

    for raw in raw_lines:
        if raw.endswith(ending) and word not in raw and "\\" not in raw:
            last = raw
            continue

        kept += (last, raw) if last else (raw,)
        last = ""
        _, start, fields = raw.rpartition('", "call": "')
        ending = start + fields if start and '"stream": "' in fields else "\n"

    return kept


def _read_line(raw: str) -> _Printed | dict[str, object] | None:
    """Return the record in a line of a log; None if the line is something else."""
    try:
        return _decode_printed(raw)
    except DecodeError, UnicodeError:
        record = _record(raw)
    if record is None or "stream" not in record:
        return record

    # It has half a character, which msgspec refuses, or a field that is not text.
    fields = {name: str(record.get(name) or "") for name in _Printed.__struct_fields__}
    return _Printed(**fields | {"level": fields["level"] or "info"})


def _texts_of(record: dict[str, object]) -> list[str]:
    more = " ".join(f"{key}={value}" for key, value in record.items() if key not in _OWN)
    return [
        f"{record['message']} {more}".rstrip(),
        *str(record.get("traceback") or "").splitlines(),
    ]


def _printed_line(record: _Printed, text: str, at: datetime, source: str) -> Line:
    """Return the output of functions that workers logged immediately."""
    return Line(
        at=at,
        source=record.socket or source,
        level=record.stream if record.stream in _CODE_LEVELS else "print",
        text=text,
        call_id=record.call,
        from_code=True,
        run_id=record.run,
    )


def _record(raw: str) -> dict[str, object] | None:
    """Return the JSON record in a line of a log; None if the line is something else."""
    if not raw.startswith("{"):
        return None
    try:
        value = json.loads(raw)
    except ValueError:
        return None
    return value if isinstance(value, dict) and "message" in value else None


def _moment(text: object, before: datetime) -> datetime:
    """Return the time in a record, or `before` if it is invalid."""
    try:
        return datetime.fromisoformat(str(text)).astimezone(UTC)
    except ValueError:
        return before


def _calls_with_output(
    control: Control, log_filter: Filter, limit: int
) -> tuple[list[Call], datetime | None]:
    """Return the calls with recorded output, and the time before which calls were not read."""
    # Filters of calls go by when they were received, which may be long before their end.
    begin = log_filter.since - _LONG if log_filter.since else None
    which = CallFilter(
        network=control.settings.network,
        since=begin,
        until=log_filter.until,
        tags=log_filter.tags,
        limit=limit,
    )

    with suppress(StateDenied):  # an account with hidden payloads
        calls, unread_before = control.store.traffic.calls.with_output(which)
        since = log_filter.since or _EARLIEST
        ended = (call for call in calls if call.finished_at and call.finished_at >= since)
        named = (
            call for call in ended if _is_named(f"{call.socket} {call.worker}", log_filter.names)
        )
        return list(named), unread_before
    return [], None


def _outputs(calls: Sequence[Call], logged: Container[str]) -> list[Line]:
    """Return the recorded output of the calls that have no lines in the logs."""
    return [line for call in calls if call.id not in logged for line in _output(call)]


def _output(call: Call) -> list[Line]:
    at = call.finished_at or _EARLIEST
    line = Line(
        at=at,
        source=call.socket,
        level="print",
        text="",
        call_id=call.id,
        from_code=True,
        run_id=call.run_id,
    )
    return [replace(line, text=text) for text in final_text(call.output).splitlines()]


def _is_named(source: str, names: Sequence[str]) -> bool:
    """Return whether a text contains one of these names as a whole word; true without names.

    >>> _is_named("vm.shop.parse.worker.1", ["parse"]), _is_named("vm.shop.parse.worker.1", ["par"])
    (True, False)
    """
    return not names or any(re.search(rf"(?<!\w){re.escape(name)}(?!\w)", source) for name in names)


def _may_mention(source: str, names: Sequence[str]) -> bool:
    """Return whether a log may contain lines about these names; daemons log about all objects.

    The log of a worker contains the output of all sockets of its processor.
    """
    owners = [name.rpartition(".")[0] for name in names if "." in name]
    return source.startswith(_DAEMONS) or _is_named(source, [*names, *owners])


def _lines_about(lines: list[Line], names: Sequence[str]) -> list[Line]:
    """Return the lines from or about one of these names."""
    if not names:
        return lines
    named = {source for source in {line.source for line in lines} if _is_named(source, names)}
    mentions = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, names))})(?!\w)").search
    return [
        line for line in lines if line.source in named or mentions(f"{line.source} {line.text}")
    ]


def unknown_name_error(
    control: Control, names: Sequence[str], lines: Sequence[Line]
) -> NotFound | None:
    """Return an error for a name without an object and without lines, else None.

    Deleted objects may have lines, so these are searched first.
    """
    texts = [f"{line.source} {line.text}" for line in lines]
    unmatched = [name for name in names if not any(_is_named(text, [name]) for text in texts)]
    known = known_names(control) if unmatched else []
    for name in unmatched:
        if not any(_is_named(other, [name]) for other in known):
            tasks = shortest_names(control.store.flows.processors(control.settings.network))
            near = suggest_id(name) or nearest(name, [*known, *tasks.values()])
            return NotFound("log", name, near=near, remedy="flowctl ls processors, or flowctl logs")
    return None


def known_names(control: Control) -> list[str]:
    """Return the names that lines may be about."""
    flows = control.store.flows
    fleet = control.store.fleet
    network = control.settings.network
    return [
        *(processor.name for processor in flows.processors(network)),
        *(socket.name for socket in flows.sockets(network)),
        *(agent.name for agent in fleet.agents()),
        *(agent.node for agent in fleet.agents()),
        *(worker.name for worker in fleet.workers(network)),
        *_DAEMONS,
    ]


class _Matcher:
    def __init__(self, log_filter: Filter, pattern: re.Pattern[str] | None) -> None:
        self.since = log_filter.since
        self.until = log_filter.until
        self.pattern = pattern
        self.without_output = log_filter.without_output

    def __call__(self, line: Line) -> bool:
        if self.without_output and line.from_code:
            return False
        is_within = self.since is None or line.at >= self.since
        is_within = is_within and (self.until is None or line.at <= self.until)
        return is_within and (self.pattern is None or bool(self.pattern.search(line.text)))


def matcher(log_filter: Filter) -> _Matcher:
    """Return a function that tests the time and the text of a line.

    Raises:
        InvalidInput: the expression cannot be read.
    """
    try:
        pattern = re.compile(log_filter.grep) if log_filter.grep else None
    except re.error as error:
        raise InvalidInput(f"--grep {log_filter.grep!r}: {error}") from error
    return _Matcher(log_filter, pattern)
