"""Opens an incident report as a cluster that cannot be changed and whose clock is stopped."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, NoReturn, cast

import msgspec
from msgspec import Struct

from flowctl.base import decoding
from flowctl.base.clock import Clock, SystemClock
from flowctl.base.config.contexts import DEFAULT
from flowctl.base.config.settings import Settings
from flowctl.broker.base import Depth
from flowctl.errors import InvalidInput, Refused
from flowctl.model.addresses import QueueName
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control, LazyBroker, open_control
lazy from flowctl.base.text import texts
lazy from flowctl.features.reports.services import report_archive

if TYPE_CHECKING:
    from flowctl.broker.base import Broker

ABOUT, STATE, QUEUES = "about.json", "state.dump", "queues.json"
"""Members that are read when a report is opened; the others are for people."""


class About(Struct, frozen=True):
    """What is read from the description of a report."""

    created_at: datetime
    host: str = ""
    missing: tuple[str, ...] = ()


class StoppedClock(SystemClock):
    """A clock that always shows the time of the report."""

    def __init__(self, at: datetime) -> None:
        self._at = at

    def now(self) -> datetime:
        """Return the time of the report."""
        return self._at


class RecordedBroker:
    """The queues of a report, without their messages."""

    def __init__(self, rows: Sequence[QueueRow]) -> None:
        self._depths = {
            row.name: Depth(
                ready=row.ready or 0,
                unacked=row.unacked or 0,
                consumers=row.consumers or 0,
                delayed=row.delayed or 0,
            )
            for row in rows
        }

    def depth(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Return the recorded depths."""
        return {name: self._depths[name] for name in queues if name in self._depths}

    def queues(self) -> list[str]:
        """Return the names of the recorded queues."""
        return sorted(self._depths)

    def block_reason(self) -> str:
        """Return that nothing is known to be blocked."""
        return ""

    def close(self) -> None:
        """There is no connection."""

    def __getattr__(self, name: str) -> NoReturn:
        raise Refused("a report contains no messages of queues")


class OpenedReport(Struct, frozen=True, kw_only=True):
    """A report that was unpacked into a folder."""

    about: About
    settings: Settings
    folder: Path

    @property
    def clock(self) -> Clock:
        """The time of the report."""
        return StoppedClock(self.about.created_at)

    @contextmanager
    def control(self) -> Iterator[Control]:
        """Open its state, as `open_control` does for a cluster."""
        with open_control(self.settings, clock=self.clock) as control:
            yield replace(control, lazy_broker=LazyBroker(lambda: _broker(self.folder)))


@contextmanager
def open_report(settings: Settings, file: Path) -> Iterator[OpenedReport]:
    """Open a report for a `with` block; `settings` are those of the user.

    Raises:
        InvalidInput: the file is not a report, or is damaged.
        SchemaMismatch: it was written by a newer version of flowctl.
    """
    with TemporaryDirectory(prefix="flowctl-report-") as name:
        folder = Path(name)
        report_archive.unpack(file, folder)
        try:
            about = decoding.decode((folder / ABOUT).read_bytes(), About)
        except (OSError, msgspec.MsgspecError) as error:
            raise InvalidInput(f"{file} is not a report of flowctl: no {ABOUT}") from error
        yield _load(settings, folder, about)


@contextmanager
def open_copy(settings: Settings, folder: Path, at: datetime) -> Iterator[Control]:
    """Open the copy of a database in a folder."""
    with _load(settings, folder, About(at)).control() as control:
        yield control


def _load(settings: Settings, folder: Path, about: About) -> OpenedReport:
    report = OpenedReport(about=about, settings=_settings(settings, folder), folder=folder)
    with open_control(report.settings) as control:
        if (folder / STATE).exists():
            with (folder / STATE).open("rb") as stream:
                control.store.dumps.load(texts.lines(stream, STATE), STATE)
        else:  # the database did not respond
            control.store.migrate()
    return report


def _settings(settings: Settings, folder: Path) -> Settings:
    """Return the settings of a user for the state in a folder."""
    place: dict[str, Any] = {name: folder / name for name in ("data", "run", "cache", "logs")}
    return replace(
        settings,
        paths=replace(settings.paths, **place),
        state=f"sqlite:///{folder}/state.db",
        broker=f"embedded:///{folder}/broker.db",
        network="",
        adaptors=(),
        secret_keys=folder / "secret.keys",
        readonly=True,
        production=False,
        context=DEFAULT,
        origin={**settings.origin, "readonly": "the report"},
    )


def _broker(folder: Path) -> Broker:
    try:
        rows = decoding.decode((folder / QUEUES).read_bytes(), list[QueueRow])
    except OSError, msgspec.MsgspecError:
        rows = []
    return cast("Broker", RecordedBroker(rows))
