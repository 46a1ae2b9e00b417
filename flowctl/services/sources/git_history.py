"""The commits of a git source, with their tags and their code."""

from contextlib import suppress
from copy import copy
from datetime import UTC, datetime

from flowctl.base.config import source_addresses
from flowctl.base.config.settings import redact
from flowctl.errors import Denied, InvalidInput
from flowctl.model.networks.commit import Commit
from flowctl.model.networks.source import Source, is_commit
from flowctl.services.control import Control
from flowctl.services.sources.git_code import ALL_REFS, Repository, remote_commits

MOST = 200
"""The number of commits that are listed, beside those with a tag or a branch."""
_FORMAT = "--format=%H%x00%ct%x00%an%x00%D%x00%s"


class GitHistory(Repository):
    """The latest commits of all branches and tags, in a temporary folder."""

    def __init__(self, control: Control, source: Source, running: set[str]) -> None:
        """Fetch them, and the commits that are `running`, as the user of this program.

        Raises:
            Denied: the user is on another machine, or this one does not allow the address.
            InvalidInput: git cannot fetch from the address.
        """
        if control.is_remote:
            raise Denied(
                "repositories are not read in a browser or report", remedy="use flowctl in a shell"
            )
        allowed = control.settings.allowed_sources
        if allowed and not any(
            source_addresses.matches(source.url, pattern) for pattern in allowed
        ):
            raise Denied(
                f'source "{redact(source.url)}" is not allowed on this host',
                remedy="have its administrator add it to `allowed_sources`",
            )
        self._running = sorted(filter(is_commit, running))
        super().__init__(source)

    def _load(self, ref: str) -> str:
        url = self._source.url
        try:
            self._fetch(f"--depth={MOST}", "--", url, *ALL_REFS)
        except InvalidInput:
            if remote_commits(url):  # without any, git fails and gives no reason
                raise
        for commit in self._running:
            with suppress(InvalidInput):  # it was removed, or the server only sends branches
                if commit not in self._git("rev-list", "--all").decode():
                    self._fetch("--depth=1", "--", url, f"{commit}:refs/running/{commit}")
        return ref

    def commits(self) -> list[Commit]:
        """Return the commits, newest first."""
        log = "log", "--all", "--decorate=full", "--no-show-signature", _FORMAT
        rows = self._git(*log, "--date-order").decode(errors="replace").split("\n")
        listed = [_commit(*row.split("\0", 4)) for row in rows if row]
        return [
            commit
            for number, commit in enumerate(listed)
            if number < MOST or commit.tags or commit.branches or commit.id in self._running
        ]

    def code(self, commit: str) -> str:
        """Return the module of the source at a commit.

        Raises:
            NotFound: the commit does not have it.
        """
        then = copy(self)
        then._commit = commit  # noqa: SLF001
        for name in ("_modes", "_files"):
            vars(then).pop(name, None)
        return then.read(self._source.module)

    def changes(self, old: str, new: str) -> str:
        """Return the diff of the source's folder between two commits.

        It is empty if the old commit is unknown.
        """
        arguments = "diff", "--no-color", "--no-ext-diff", "--no-textconv", "-U2", old, new
        with suppress(InvalidInput):
            return self._git(*arguments, "--", self._source.path or ".").decode(errors="replace")
        return ""


def _commit(name: str, seconds: str, author: str, refs: str, subject: str) -> Commit:
    names = [ref.rpartition(" ")[2] for ref in refs.split(", ")]

    def under(prefix: str) -> tuple[str, ...]:
        return tuple(name.removeprefix(prefix) for name in names if name.startswith(prefix))

    return Commit(
        id=name,
        at=datetime.fromtimestamp(int(seconds), UTC),
        author=author,
        subject=subject,
        tags=under("refs/tags/"),
        branches=under("refs/heads/"),
    )
