"""Bare local copies of git repositories, one per host and address, and checkouts from them.

Repositories are treated as hostile: git gets neither our environment nor the user's configuration,
and runs no hooks or helpers. A password goes to git through its environment, never through the
command line.
"""

import hashlib
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from agentd.provisioning.builds import BuildLog, build_lock, build_once, run, staging_folder
from agentd.provisioning.git_urls import split_secret
from flowctl.base.clock import Clock
from flowctl.errors import BuildFailed
from flowctl.model.networks.source import is_commit, remote_ref

FETCH_SECONDS = 600.0
LFS_SECONDS = 1200.0
LOCAL_SECONDS = 120.0

_SHA = re.compile(r"[0-9a-f]{40}")
_FLAGS = (
    "-c", "protocol.ext.allow=never",
    "-c", "protocol.file.allow=user",
    "-c", "core.hooksPath=/dev/null",
    "-c", "core.fsmonitor=false",
    "-c", "credential.helper=",
    "-c", "gc.auto=0",
    "-c", "maintenance.auto=false",
    "-c", "fetch.fsckObjects=true",
    "-c", "submodule.recurse=false",
)  # fmt: skip
_MODULE = re.compile(r"submodule\.(.+)\.(path|url|update)")


NO_REDIRECTS = {"http.followRedirects": "false"}
"""Settings of git with which a server cannot refer to a repository on another one."""


class Submodule(NamedTuple):
    """Another repository at a path of a commit."""

    path: str
    url: str
    """As written in `.gitmodules`; may be relative."""
    commit: str


class Mirror:
    """The local copy of one repository; use it only while holding its lock."""

    def __init__(self, url: str, folder: Path, log: BuildLog, *, redirects: bool = True) -> None:
        self.address = url
        """With its login."""
        self._url, self._secret_url = split_secret(url)
        self.folder = folder
        self._log = log
        self._settings = {} if redirects else NO_REDIRECTS

    def prepare(self) -> None:
        """Create the mirror if it is missing."""
        if not (self.folder / "HEAD").exists():
            with staging_folder(self.folder) as work:
                self._run(["init", "--quiet", "--bare", "--template=", str(work)], "git init")

    def resolve(self, ref: str) -> tuple[str, str]:
        """Fetch `ref` and return the commit it names now, with a note.

        Raises:
            BuildFailed: there is no such ref, or neither the remote nor the mirror can provide it.
        """
        if _SHA.fullmatch(ref) and self._commit(ref):
            return ref, ""
        try:
            listed = self._list()
        except BuildFailed:
            known = self._last_commit(ref)
            if not known:
                raise
            note = (
                f"the repository cannot be reached; using commit {known[:12]} from an earlier fetch"
            )
            self._log.write(note)
            return known, note
        return self._fetch(ref, listed), ""

    def check_out(self, commit: str, folder: Path, *, clock: Clock) -> None:
        """Write the files of a commit into `folder`, completely or not at all."""
        build_once(folder, lambda work: self.write_tree(commit, work), clock=clock)

    def write_tree(self, commit: str, work: Path) -> None:
        """Write the files of a commit into a folder, without submodules and Git LFS content."""
        with self._index_of(commit, work) as env:
            tree = self._local(["write-tree"], env).strip()
            expected_tree = self._local(["rev-parse", "--verify", f"{commit}^{{tree}}"]).strip()
            if tree != expected_tree:
                raise self._log.fail(f"commit {commit} does not match its checksum")
            self._local(["checkout-index", "--all"], env)

    @contextmanager
    def _index_of(self, commit: str, work: Path) -> Iterator[dict[str, str]]:
        """Yield the variables with which git has a commit as its index, and `work` as its files."""
        index = self.folder / f"index.{os.getpid()}"
        env = {"GIT_INDEX_FILE": str(index), "GIT_WORK_TREE": str(work)}
        try:
            self._local(["read-tree", commit], env)
            yield env
        finally:
            index.unlink(missing_ok=True)

    def uses_lfs(self, commit: str) -> bool:
        """Return whether the attributes of a commit name Git LFS."""
        search = ["grep", "--quiet", "filter=lfs", commit, "--", ":(glob)**/.gitattributes"]
        try:
            self._local(search)
        except BuildFailed:  # no line matches
            return False
        return True

    def lfs_paths(self, commit: str, work: Path, patterns: Sequence[str]) -> set[str]:
        """Return the paths in Git LFS; with `patterns` as in .gitignore, only those that match."""
        options = ["--ignored", *(f"--exclude={text}" for text in patterns)] if patterns else []
        listing = ["ls-files", "-z", "--cached", *options, "--", ":(attr:filter=lfs)"]
        with self._index_of(commit, work) as env:
            return set(self._local(listing, env, is_logged=False).split("\0")) - {""}

    def fetch_lfs(self, commit: str, settings: Mapping[str, str]) -> None:
        """Download the files of a commit that are in Git LFS, with further settings of git."""
        remote = {"remote.origin.url": self._url}
        self._remote(["lfs", "fetch", "origin", commit], LFS_SECONDS, {**remote, **settings})

    def lfs_object(self, digest: str) -> Path:
        """Return where `fetch_lfs` stores the file with this SHA-256."""
        return self.folder / "lfs" / "objects" / digest[:2] / digest[2:4] / digest

    def settings_in(self, commit: str, file: str) -> list[tuple[str, str]]:
        """Return the keys and values in a file of a commit, in the format of git's settings."""
        if file not in self._entries(commit, [file]):
            return []
        listing = ["config", "--blob", f"{commit}:{file}", "--list", "-z"]
        entries = self._local(listing, is_logged=False).split("\0")
        return [(key, value) for key, _, value in (entry.partition("\n") for entry in entries)]

    def submodules(self, commit: str) -> list[Submodule]:
        """Return the submodules of a commit that `.gitmodules` lists."""
        modules: dict[str, dict[str, str]] = {}
        for key, value in self.settings_in(commit, ".gitmodules"):
            if named := _MODULE.fullmatch(key):
                modules.setdefault(named[1], {})[named[2]] = value

        known = {
            module["path"]: module
            for module in modules.values()
            if module.keys() >= {"path", "url"}
        }

        entries = self._entries(commit, list(known)) if known else {}
        return [
            Submodule(path, known[path]["url"], sha)
            for path, (kind, sha) in entries.items()
            if kind == "commit" and path in known and known[path].get("update") != "none"
        ]

    def _entries(self, commit: str, paths: Sequence[str]) -> dict[str, tuple[str, str]]:
        """Return type and name of the existing objects at these paths of a commit."""
        text = self._local(["ls-tree", "-z", commit, "--", *paths], is_logged=False)
        entries = (entry.partition("\t") for entry in text.split("\0") if entry)
        return {path: (about.split()[1], about.split()[2]) for about, _, path in entries}

    def _list(self) -> dict[str, str]:
        """List the refs of the remote."""
        text = self._remote(["ls-remote", "--", self._url], 120.0)
        pairs = (line.strip().partition("\t") for line in text.splitlines())
        return {name: sha for sha, _, name in pairs if _SHA.fullmatch(sha)}

    def _fetch(self, ref: str, listed: dict[str, str]) -> str:
        name = remote_ref(ref, listed)
        if name and not (is_commit(ref) and name.startswith("refs/heads/")):
            return self._fetch_ref(name)
        if is_commit(ref) and (commit := self._fetch_commit(ref)):
            return commit
        if name:
            return self._fetch_ref(name)
        raise self._log.fail(
            f'the repository has no branch, tag or commit "{ref}"' if ref else "it has no commit"
        )

    def _fetch_ref(self, name: str) -> str:
        kept = _saved_ref(name)
        options = ["fetch", "--no-tags", "--no-recurse-submodules", "--depth=1", "--force"]
        self._remote([*options, "--", self._url, f"+{name}:{kept}"], FETCH_SECONDS)
        return self._local(["rev-parse", "--verify", f"{kept}^{{commit}}"]).strip()

    def _fetch_commit(self, ref: str) -> str:
        """Fetch a commit that no ref names: alone if the remote allows it, else with everything."""
        options = ["fetch", "--no-recurse-submodules", "--force"]
        if _SHA.fullmatch(ref):
            try:
                one = [*options, "--no-tags", "--depth=1", "--", self._url, ref]
                self._remote(one, FETCH_SECONDS)
            except BuildFailed:
                self._log.write("the remote does not serve single commits; fetching all branches")
        if not self._commit(ref):
            shallow = ["--unshallow"] if (self.folder / "shallow").exists() else []
            everything = ["+refs/heads/*:refs/all/heads/*", "+refs/tags/*:refs/all/tags/*"]
            self._remote([*options, *shallow, "--", self._url, *everything], FETCH_SECONDS)
        return self._commit(ref)

    def _last_commit(self, ref: str) -> str:
        """Return the commit that `ref` named at its last fetch."""
        names = [f"refs/tags/{ref}", f"refs/heads/{ref}"] if ref else ["HEAD"]
        places = [*map(_saved_ref, names), *([ref] if is_commit(ref) else [])]
        return next(filter(None, map(self._commit, places)), "")

    def _commit(self, name: str) -> str:
        """Return the commit that a name refers to in the mirror, or nothing."""
        try:
            return self._local(["rev-parse", "--verify", "--quiet", f"{name}^{{commit}}"]).strip()
        except BuildFailed:
            return ""

    def _local(
        self, arguments: Sequence[str], env: dict[str, str] | None = None, *, is_logged: bool = True
    ) -> str:
        command = ["--git-dir", str(self.folder), *arguments]
        return self._run(command, f"git {arguments[0]}", env=env, is_logged=is_logged)

    def _remote(
        self, arguments: Sequence[str], timeout: float, more: Mapping[str, str] | None = None
    ) -> str:
        settings = {**self._settings, **(more or {})}
        if self._secret_url:
            settings[f"url.{self._secret_url}.insteadOf"] = self._url
        env = git_settings(settings)
        command = ["--git-dir", str(self.folder), *arguments]
        return self._run(command, f"git {arguments[0]} of {self._url}", timeout=timeout, env=env)

    def _run(
        self,
        arguments: Sequence[str],
        what: str,
        *,
        timeout: float = LOCAL_SECONDS,
        env: dict[str, str] | None = None,
        is_logged: bool = True,
    ) -> str:
        command = ["git", *_FLAGS, *arguments]
        guarded = _environment(self._url) | (env or {})
        shown = ["git", *arguments]
        return run(
            command,
            what,
            log=self._log,
            timeout=timeout,
            env=guarded,
            shown=shown,
            is_logged=is_logged,
        )


@contextmanager
def open_mirror(
    url: str, *, cache: Path, log: BuildLog, clock: Clock, allowed: Sequence[str] = ()
) -> Iterator[Mirror]:
    """Yield the mirror of a repository, locked; never open a second one meanwhile.

    With a list of `allowed` sources, redirects are not followed.

    Repositories may contain each other as submodules: two builders would wait for one another.
    """
    folder = cache / "git" / hashlib.sha256(url.encode()).hexdigest()[:24]
    with build_lock(folder, clock=clock):
        mirror = Mirror(url, folder, log, redirects=not allowed)
        mirror.prepare()
        yield mirror


def git_settings(values: Mapping[str, str]) -> dict[str, str]:
    """Return variables that give settings to git, and to the git that an installer starts."""
    variables = {"GIT_CONFIG_COUNT": str(len(values))}
    for number, (name, value) in enumerate(values.items()):
        variables |= {f"GIT_CONFIG_KEY_{number}": name, f"GIT_CONFIG_VALUE_{number}": value}
    return variables


def _environment(url: str) -> dict[str, str]:
    """Return variables that make git ignore all configuration but its command line."""
    local = url.startswith("file:")
    return {
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_CONFIG_GLOBAL": "/dev/null",
        "GIT_ALLOW_PROTOCOL": "file" if local else "https:ssh",
        "GIT_ASKPASS": "true",
        "GIT_SSH_COMMAND": "ssh -oBatchMode=yes -oStrictHostKeyChecking=yes -oControlMaster=no"
        " -oConnectTimeout=15",
    }


def _saved_ref(name: str) -> str:
    """Return the ref of the mirror that stores a ref of the remote."""
    return f"refs/kept/{name.removeprefix('refs/')}"
