"""The git source of a processor: its commits and tags, the code at each, and which one runs."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from flowctl.base.config.settings import redact
from flowctl.base.text.formatting import printable
from flowctl.errors import FlowError, InvalidInput, NotFound, Refused
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.commit import Commit
from flowctl.model.networks.source import Source, SourceKind
from flowctl.output.render.basics.highlighting import numbered
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line, wrap_words
from flowctl.output.render.basics.listing import board
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks import commits
from flowctl.output.render.networks.changes import with_tone
from flowctl.services.control import Control
from flowctl.services.sources.git_history import MOST, GitHistory
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.browser import Browser
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.dashboard import Sheet, Tile
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.cluster import fleet, processors

_MOST_LINES = 3000
_HEADERS = ("diff --git ", "index ")
"""The beginnings of the lines of a diff that are left out."""


@dataclass(frozen=True)
class SourceReading:
    """A source at one moment, with the texts of the selected commit."""

    processor: Target
    source: Source
    running: commits.Running
    commit: str = ""
    code: Sequence[Line] = ()
    changes: Sequence[Line] = ()

    @property
    def current(self) -> str:
        """The commit that others are compared with."""
        return self.source.commit or next(iter(self.running), "")


class SourceView(Browser):
    """The repository is fetched once, in a separate thread, so a slow one delays nothing else."""

    kind = "commit"
    nouns = "commits"
    empty_text = "no commits were read"
    period = 2.0

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._history: GitHistory | None = None
        self._commits: dict[str, Commit] = {}
        self._fetched: object = None
        """What the last fetch was begun for."""
        self._requested = ""
        """The commit whose code the reader reads."""
        self._notice = line(("reading the repository…", Tone.DIM))
        """Why there is no code."""
        self.set_tiles(
            *self.tiles,
            Tile("source", Sheet(self._summary)),
            Tile("code", Sheet(lambda width, _: self._text(width, "code"))),
            Tile("changes", Sheet(lambda width, _: self._text(width, "changes"))),
        )

    @property
    def _seen(self) -> SourceReading | None:
        return self.reading.value if self.reading.at else None

    @property
    def _commit(self) -> Commit | None:
        return self._commits.get(self.grid.row.name) if self.grid.row else None

    def reader(self) -> Read:
        """Read the source, its workers, and the code of the selected commit."""
        about = self.location.about
        history = self._history
        last = self._seen
        self._requested = commit = self._commit.id if self._commit else ""
        assert about is not None

        def read(control: Control) -> SourceReading:
            nonlocal last
            processor = processors.find(control, processor_of(SocketName(about.address)))
            source = processor.spec.source
            if source.kind is not SourceKind.GIT:
                raise InvalidInput(f"the code of {processor.name} is not in a git repository")

            running = commits.running_commits(
                fleet.workers(control, processor.network, processor.name)
            )
            new = SourceReading(
                Target("processor", processor.name, processor.network), source, running
            )

            if history and commit:
                reusable = (
                    last if last and (last.commit, last.current) == (commit, new.current) else None
                )
                texts = (
                    (reusable.code, reusable.changes)
                    if reusable
                    else _texts(history, new.current, commit)
                )
                new = SourceReading(new.processor, source, running, commit, *texts)

            last = new
            return new

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the commits; fetch them if the source is new, or names an unknown one."""
        source = value.source
        now = self.main_screen.now()
        needed = source.url, source.module, source.path, source.commit
        if self._fetched != needed:
            self._fetched = needed
            self._fetch(source, {source.commit, *value.running})
        table = commits.commit_table([*self._commits.values()], source, value.running, now)
        super().show(board(table), stale=stale)
        self.tiles[2].note = [Span(printable(source.module), Tone.DIM)]
        self.draw_panels()

    def count_text(self) -> str:
        """Return the number of commits, and whose they are."""
        count = f"the newest {MOST} commits" if len(self._commits) >= MOST else super().count_text()
        return f"{count} of {self.reading.value.processor.address}"

    def command(self) -> str:
        """Return nothing: no command lists the commits."""
        return ""

    def _fetch(self, source: Source, running: set[str]) -> None:
        begun = self._fetched

        def use(history: GitHistory | None, listed: Sequence[Commit], notice: Line) -> None:
            # A newer fetch has begun; after `r` it is for an equal source, hence `is`.
            if self._fetched is not begun:
                return
            reading = self._seen
            is_first = not self._commits
            self._history = history
            self._notice = notice
            self._commits = {commit.id: commit for commit in listed}
            if is_first and reading and reading.current in self._commits:
                self.grid.remembered = self.grid.remembered or reading.current
            self.display_reading()
            self.read_again()

        def fetch(control: Control) -> None:
            history = GitHistory(control, source, running)
            listed = history.commits()
            self.call_later(
                use, history, listed, line("" if listed else "The repository has no commits.")
            )

        def on_error(error: FlowError) -> None:
            reason = sentence(error).replace(source.url, redact(source.url))
            self.call_later(use, None, (), line((printable(reason), Tone.BAD), "  r tries again."))

        self.main_screen.threads.submit(fetch, on_error)

    def do_refresh(self) -> None:
        """Fetch the repository again, too."""
        self._fetched = None
        self._notice = line(("reading the repository…", Tone.DIM))
        super().do_refresh()

    def on_scrollable_moved(self) -> None:
        """Read the code of another commit."""
        if self._commit and self._commit.id != self._requested:
            self.read_again()

    def _summary(self, width: int, _height: int) -> list[Line]:
        if (reading := self._seen) is None:
            return []
        about = [EMPTY, *commits.commit_lines(self._commit)] if self._commit else []
        url = line(("source   ", Tone.DIM), printable(redact(reading.source.url)))
        lines = [url, *commits.running_lines(reading.source, reading.running), *about]
        return [piece for row in lines for piece in wrap_words(row, width)]

    def _text(self, width: int, which: str) -> Sequence[Line]:
        reading = self._seen
        if reading is None or self._commit is None:
            return wrap_words(self._notice, width) if reading else ()
        if reading.commit != self._commit.id:
            return ()
        if which == "code":
            return reading.code
        return reading.changes or [line(("The same code as runs now.", Tone.DIM))]

    def do_enter(self) -> None:
        """Offer to run the selected commit."""
        self.main_screen.run(self.main_screen.cockpit.registry["source.run"])

    def choice(self) -> tuple[Target, Source, Sequence[Line]]:
        """Return the processor, its source at the selected commit, and the lines that this changes.

        Only the tip of its branch keeps the branch: a restart would leave any other commit.

        Raises:
            Refused: no commit is selected, or its code was not read yet.
        """
        reading = self._seen
        commit = self._commit
        if reading is None or commit is None or reading.commit != commit.id:
            raise Refused("no commit was read yet")
        names = (*commit.tags, *commit.branches)
        ref = reading.source.ref if reading.source.ref in names else next(iter(names), commit.id)
        return (
            reading.processor,
            replace(reading.source, ref=ref, commit=commit.id),
            reading.changes,
        )


def _texts(history: GitHistory, current: str, commit: str) -> tuple[list[Line], list[Line]]:
    """Return the code at a commit, and what it changes in that of the current one."""
    try:
        code = numbered(history.code(commit), _MOST_LINES)
    except (NotFound, InvalidInput) as error:
        code = [line((printable(f"At this commit: {error.message}"), Tone.WARN))]
    rows = [
        row
        for row in history.changes(current, commit).split("\n")[:-1]
        if not row.startswith(_HEADERS)
    ]
    omitted_lines = (
        [line((f"and {len(rows) - _MOST_LINES:,} more lines", Tone.DIM))]
        if rows[_MOST_LINES:]
        else []
    )
    return code, [*(with_tone(row, row[:1]) for row in rows[:_MOST_LINES]), *omitted_lines]
