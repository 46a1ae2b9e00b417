"""Read Python modules from git repositories, as the user of this program."""

import os
import posixpath
import re
import subprocess
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath
from shutil import rmtree
from tempfile import mkdtemp
from weakref import finalize

from flowctl.errors import InvalidInput, NotFound, NotText, Refused
from flowctl.model.networks.flow import Source
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.source import is_commit
from flowctl.recipe.syntax.safe_arguments import (
    git_ref_problem,
    git_url_problem,
    inner_path_problem,
)
from flowctl.recipe.syntax.scalars import is_identifier
lazy from flowctl.base.text import texts

_TIMEOUT = 10.0
_FETCH_TIMEOUT = 120.0
ALL_REFS = ("+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*")
_FOLDER = "040000"
_ELSEWHERE = frozenset({"120000", "160000"})
"""The modes of links and submodules."""
_FILTER = re.compile(r"^(?!\s*#|\S*\.ipynb\s).*\sfilter=(\S+)", re.MULTILINE)
"""A filter in .gitattributes; those of notebooks only remove outputs."""
_ENVIRONMENT = {
    "GIT_ALLOW_PROTOCOL": "https:ssh:file",
    "GIT_TERMINAL_PROMPT": "0",
    "SSH_ASKPASS_REQUIRE": "never",
    "LC_ALL": "C",
}


def remote_commits(url: str) -> dict[str, str]:
    """Return the commit of each ref of a repository, by its full name.

    Raises:
        InvalidInput: the address is invalid, or git cannot read from it.
    """
    if problem := git_url_problem(url):
        raise InvalidInput(problem)
    lines = _git(url, "/", "ls-remote", "--", url).decode(errors="replace").splitlines()
    # An annotated tag has a second line, with its commit.
    pairs = (line.partition("\t") for line in lines)
    return {name.removesuffix("^{}"): commit for commit, _, name in pairs}


def _git(url: str, folder: str, *arguments: str, timeout: float = _TIMEOUT) -> bytes:
    command = ["git", *arguments]
    try:
        process = subprocess.run(
            command,
            cwd=folder,
            env=git_environment() | _ssh_variables(arguments),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=timeout,
            check=False,
            start_new_session=True,  # without a terminal, the user's ssh asks no questions
        )
    except subprocess.TimeoutExpired as error:
        raise InvalidInput(f"cannot read {url}: no answer within {timeout:.0f}s") from error
    except (OSError, subprocess.SubprocessError) as error:
        raise InvalidInput(f"cannot read {url}: {error}") from error

    if process.returncode:
        lines = process.stderr.decode(errors="replace").strip().splitlines() or ["git failed"]
        reason = next((line for line in lines if line.startswith("fatal: ")), lines[-1])
        raise InvalidInput(f"cannot read {url}: {reason}")
    return process.stdout


def _ssh_variables(arguments: Sequence[str]) -> dict[str, str]:
    """Return the variable with which ssh tries no password.

    There is none if it would override a setting of the user.
    """
    if arguments[0] not in ("fetch", "ls-remote") or os.environ.keys() & {
        "GIT_SSH",
        "GIT_SSH_COMMAND",
    }:
        return {}

    configured = subprocess.run(
        ["git", "config", "core.sshCommand"],
        cwd="/",
        env=git_environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=_TIMEOUT,
        check=False,
    )
    return {} if configured.stdout else {"GIT_SSH_COMMAND": "ssh -o BatchMode=yes"}


def git_environment() -> dict[str, str]:
    """Return the variables for git, without those by which a git hook names its own repository."""
    of_hook = (
        "GIT_DIR",
        "GIT_WORK_TREE",
        "GIT_INDEX_FILE",
        "GIT_OBJECT_DIRECTORY",
        "GIT_QUARANTINE_PATH",
    )
    return {name: text for name, text in os.environ.items() if name not in of_hook} | _ENVIRONMENT


class Repository:
    """The files of one commit of a repository.

    They are in a temporary folder that is removed with this object.
    """

    def __init__(self, source: Source) -> None:
        """Fetch the commit that a `git` source names, without its history if possible.

        Raises:
            InvalidInput: the address is invalid, or git cannot fetch from it.
            Refused: the repository has no commit with this ID.
        """
        self._source = source
        ref = source.commit or source.ref or "HEAD"
        if problem := git_url_problem(source.url) or git_ref_problem(ref):
            raise InvalidInput(problem)
        self._folder = mkdtemp(prefix="flowctl-git-")
        finalize(self, rmtree, self._folder, ignore_errors=True)
        self._git("init", "--quiet", "--bare", "--template=", ".")
        self._commit = self._load(ref)

    def _load(self, ref: str) -> str:
        """Fetch a commit, and return its name here."""
        try:
            self._fetch("--depth=1", "--", self._source.url, ref)
        except InvalidInput:
            if not is_commit(ref):
                raise
            return self._find(ref)
        return "FETCH_HEAD"

    def _git(self, *arguments: str, timeout: float = _TIMEOUT) -> bytes:
        return _git(self._source.url, self._folder, *arguments, timeout=timeout)

    def _fetch(self, *arguments: str) -> None:
        self._git("fetch", "--quiet", "--no-tags", *arguments, timeout=_FETCH_TIMEOUT)

    def _find(self, commit: str) -> str:
        """Return a commit that the remote does not serve alone, or that is abbreviated."""
        self._fetch("--", self._source.url, *ALL_REFS)
        try:
            return self._git("rev-parse", "--verify", f"{commit}^{{commit}}").decode().strip()
        except InvalidInput:
            raise Refused(
                f'the repository has no branch, tag or commit "{commit}"',
                remedy="push it, or name another one",
            ) from None

    @cached_property
    def _modes(self) -> dict[str, str]:
        """The mode of each file, link, submodule and folder."""
        listed = self._git("ls-tree", "-r", "-t", "-z", self._commit).decode(errors="replace")
        entries = (entry.partition("\t") for entry in listed.split("\0") if entry)
        return {path: about.split()[0] for about, _, path in entries}

    def may_have(self, path: str) -> bool:
        """Return whether a path exists, or leads into a submodule or link of unknown content."""
        normalized = PurePosixPath(posixpath.normpath(path))
        is_unknown = any(self._modes.get(str(above)) in _ELSEWHERE for above in normalized.parents)
        return is_unknown or str(normalized) in self._modes or not normalized.parts

    def is_file(self, path: str) -> bool:
        """Return whether a path is a regular file."""
        return self._modes.get(posixpath.normpath(path), "").startswith("100")

    def file_text(self, path: str) -> str | None:
        """Return the text of a file; None if there is none.

        Raises:
            InvalidInput: it is no text, or it may be in a submodule or behind a link.
        """
        path = posixpath.normpath(path)
        if self.is_file(path):
            return texts.decode(self._git("show", f"{self._commit}:{path}"), path)
        if self.may_have(path) and self._modes.get(path) != _FOLDER and path != ".":
            raise InvalidInput(f"{path} cannot be read without a checkout")
        return None

    def filters(self) -> set[str]:
        """Return the names of the filters that its attributes give to files, such as `lfs`."""
        files = (path for path in self._modes if posixpath.basename(path) == ".gitattributes")
        contents = (self._git("show", f"{self._commit}:{file}") for file in files)
        return {
            name for text in contents for name in _FILTER.findall(text.decode(errors="replace"))
        }

    def filtered_code(self, name: str) -> list[str]:
        """Return the files in the folder of the code that have a filter, except notebooks."""
        self._git("read-tree", self._commit)
        folder = posixpath.normpath(self._source.path)
        selection = f":(attr:filter={name},literal){folder}", ":(exclude)*.ipynb"
        listed = self._git("--work-tree=.", "ls-files", "-z", "--", *selection)
        return listed.decode(errors="replace").split("\0")[:-1]

    def provides(self, name: str) -> bool:
        """Return whether the code may have a module or package of this top-level name."""
        base = posixpath.join(self._source.path, name)
        return self.may_have(base) or self.may_have(f"{base}.py")

    def text(self, module: str) -> str | None:
        """Return the text of a module; None if there is none, or it cannot be read."""
        try:
            return self.read(module) if module in self._files else None
        except InvalidInput:
            return None

    @cached_property
    def _files(self) -> dict[str, str]:
        """The file of each module."""
        start = f"{posixpath.normpath(self._source.path)}/".removeprefix("./")
        by_module = {}
        for file in self._modes:
            if file.startswith(start) and file.endswith(".py"):
                parts = file.removeprefix(start).removesuffix(".py").split("/")
                parts = parts[:-1] if parts[-1] == "__init__" else parts
                if parts and all(map(is_identifier, parts)):
                    by_module[".".join(parts)] = file
        return by_module

    @property
    def modules(self) -> list[str]:
        """The names of all modules."""
        return sorted(self._files)

    def read(self, module: str) -> str:
        """Return the text of a module, which may be followed by `:Class`.

        Raises:
            NotFound: there is no such module.
        """
        name = module.partition(":")[0]
        if name not in self._files:
            near = nearest(name, self._files)
            raise NotFound("module", name, near=near, remedy="enter another module")
        file = self._files[name]
        try:
            return texts.decode(self._git("show", f"{self._commit}:{file}"), file)
        except NotText as error:
            raise InvalidInput(f"{file}: {error.reason}") from error


def read_module(source: Mapping[str, str]) -> str | None:
    """Return the text of the module of a `git` source; None if it is not on this host."""
    url = source.get("git", "")
    ref = source.get("ref", "HEAD")
    module = source["module"].partition(":")[0].replace(".", "/")
    base = posixpath.join(source.get("path", ""), module)
    if not url.startswith("file:///") or git_ref_problem(ref) or inner_path_problem(base):
        return None
    folder = url.removeprefix("file://")
    files = (f"{base}.py", f"{base}/__init__.py")
    return next((text for file in files if (text := _show(folder, ref, file)) is not None), None)


def _show(folder: str, ref: str, file: str) -> str | None:
    """Return a file of a commit."""
    if not Path(folder).is_dir():
        return None
    command = ["git", "-C", folder, "show", f"{ref}:{file}"]
    try:
        process = subprocess.run(command, capture_output=True, timeout=_TIMEOUT, check=False)
        return texts.decode(process.stdout, file) if process.returncode == 0 else None
    except OSError, subprocess.SubprocessError, NotText:
        return None
