"""The warnings of a plan that uploads a Celery or Django application.

The trial import shows a failure and changed settings. The files that the first import has opened
are compared too: their content may be in no setting, and they name what to upload.
"""

from collections.abc import Iterator
from pathlib import Path

from flowctl.base.text.formatting import first_of, printable
from flowctl.model.networks.source import Source
from flowctl.services.sources.copy_differences import CopyDifferences, source_line
from flowctl.services.sources.loaded_dotenv import LoadedDotenv
from flowctl.services.sources.probes import HomeImport
from flowctl.services.sources.trial_imports import Trial
lazy from flowctl.services.sources import variable_scan


def upload_warnings(
    source: Source, home: HomeImport, copy: CopyDifferences, dotenv: LoadedDotenv, trial: Trial
) -> Iterator[str]:
    """Yield how the tasks in a copy would differ from the application in its directory."""
    in_place = f"or run in place, by a recipe with `{source_line(source, 'path')}`"
    for warning in _copy_warnings(source.application, copy, dotenv, trial):
        yield f"{warning}, {in_place}"

    unchecked = [
        file for file in dotenv.values if trial.changed or not dotenv.is_replaced(file, home)
    ]
    if unchecked:
        names = [printable(Path(file).name) for file in unchecked]
        yield (
            f"tasks do not get {first_of(names, 20)} as files, only the variables of `env_file`, "
            "where later files and the shell override earlier ones; "
            "check that the application needs no other order, and reads them from os.environ"
        )
    else:
        names = [printable(Path(file).name) for file in dotenv.env_files]
        yield from variable_scan.dotenv_warnings(copy.own_modules(), set(names))

    if not dotenv.env_files and copy.has_unread_dotenv(Path(source.project, source.path)):
        yield "the file .env is not uploaded; if tasks read it when they run, list it in `env_file`"


def _copy_warnings(
    application: str, copy: CopyDifferences, dotenv: LoadedDotenv, trial: Trial
) -> Iterator[str]:
    """Yield the differences that would not exist if the tasks ran in place."""
    if trial.failure:
        yield (
            f"{application} cannot be imported in a copy of the project: {trial.failure}; "
            "upload what it needs"
        )

    if settings := copy.data_settings(trial.moved):
        yield (
            f"these settings would point into a copy of the project: {first_of(settings, 20)}; "
            "what tasks write there is seen by no other program, host or later version; "
            "use absolute paths outside of the project"
        )

    if changed := [printable(name) for name in trial.changed]:
        yield (
            f"in a copy of the project, {application} has other values of {first_of(changed, 20)}; "
            "set them in `env` or `env_file`, upload what they depend on"
        )

    if lacking := [*copy.lacking(dotenv.env_files), *copy.lacking_beside()]:
        yield (
            f"{application} reads files that are not uploaded: {first_of(lacking, 20)}; "
            "its tasks would run without them, such as with default settings; "
            "give their values in `env_file`, upload them"
        )
