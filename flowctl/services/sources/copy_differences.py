"""What an application would lack or lose in an uploaded copy of its directory."""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from flowctl.base.system.file_names import slashed
from flowctl.base.text.dotenv_files import is_dotenv
from flowctl.base.text.formatting import first_of, printable
from flowctl.model.networks.flow import ProcessorSpec, Source
from flowctl.services.sources.import_scan import lacking_modules
from flowctl.services.sources.probes import Report
from flowctl.services.sources.project_files import is_environment

_WRITTEN = re.compile(
    r"(?i)(?<![a-z])(?:media|uploads?|downloads?|out(?:put)?|exports?|cache|logs?|logging|te?mp"
    r"|storages?|data|databases?|db|backups?)(?![a-z])"
)
"""A word in the name of a setting for files that tasks write."""
_TRANSLATIONS = ".mo"


def source_line(source: Source, kind: str) -> str:
    """Return the recipe line to run an application in a copy (`project`) or in place (`path`)."""
    source_keys = f"path: {source.path or '.'}"
    if kind == "project":
        source_keys = f"project: ., {source_keys}" if source.path else "project: ."
    target = source.target if source.target == source.application else "[COMMAND, ...]"
    return f"source: {{{source_keys}, {source.framework}: {target}}}"


class CopyDifferences:
    """Compares what the import of an application has used with the files that are uploaded."""

    def __init__(self, root: Path, report: Report, uploaded: Collection[str]) -> None:
        self._root = root
        self._report = report
        self._uploaded = uploaded
        self._left_out = {*report.opened} - {*uploaded}
        self._left_out |= lacking_modules(report.description.module_files, uploaded)

    def fatal(self) -> str:
        """Return why no copy can work; empty if one may."""
        if databases := self._inside(self._report.databases):
            return f"the database {databases[0]} is a file of the project"
        if modules := self._inside({*self._report.modules} - {*self._uploaded}):
            return f"the module {modules[0]} is imported, but left out of uploads"
        return ""

    def dotenv_files(self) -> list[str]:
        """Return the absolute paths of the dotenv files that the import reads and a copy lacks."""
        files = [file for file in sorted(self._left_out) if is_dotenv(Path(file).name)]
        links = {file for file in files if os.path.realpath(file) != file}
        return [file for file in files if not (file in links and os.path.realpath(file) in files)]

    def new_env_files(self, spec: ProcessorSpec) -> list[str]:
        """Return the files that become the `env_file` of an application."""
        return [] if spec.env_file else self.dotenv_files()

    def has_unread_dotenv(self, folder: Path) -> bool:
        """Return whether there is a `.env` that is neither uploaded nor read.

        It is searched in the folder of the code, and in the project.
        """
        files = {os.path.realpath(top / ".env") for top in (folder, self._root)}
        return any(map(os.path.isfile, files - {*self._uploaded, *self._report.opened}))

    def own_modules(self) -> dict[str, bytes]:
        """Return the content of the uploaded modules that the import loaded, by relative path."""
        modules = {}
        for file in {*self._report.modules} & {*self._uploaded}:
            with suppress(OSError):  # the upload reports it
                modules[slashed(os.path.relpath(file, self._root))] = Path(file).read_bytes()
        return modules

    def lacking(self, replaced: Collection[str]) -> list[str]:
        """Return the files that the import reads and a copy lacks, except the `replaced` ones."""
        targets = {*map(os.path.realpath, replaced)}
        return self._inside(
            file for file in self._left_out if os.path.realpath(file) not in targets
        )

    def lacking_beside(self) -> list[str]:
        """Return the files that the import reads outside the project, in a folder around it."""
        top = Path(*self._root.parts[:2])
        added_code = self._report.added_code
        return [
            printable(os.path.relpath(path, self._root))
            for path in map(Path, [*self._report.configuration, *added_code])
            if path.is_relative_to(top) and not path.is_relative_to(self._root)
            if not is_dotenv(path.name)
        ]

    def configuration(self) -> str:
        """Return a phrase about the configuration that a copy would lack; empty if none."""
        files = [
            file for file in self.lacking(self.dotenv_files()) if not file.endswith(_TRANSLATIONS)
        ]
        return f"the import reads {first_of(files)}, which uploads leave out" if files else ""

    def lost_settings(self, changed: Collection[str]) -> str:
        """Return a phrase if settings change in a copy that lacks configuration; empty if not."""
        lacking = self.configuration()
        if not (lacking and changed):
            return ""
        return f"{lacking}, so {printable(first_of(sorted(changed)))} would get other values"

    def data_settings(self, moved: Mapping[str, str]) -> list[str]:
        """Return the settings for data among those that move with a copy, as `NAME (path)`."""
        names_by_path: dict[Path, str] = {}
        for name, path in self._data_paths(moved):
            names_by_path.setdefault(path, name)
        folders = names_by_path.keys() - {self._root, *self._root.parents}
        return [
            printable(f"{name} ({os.path.relpath(path, self._root)})")
            for path, name in names_by_path.items()
            if name == "MEDIA_ROOT" or not folders.intersection(path.parents)
        ]

    def _data_paths(self, moved: Mapping[str, str]) -> Iterator[tuple[str, Path]]:
        """Yield the settings that name a place to write to, or one of which nothing is uploaded."""
        files = [Path(file) for file in self._uploaded if not Path(file).name.startswith(".git")]
        filled = {*files, *(folder for file in files for folder in file.parents)}
        for name, text in moved.items():
            path = Path(text)
            if text in self._left_out or is_dotenv(path.name):
                continue  # they have their own warnings
            if _WRITTEN.search(name) or path not in filled:
                yield name, path

    def _inside(self, files: Iterable[str]) -> list[str]:
        """Return the relative paths of the files in the project.

        Installed packages and bytecode are left out.
        """
        root = self._root
        inner = (
            Path(file).relative_to(root) for file in files if file.startswith(f"{root}{os.sep}")
        )
        return sorted(
            printable(path.as_posix())
            for path in inner
            if not {"site-packages", "__pycache__", ".git"} & {*path.parts}
            and not path.parent.name.endswith((".egg-info", ".dist-info"))
            and not any(is_environment(root / folder) for folder in path.parents[:-1])
        )
