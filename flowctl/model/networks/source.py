"""Where the code of a processor comes from."""

import re
from collections.abc import Container
from enum import StrEnum

from msgspec import Struct

lazy from flowctl.portable.celery.command_lines import application_of


class SourceKind(StrEnum):
    """The origin of the code of a processor."""

    GIT = "git"
    PATH = "path"
    CODE = "code"
    COMMAND = "command"
    PROJECT = "project"


class Source(Struct, frozen=True, kw_only=True):
    """The location of the code. Only the fields of its kind are set."""

    kind: SourceKind
    module: str = ""
    """The module with the tasks, or a class in it as `module:Class`. Not for `command`."""
    url: str = ""
    """git: an https, ssh or file address."""
    ref: str = ""
    """git: branch, tag or commit; if empty, the default branch."""
    commit: str = ""
    """git: the commit to run, which `ref` named when it was applied; if empty, agents resolve
    `ref`.
    """
    path: str = ""
    """path: absolute folder to add to the import path. git, project: folder inside the checkout."""
    code: str = ""
    """code: source code of the module."""
    command: tuple[str, ...] = ()
    """command: program and arguments; reads and writes one JSON line per call, in the folder
    `path`.
    """
    project: str = ""
    """project: the absolute directory that is uploaded, on the machine that applied it."""
    snapshot: str = ""
    """project: the digest of the uploaded files; if empty, a plan reads the directory."""
    exclude: tuple[str, ...] = ()
    """project: patterns as in .gitignore, for further files that are not uploaded."""
    watch: tuple[str, ...] = ()
    """path: further files and folders whose changes need new executors; relative ones start at
    `path`.
    """
    dependencies: str = ""
    """git, project: the file that lists the packages of the code, or `auto`; if empty, none is
    read.
    """
    extras: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    celery: str = ""
    """project, path: instead of `module`, a Celery application as `celery -A` takes it, or the
    command lines of its workers, one on each line.
    """
    django: str = ""
    """project, path: the settings module of a project with `django.tasks`, instead of `module`."""

    @property
    def application(self) -> str:
        """The name of its application; with one, sockets name its tasks instead of functions."""
        if len(self.celery.split()) < 2:
            return self.target

        return application_of(self.celery)

    @property
    def target(self) -> str:
        """Its `celery` or `django`."""
        return self.celery or self.django

    @property
    def framework(self) -> str:
        """The key that names its application."""
        return "celery" if self.celery else "django"

    @property
    def is_in_place(self) -> bool:
        """Whether its files are in a folder of the hosts, so that no version records them."""
        return self.kind in (SourceKind.PATH, SourceKind.COMMAND)

    @property
    def has_checkout(self) -> bool:
        """Whether agents copy the code into their cache; relative requirements start there."""
        return self.kind in (SourceKind.GIT, SourceKind.PROJECT)


AUTO = "auto"
"""As `dependencies`: the first file with dependencies that the code has."""


def is_commit(ref: str) -> bool:
    """Return whether a git ref may be the ID of a commit, or its beginning."""
    return bool(re.fullmatch(r"[0-9a-f]{7,40}", ref))


def remote_ref(ref: str, listed: Container[str]) -> str:
    """Return the full name of a ref among those of a repository, or an empty text; tags come first.

    >>> remote_ref("v2", {"refs/heads/v2", "refs/tags/v2"}), remote_ref("", {"HEAD"})
    ('refs/tags/v2', 'HEAD')
    """
    names = [f"refs/tags/{ref}", f"refs/heads/{ref}", ref] if ref else ["HEAD"]
    return next((name for name in names if name in listed), "")
