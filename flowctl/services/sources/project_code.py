"""Chooses the snapshots of projects for a plan, and reads them for plans, trials and displays.

A plan pins the source of a processor to a snapshot (`model/networks/snapshots.py`), so that all
hosts run the same files. Equal files give the same snapshot.
"""

import os
import platform
import posixpath
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from flowctl.base.system import ssh_calls
from flowctl.base.system.file_names import slashed
from flowctl.base.text.environments import environment_in_name
from flowctl.base.text.formatting import first_of, printable
from flowctl.errors import Denied, FlowError, InvalidInput, NotFound, NotText, Refused
from flowctl.model.networks import snapshots
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, Source, SourceKind
from flowctl.model.networks.secret import EnvFile
from flowctl.model.networks.snapshots import Blobs, StoredFile, Upload
from flowctl.recipe.changes.diff import Changes
from flowctl.recipe.load.tasks import module_files, text_of
from flowctl.recipe.syntax.imports import foreign_packages
from flowctl.services.control import Control
lazy from flowctl.base.text import texts
lazy from flowctl.recipe.dependencies import detect, pyproject
lazy from flowctl.services.sources import (
    installed_versions,
    local_settings,
    lock_checks,
    variable_scan,
)
lazy from flowctl.services.sources.env_files import for_copy
lazy from flowctl.services.sources.project_files import read_project

if TYPE_CHECKING:
    from flowctl.recipe.dependencies.collected import Dependencies

_LISTED = 20
"""Changed files that a plan names for each processor."""


class ProjectCode:
    """The snapshots of one network: stored ones, and those in `blobs` that are not stored yet.

    Without `warns`, it skips the checks that can only warn.
    """

    def __init__(
        self, control: Control, spec: NetworkSpec, blobs: Blobs | None = None, *, warns: bool = True
    ) -> None:
        self._warns = warns
        self._control = control
        self._spec = spec
        self.blobs = dict(blobs or {})
        self.warnings: list[str] = []
        self._local_projects: set[tuple[str, str]] = set()
        """The directories of this machine that were uploaded, with their snapshots."""
        self._directory = cache(self._read_directory)
        self.entries = cache(self._entries)

    def pin_all(self, present: dict[str, ProcessorSpec], *, is_recipe: bool) -> list[ProcessorSpec]:
        """Return the processors of the network with their snapshots; raises as `pin` does."""
        processors = self._spec.processors
        if ssh_calls.is_host() and any(spec.source.project for spec in processors):
            pinned, blobs, warnings = _pin_on_client(
                self._control, self._spec, present, is_recipe=is_recipe, warns=self._warns
            )
            self.blobs |= blobs
            self.warnings += warnings
            return pinned
        return [self.pin(spec, present.get(spec.name), is_recipe=is_recipe) for spec in processors]

    def pin(
        self, spec: ProcessorSpec, present: ProcessorSpec | None, *, is_recipe: bool
    ) -> ProcessorSpec:
        """Return a processor with the snapshot of its project.

        Only a recipe follows changes of the directory.

        Raises:
            Refused: its snapshot is neither stored nor the content of the directory.
            InvalidInput: the directory cannot be read, or is too large.
        """
        source = spec.source
        was = (present or spec).source
        if source.kind is not SourceKind.PROJECT:
            return spec

        snapshot = source.snapshot
        if not is_recipe and snapshot in ("", was.snapshot):
            is_same = (was.project, was.exclude) == (source.project, source.exclude)
            snapshot = was.snapshot if is_same else ""
        if not snapshot:
            snapshot = self._upload(source)
        elif is_recipe or not (present and was.snapshot == snapshot):
            self._check_given(spec.name, source, is_recipe=is_recipe)

        # The same files in another directory, such as the checkout of a colleague, are no change.
        project = was.project if is_recipe and snapshot == was.snapshot else source.project
        pinned = replace(spec, source=replace(source, project=project, snapshot=snapshot))

        if snapshot in self.blobs:
            if source.module:
                self._check_module(pinned)
            listed = self._check_dependencies(pinned)
            if self._warns:
                self._check_upload(pinned, source.project, listed, is_new=present is None)

        return pinned

    def _check_upload(
        self, spec: ProcessorSpec, folder: str, listed: Dependencies, *, is_new: bool
    ) -> None:
        """Warn of the files and packages that hosts will lack; `folder` is the project here."""
        if spec.source.module:
            self._check_imports(replace(spec.source, project=folder), spec.env_file)
        self._warn([*listed.warnings, *_version_warnings(spec, listed, is_new=is_new)])
        self._check_lock(listed, folder, spec.source.snapshot)

    def _check_dependencies(self, spec: ProcessorSpec) -> Dependencies:
        """Return the dependencies, and refuse files that agents could not read.

        The interpreter of an agent may select other packages.
        """

        def read(path: str) -> str | None:
            content = self.content(spec.source.snapshot, path)
            return None if content is None else texts.decode(content, path)

        try:
            required = detect.required_python(spec.source, read)
            version = planned_python(spec)
            listed = detect.read_dependencies(spec.source, read, version)
            if listed.outdated:
                raise InvalidInput(listed.outdated)
            may_be_member = listed.file and not listed.is_locked
            outer_folders = Path(spec.source.project).parents if may_be_member else ()
            for top in outer_folders:
                with suppress(OSError, NotText):
                    outer = texts.decode((top / "pyproject.toml").read_bytes(), "pyproject.toml")
                    member = slashed(os.path.relpath(spec.source.project, top))
                    detect.check_workspace(listed, outer, str(top), member)
        except InvalidInput as error:
            raise Refused(f"processor {spec.name}: {error.message}", remedy=error.remedy) from error
        patches = (
            version if version.count(".") > 1 else f"{version}.{patch}" for patch in range(40)
        )
        if version == spec.python and not any(pyproject.allows(required, full) for full in patches):
            message = (
                f"processor {spec.name}: python is {version}, but the project requires {required}"
            )
            raise Refused(message, remedy="change `python`, or remove it")
        return listed

    def _check_lock(self, listed: Dependencies, project: str, snapshot: str) -> None:
        """Ask the tool of a project about its lock file, if the directory is on this machine."""
        if (project, snapshot) in self._local_projects:
            self._warn(list(lock_checks.warnings(listed, project, snapshot)))

    def _warn(self, warnings: list[str]) -> None:
        self.warnings += [text for text in dict.fromkeys(warnings) if text not in self.warnings]

    def _check_imports(self, source: Source, env_files: Sequence[EnvFile]) -> None:
        """Report the files that the code needs and that are not uploaded.

        These are modules that it imports, and files of variables that it opens.
        """
        root = Path(source.project).resolve()
        files = _loaded_files(root) if _is_loaded(source) else self._imported_files(source)
        contents = {file: self.content(source.snapshot, file) for file in files}
        modules = {file: content for file, content in contents.items() if content}
        names = {os.path.basename(file.path) for file in env_files if file.path}  # noqa: PTH119
        self._warn(list(variable_scan.dotenv_warnings(modules, names)))
        if missing := sorted(file for file, content in contents.items() if content is None):
            self._refuse_left_out_settings(source, modules, missing)
            ignored = _outermost_missing(missing[0], self.entries(source.snapshot))
            warning = (
                f"the code imports {first_of(missing)}, which .gitignore or `exclude` leaves out "
                "of the upload; if tasks need it, commit it, or add "
                f'`exclude: ["!/{ignored}"]` to the source'
            )
            self._warn([printable(warning)])

    def _refuse_left_out_settings(
        self, source: Source, modules: Mapping[str, bytes], missing: Sequence[str]
    ) -> None:
        """Refuse an upload without a module such as `local_settings.py`, unless that is intended.

        Its importer usually ignores the `ImportError`, so tasks would run with other settings.
        """
        for file in missing:
            name = re.escape(Path(file).stem).encode()
            star = re.compile(rb"(?m)^\s*from\s+(?:[\w.]*\.)?%b\s+import\s+\*" % name)
            is_intended = local_settings.is_intended(file, source.exclude)
            if not is_intended and any(map(star.search, modules.values())):
                ignored = _outermost_missing(file, self.entries(source.snapshot))
                raise Refused(
                    printable(f"the code imports all names of {file}, which is not uploaded"),
                    remedy=printable(
                        f'to upload it, add `exclude: ["!/{ignored}"]` to the source; '
                        f'to run the tasks without it, add `exclude: ["/{file}"]`'
                    ),
                )

    def _imported_files(self, source: Source) -> set[str]:
        """Return the files of the project to which the imports in the text of its module lead."""
        imported = set[str]()

        def files_of(module: str) -> list[str]:
            files = (
                file.partition("/")[2] for file in module_files(replace(source, module=module))
            )
            return [
                file
                for file in files
                if os.path.isfile(f"{source.project}/{file}")  # noqa: PTH113
            ]

        def read(module: str) -> str:
            files = files_of(module)[:1]
            imported.update(files)
            content = self.content(source.snapshot, files[0]) if files else None
            return (content or b"").decode(errors="replace")

        foreign_packages(source.module.partition(":")[0], read, lambda _name: True)
        return imported

    def _check_module(self, spec: ProcessorSpec) -> None:
        """Refuse a project whose module exists, but is not uploaded."""
        source = spec.source
        files = [file.partition("/")[2] for file in module_files(source)]
        if any(self.content(source.snapshot, file) is not None for file in files):
            return
        for file in files:
            if Path(source.project, file).exists():
                raise Refused(
                    f"processor {spec.name}: {file} is not part of the upload",
                    remedy="remove it from .gitignore or `exclude`; links must stay in the project",
                )
        self.warnings.append(
            f"the project of {spec.name} has no {files[0]}: correct `module`, "
            "or set `path` to the folder that contains it"
        )

    def _check_given(self, name: str, source: Source, *, is_recipe: bool) -> None:
        is_known = source.snapshot in self.blobs or self._owner(source.snapshot)
        if is_known and not is_recipe:
            return

        latest = ""
        with suppress(FlowError):
            latest = self._directory(source.project, source.exclude).snapshot

        if not is_known and latest != source.snapshot:
            raise Refused(
                f"processor {name}: snapshot {source.snapshot[:12]} is not stored in this cluster, "
                f"and is not the content of {source.project}",
                remedy="apply the recipe without `snapshot` to upload the directory as it is; "
                "for a saved plan, restore its files or plan again",
            )

        if not is_known:
            self._upload(source)
        elif latest not in ("", source.snapshot):
            self.warnings.append(
                f"{name} runs snapshot {source.snapshot[:12]}, not the present files of "
                f"{source.project}: remove `snapshot` to upload them"
            )

    def _upload(self, source: Source) -> str:
        upload = self._directory(source.project, source.exclude)
        self._local_projects.add((source.project, upload.snapshot))
        if upload.snapshot not in self.blobs:
            self.blobs |= upload.blobs
            self.warnings += upload.warnings
        return upload.snapshot

    def _read_directory(self, folder: str, exclude: tuple[str, ...]) -> Upload:
        if self._control.is_remote:
            raise Refused(
                "a project cannot be uploaded from this cockpit", remedy="use flowctl apply"
            )
        ssh_calls.require_named((folder, exclude))
        settings = self._control.settings
        private = [*astuple(settings.paths), settings.secret_keys]
        files = [file for processor in self._spec.processors for file in processor.env_file]
        files += [for_copy(file, environment_in_name(self._spec.name)) for file in files]
        private += [Path(file.path) for file in files if file.path]
        return read_project(
            folder, exclude, private, warns=self._warns, runs_here=self._runs_here()
        )

    def _runs_here(self) -> bool:
        """Return whether the tasks can read the project's folder, and may use its settings.

        A copy in another environment must not reach the databases that these settings name.
        """
        settings = self._control.settings
        is_apart = any(spec.container.image for spec in self._spec.processors)
        is_copy = environment_in_name(self._spec.name)
        return not (settings.shared or settings.ssh or is_apart or is_copy)

    def _owner(self, snapshot: str) -> str:
        return _owner(self._control, snapshot, self._spec.name)

    def _entries(self, snapshot: str) -> dict[str, StoredFile]:
        return snapshots.entries(snapshot, lambda digests: self._read(snapshot, digests))

    def _read(self, snapshot: str, digests: Collection[str]) -> Blobs:
        if snapshot in self.blobs:
            return self.blobs
        owner = self._owner(snapshot)
        return self._control.store.project_files.read(owner, digests)

    def content(self, snapshot: str, path: str) -> bytes | None:
        """Return the content of a file of a snapshot; None if there is no such file."""
        entries = self.entries(snapshot)
        location = ""

        def blob(entry: StoredFile) -> bytes:
            return self._read(snapshot, [entry.digest])[entry.digest]

        for name in path.split("/"):
            location = posixpath.normpath(posixpath.join(location, name))
            if location in entries and entries[location].kind == "link":  # its target has no links
                location = posixpath.normpath(
                    f"{location}/../{os.fsdecode(blob(entries[location]))}"
                )
        stored = entries.get(location)
        return blob(stored) if stored and stored.kind != "folder" else None

    def text(self, source: Source) -> tuple[str, str] | None:
        """Return the code and the file of a project's module; None if the user cannot read it."""

        def read(file: str) -> str | None:
            content = self.content(source.snapshot, file.partition("/")[2])
            return None if content is None else texts.decode(content, file)

        with suppress(NotText, Denied, NotFound):
            if module_text := text_of(source, read):
                return module_text[0], module_text[1].partition("/")[2]
        return None

    def changed_files(self, changes: Changes) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield the processors that get another snapshot, with the files that differ."""
        for change in changes.of("processor", "update"):
            old, new = (
                spec.source.snapshot if isinstance(spec, ProcessorSpec) else ""
                for spec in (change.before, change.after)
            )
            if old and new and old != new:
                with suppress(Denied, NotFound):
                    paths = snapshots.changed_files(self.entries(old), self.entries(new))
                    more = [f"and {len(paths) - _LISTED:,} more"] if paths[_LISTED:] else []
                    yield change.name, (*map(printable, paths[:_LISTED]), *more)


@ssh_calls.on_client
def _pin_on_client(
    control: Control,
    spec: NetworkSpec,
    present: dict[str, ProcessorSpec],
    *,
    is_recipe: bool,
    warns: bool,
) -> tuple[list[ProcessorSpec], Blobs, list[str]]:
    projects = ProjectCode(control, spec, warns=warns)
    return projects.pin_all(present, is_recipe=is_recipe), projects.blobs, projects.warnings


@ssh_calls.on_host
def _owner(control: Control, snapshot: str, network: str) -> str:
    try:
        return control.store.project_files.network_with(snapshot, network)
    except Denied:  # whoever may not read code may not apply the plan either
        return network


def planned_python(spec: ProcessorSpec) -> str:
    """Return the version of Python for which a plan reads the dependencies of a processor."""
    return spec.python if spec.python[:1].isdigit() else platform.python_version()


def _is_loaded(source: Source) -> bool:
    """Return whether this process has imported the module of a source from its directory."""
    file = getattr(sys.modules.get(source.module.partition(":")[0]), "__file__", None)
    return bool(file) and Path(str(file)).resolve().is_relative_to(Path(source.project).resolve())


def _loaded_files(root: Path) -> set[str]:
    """Return the files of a project that this process has imported, without installed packages."""
    files = (getattr(module, "__dict__", {}).get("__file__") for module in [*sys.modules.values()])
    top = f"{slashed(root)}/"
    prefixes = (f"{slashed(prefix)}/" for prefix in (sys.prefix, sys.base_prefix))
    environments = tuple(prefix for prefix in prefixes if prefix.startswith(top))
    return {
        file.removeprefix(top)
        for file in (slashed(file) for file in files if isinstance(file, str))
        if file.startswith(top)
        and file.endswith(".py")  # extension modules are built on each host
        and "/site-packages/" not in file
        and not file.startswith(environments)
    }


def _outermost_missing(file: str, uploaded: Collection[str]) -> str:
    """Return the folder because of which a file is not uploaded, or else the file."""
    folders = map(slashed, reversed(Path(file).parents[:-1]))
    return next((folder for folder in folders if folder not in uploaded), file)


def _version_warnings(spec: ProcessorSpec, listed: Dependencies, *, is_new: bool) -> Iterator[str]:
    """Compare the versions of the tasks with those here, if the code also runs here."""
    if listed.file and (spec.source.application or _is_loaded(spec.source)):
        here = installed_versions.installed_here()
        yield from installed_versions.differences(listed, here)
        if is_new:
            yield from installed_versions.unpinned(listed, here)
        if is_new and not spec.python:
            yield from installed_versions.forked(listed, here)


def stored_blobs(control: Control, spec: NetworkSpec) -> Blobs:
    """Return the stored code of a network, to run it in a private instance."""
    files = control.store.project_files
    blobs = Blobs()
    for snapshot in {processor.source.snapshot for processor in spec.processors} - {""}:
        if owner := files.network_with(snapshot, spec.name):
            blobs |= files.blobs_of(owner, snapshot)
    return blobs
