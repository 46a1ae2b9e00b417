"""The dotenv files that the import of an application reads, and that are not uploaded.

After an upload, tasks get the variables of such a file through `env_file`, but not the file.
`trial_imports.py` tests whether that is enough.
"""

import os
from contextlib import suppress
from typing import NamedTuple

from flowctl.errors import FlowError
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.secret import EnvFile
from flowctl.services.sources.copy_differences import CopyDifferences
from flowctl.services.sources.probes import HomeImport
lazy from flowctl.services.sources import env_files


class LoadedDotenv(NamedTuple):
    """These files, and what tasks get in their place."""

    values: dict[str, dict[str, str]]
    """The variables of each file, as an `env_file` has them."""
    new_variables: dict[str, str]
    """The variables of those that become the `env_file`, because the recipe has none."""
    env_files: set[str]
    """The real paths of all files whose variables tasks get."""

    def is_replaced(self, file: str, home: HomeImport) -> bool:
        """Return whether a trial import shows all effects of a file.

        It does if the import has only set the variables of the file.
        """
        names = self.values[file].keys()
        if os.path.realpath(file) not in self.env_files or names - home.report.environ.keys():
            return False
        # A variable from the start is there in any case; who loads a file looks it up first.
        return all(name in home.report.variables for name in names if name in home.environ)


def read_dotenv(spec: ProcessorSpec, copy: CopyDifferences) -> LoadedDotenv:
    """Read the files that a copy of an application lacks."""
    values: dict[str, dict[str, str]] = {}
    variables: dict[str, str] = {}
    for file in copy.dotenv_files():
        values[file] = {}
        with suppress(FlowError):  # the plan reports it
            values[file] = env_files.values_of(EnvFile(path=file, secret=""), variables)
        variables |= values[file]
    new_files = copy.new_env_files(spec)
    named_files = [file.path for file in spec.env_file if file.path]
    paths = {os.path.realpath(file) for file in (*named_files, *new_files)}
    return LoadedDotenv(values, variables if new_files else {}, paths)
