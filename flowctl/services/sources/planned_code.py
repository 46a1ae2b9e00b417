"""The code of a planned network: the commits of its git sources, and what builds would find.

A plan pins each source: a branch or tag becomes a commit, and a project gets a snapshot
(`project_code.py`). Both are stored in the source, so versions and plans contain them, and all
workers run the same code whenever they start.
"""

import os
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, printable
from flowctl.errors import InvalidInput, Refused
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source, SourceKind
from flowctl.model.networks.source import is_commit, remote_ref
from flowctl.recipe.load.tasks import Read, text_of
from flowctl.recipe.syntax.imports import foreign_packages
from flowctl.services.control import Control
from flowctl.services.sources.git_code import Repository, remote_commits
from flowctl.services.sources.project_code import ProjectCode, planned_python
lazy from flowctl.recipe.dependencies import detect, unused_settings
lazy from flowctl.recipe.syntax import requirements

_MOVING = re.compile(r"(?:^|[\s@])git\+(?!\S+@[0-9a-f]{7,40}\b)")
"""A requirement from git that names no commit."""


class Origin(Enum):
    """Where a planned network comes from."""

    RECIPE = "recipe"  # sources without `commit` get the latest one
    EDIT = "edit"  # a commit stays until the address or ref changes
    VERSION = "version"  # it has its commits


class PlannedCode:
    """Fixes and checks the code of one plan; each repository is listed once.

    Without `warns`, it skips the checks that can only warn.
    """

    def __init__(self, control: Control, origin: Origin, read: Read, *, warns: bool = True) -> None:
        self._warns = warns
        self._origin = origin
        self._read = read
        self._is_remote = control.is_remote
        self._is_only_host = not control.settings.shared
        """Whether all agents run on this machine, and so lack the folders that it lacks."""
        self._listed: dict[str, dict[str, str] | None] = {}
        self.warnings: list[str] = []

    def pin(
        self, spec: NetworkSpec, present: NetworkSpec | None, projects: ProjectCode
    ) -> NetworkSpec:
        """Return a network with the commits of its git sources and the snapshots of its projects.

        Raises:
            Refused: a ref, commit or folder does not exist.
        """
        known = {processor.name: processor for processor in present.processors} if present else {}
        with_snapshots = projects.pin_all(known, is_recipe=self._origin is Origin.RECIPE)
        return replace(
            spec,
            processors=tuple(
                self._pin(processor, known.get(processor.name)) for processor in with_snapshots
            ),
        )

    def latest(self, spec: ProcessorSpec) -> str:
        """Return the commit that the ref of a git source names now; empty if that is unknown.

        Raises:
            Refused: the repository has no such ref.
        """
        ref = spec.source.ref
        listed = self._list(spec)
        if listed is None:
            return ""
        name = remote_ref(ref, listed)
        if not name and not is_commit(ref):
            missing = f'no branch, tag or commit "{ref}"' if ref else "no commit"
            raise Refused(
                f"processor {spec.name}: the repository has {missing}",
                remedy="push it, or correct `ref`",
            )
        return listed.get(name, "")

    def _pin(self, spec: ProcessorSpec, present: ProcessorSpec | None) -> ProcessorSpec:
        if spec.source.kind is SourceKind.GIT:
            spec = replace(spec, source=replace(spec.source, commit=self._commit(spec, present)))
        is_new = present is None or _code(spec) != _code(present)
        if spec.source.kind is SourceKind.GIT:
            if is_new:
                self._check_repository(spec)
        elif not spec.source.snapshot and (is_new or self._origin is Origin.RECIPE):
            self._check_files(spec, is_new=is_new)
        if is_new and self._warns:
            self._check_packages(spec)
        return spec

    def _commit(self, spec: ProcessorSpec, present: ProcessorSpec | None) -> str:
        source = spec.source
        was = present.source if present else Source(kind=SourceKind.GIT)
        is_same_ref = (was.url, was.ref) == (source.url, source.ref)
        kept = was.commit if is_same_ref else ""

        if self._origin is Origin.RECIPE:
            if not source.commit:
                return self.latest(spec) or kept
            listed = self._list(spec) or {}
            if listed.get(remote_ref(source.ref, listed), source.commit) != source.commit:
                self.warnings.append(
                    f"{spec.name} runs commit {source.commit[:12]}, not the latest of "
                    f"{source.ref or 'the default branch'}: remove `commit` to follow it"
                )
            return source.commit

        is_outdated = self._origin is Origin.EDIT and source.commit == was.commit
        if source.commit and not is_outdated:
            return source.commit
        return kept if is_same_ref else self.latest(spec)

    def _list(self, spec: ProcessorSpec) -> dict[str, str] | None:
        """Return the commits of the refs of a repository; None if it cannot be read here."""
        url = spec.source.url
        if self._is_remote:
            return None
        if url not in self._listed:
            try:
                self._listed[url] = remote_commits(url)
            except InvalidInput as error:
                self._listed[url] = None
                self.warnings.append(
                    f"{error.message}; its sources keep their commit, and if they have none, "
                    "the agents choose it"
                )
        return self._listed[url]

    def _check_repository(self, spec: ProcessorSpec) -> None:
        source = spec.source
        if self._list(spec) is None:
            if source.url.startswith("file://") and "%" not in source.url:
                folder = source.url.removeprefix("file://")
                self._refuse_missing(spec, folder, f"{folder}.git")
            return

        try:
            repository = Repository(source)
        except InvalidInput as error:
            self.warnings.append(f"the code of {spec.name} was not checked: {error.message}")
            return
        except Refused as error:
            raise Refused(f"processor {spec.name}: {error.message}", remedy=error.remedy) from error

        packages = map(requirements.relative_path, requirements.packages(spec.requirements))
        for path in filter(None, (source.path, *packages)):
            if not repository.may_have(path):
                raise Refused(
                    f'processor {spec.name}: the repository has no "{path}"',
                    remedy="commit and push it, or correct the path",
                )
        if repository.is_file(source.path):
            raise Refused(
                f'processor {spec.name}: "{source.path}" is a file, not a folder',
                remedy="set `path` to the folder that contains the module",
            )

        self._check_content(spec, repository)

    def _check_content(self, spec: ProcessorSpec, repository: Repository) -> None:
        with suppress(InvalidInput):  # the build reports it
            self._check_filters(spec, repository)
        if not self._warns:
            return

        self._check_imports(spec, repository.text, repository.provides)
        with suppress(InvalidInput):
            self._check_dependencies(spec, repository)

    def _check_filters(self, spec: ProcessorSpec, repository: Repository) -> None:
        """Refuse code that hosts would get as the repository stores it, such as encrypted."""
        filters = repository.filters()
        if "lfs" in filters and not shutil.which("git-lfs"):
            self.warnings.append(
                f"the repository of {spec.name} has files in Git LFS, "
                "and builds fail on hosts that "
                "lack git-lfs, as this machine does; install it"
            )

        for name in sorted(filters - {"lfs"}):
            if files := repository.filtered_code(name):
                raise Refused(
                    printable(
                        f"processor {spec.name}: hosts do not run the git filter {name}, "
                        f"so tasks would read another content in {first_of(files)}"
                    ),
                    remedy="upload your checkout with a `project` source, "
                    "or set `path` to a folder without these files",
                )

    def _check_dependencies(self, spec: ProcessorSpec, repository: Repository) -> None:
        if not spec.source.dependencies:
            return

        read = cache(repository.file_text)
        listed = detect.read_dependencies(spec.source, read, planned_python(spec))
        warnings = filter(None, [listed.outdated, *listed.warnings])
        self.warnings += [text for text in dict.fromkeys(warnings) if text not in self.warnings]

    def _check_files(self, spec: ProcessorSpec, *, is_new: bool) -> None:
        source = spec.source
        module = source.module.partition(":")[0]
        if source.path and is_new:
            self._refuse_missing(spec, source.path)
        if not self._warns:
            return
        if source.kind is SourceKind.CODE:
            self._check_imports(spec, {module: source.code}.get, module.split(".")[0].__eq__)
        elif source.kind is SourceKind.PATH and text_of(source, self._read):
            names = {file.name.partition(".")[0] for file in Path(source.path).glob("*")}

            def read(name: str) -> str | None:
                module_text = text_of(replace(source, module=name), self._read)
                return module_text[0] if module_text else None

            self._check_imports(spec, read, names.__contains__)

    def _refuse_missing(self, spec: ProcessorSpec, *folders: str) -> None:
        """Refuse a recipe whose code is in none of these folders, if agents have no others."""
        is_checked = self._is_only_host and self._origin is Origin.RECIPE
        if is_checked and all(
            _is_missing(path) or os.path.isfile(path)  # noqa: PTH113
            for path in folders
        ):
            raise Refused(
                f'processor {spec.name}: this host has no folder "{folders[0]}"',
                remedy="create it, or correct `source`",
            )

    def _check_imports(
        self, spec: ProcessorSpec, read: Read, is_own: Callable[[str], bool]
    ) -> None:
        has_packages = (
            requirements.packages(spec.requirements)
            or spec.container.image
            or spec.source.dependencies
        )
        if has_packages or spec.interpreter or "PYTHONPATH" in spec.env:
            return
        if names := foreign_packages(spec.source.module.partition(":")[0], read, is_own):
            self.warnings.append(
                f"{spec.name} imports {first_of(names)} and has no `requirements`: it gets "
                "the version that each host has installed, if any; list the packages there"
            )

    def _check_packages(self, spec: ProcessorSpec) -> None:
        if spec.env and (spec.requirements or spec.source.dependencies) and not spec.interpreter:
            self.warnings += unused_settings.of_variables(spec.name, spec.env)
        for text in requirements.packages(spec.requirements):
            local = requirements.local_package(text)
            if _MOVING.search(text):
                self.warnings.append(
                    f"a requirement of {spec.name} from git names no commit: "
                    "hosts may install different code"
                )
            elif local and self._is_only_host and local.path[:1] == "/" and _is_missing(local.path):
                self.warnings.append(
                    f'{spec.name} cannot be built until its requirement "{local.path}" exists'
                )


def _code(spec: ProcessorSpec) -> tuple[object, ...]:
    return spec.source, spec.requirements, spec.container.image


def _is_missing(path: str) -> bool:
    """Return whether a path does not exist; the agent may read what this user may not."""
    try:
        os.stat(path)  # noqa: PTH116
    except OSError as error:
        return not isinstance(error, PermissionError)
    return False
