"""The warnings of a plan that uploads a Celery or Django application."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from flowctl.errors import FlowError
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.secret import EnvFile
from flowctl.services.sources import dotenv_readers, env_files
from flowctl.services.sources.copy_differences import CopyDifferences, source_line
from flowctl.services.sources.trial_imports import HomeImport, Trial, import_in_copy
from flowctl.text.formatting import first_of, printable


class UploadWarnings:
    """Finds how the tasks in a copy would differ from the application in its directory."""

    def __init__(
        self,
        spec: ProcessorSpec,
        home: HomeImport,
        copy: CopyDifferences,
        environ: Mapping[str, str],
    ) -> None:
        """`environ` has the variables that tasks get from the recipe and from the shell."""
        self._spec = spec
        self._home = home
        self._copy = copy
        self._environ = environ
        self._in_place = f"or run in place, by a recipe with `{source_line(spec.source, 'path')}`"
        self._dotenv = _values_by_file(copy.dotenv_files())
        self._new_files = copy.new_env_files(spec)
        named = (file.path for file in spec.env_file if file.path)
        self._env_files = {*map(os.path.realpath, [*named, *self._new_files])}

    def find(self) -> list[str]:
        """Return the warnings; this imports the application again."""
        trial = Trial() if self._copy.fatal() else self._trial()
        return [*self._of_trial(trial), *self._of_files(), *self._of_dotenv(trial)]

    def _trial(self) -> Trial:
        environ: dict[str, str] = {}
        for file in self._new_files:
            environ |= self._dotenv[file]
        # The secrets of the recipe are not known here; those of the application stand in for them.
        loaded = self._home.report.environ
        environ |= {name: loaded[name] for name in self._spec.env if name in loaded}
        environ |= self._environ
        variables = {name for values in self._dotenv.values() for name in values}
        variables &= self._home.report.environ.keys()
        variables.discard("PYTHONPATH")  # the trial has its own
        source = self._spec.source
        try:
            return import_in_copy(source, self._home, environ, self._env_files, variables)
        except OSError as error:
            return Trial(f"no temporary copy can be made ({error.strerror})")
        except FlowError:  # the upload reports it
            return Trial()

    def _of_trial(self, trial: Trial) -> Iterator[str]:
        application = self._spec.source.application
        if trial.failure:
            yield (
                f"{application} cannot be imported in a copy of the project: {trial.failure}; "
                f"upload what it needs, {self._in_place}"
            )
        if settings := self._copy.data_settings(trial.moved):
            yield (
                f"these settings would point into a copy of the project: {first_of(settings, 20)}; "
                "what tasks write there is seen by no other program, host or later version; "
                f"use absolute paths outside of the project, {self._in_place}"
            )
        if changed := [printable(name) for name in trial.changed]:
            yield (
                "in a copy of the project, "
                f"{application} has other values of {first_of(changed, 20)}; "
                f"set them in `env` or `env_file`, upload what they depend on, {self._in_place}"
            )

    def _of_files(self) -> Iterator[str]:
        if lacking := [*self._copy.lacking(self._env_files), *self._copy.lacking_beside()]:
            yield (
                f"{self._spec.source.application} reads files that are not uploaded: "
                f"{first_of(lacking, 20)}; "
                "its tasks would run without them, such as with default settings; "
                f"give their values in `env_file`, upload them, {self._in_place}"
            )

    def _of_dotenv(self, trial: Trial) -> Iterator[str]:
        source = self._spec.source
        files = [file for file in self._dotenv if trial.changed or not self._is_replaced(file)]
        if names := [printable(Path(file).name) for file in files]:
            yield (
                f"tasks do not get {first_of(names, 20)} as files, "
                "only the variables of `env_file`, where later "
                "files and the shell override earlier ones; "
                "check that the application needs no other order, "
                "and reads them from os.environ"
            )
        else:
            loaded = {printable(Path(file).name) for file in self._env_files}
            yield from dotenv_readers.warnings(self._copy.own_modules(), loaded)
        if not self._env_files and self._copy.has_unread_dotenv(Path(source.project, source.path)):
            yield (
                "the file .env is not uploaded; if tasks read it when they run, "
                "list it in `env_file`"
            )

    def _is_replaced(self, file: str) -> bool:
        """Return whether the trial shows all effects of a file.

        It does if the import has only set the variables of the file.
        """
        values = self._dotenv[file]
        report = self._home.report
        if os.path.realpath(file) not in self._env_files or values.keys() - report.environ.keys():
            return False
        # A variable from the start is there in any case; who loads a file looks it up first.
        return all(name in report.variables for name in values if name in self._home.environ)


def _values_by_file(files: list[str]) -> dict[str, dict[str, str]]:
    """Return the variables of files as an `env_file` has them."""
    by_file: dict[str, dict[str, str]] = {}
    earlier: dict[str, str] = {}
    for file in files:
        by_file[file] = {}
        with suppress(FlowError):  # the plan reports it
            by_file[file] = env_files.values_of(EnvFile(path=file, secret=""), earlier)
        earlier |= by_file[file]
    return by_file
