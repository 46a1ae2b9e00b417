"""Where the variables of uploaded tasks differ from those that an application loads from its `.env` files.

Tasks get these files as variables, in alphabetical order and below those of the shell. An application
may load them in another order, or read them without making them variables.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from flowctl.model.networks.secret import EnvFile
from flowctl.portable.applications.value_digests import digest_of
from flowctl.services.sources import env_files
from flowctl.services.sources.probes import Report
from flowctl.text.formatting import first_of

_READER_OF_ALL = "/pydantic"
"""Its settings copy all variables, so no lookup shows that it would find those of a file."""


def warnings(paths: Sequence[str], shell: Collection[str], report: Report) -> Iterator[str]:
    """Yield a warning for each file that tasks would not see, and one for the variables with other values."""
    given: dict[str, str] = {}
    reads_all = any(_READER_OF_ALL in module for module in report.modules)
    for path in paths:
        values = env_files.values_of(EnvFile(path=path, secret=""), given)
        given |= values
        is_seen = not values.keys().isdisjoint({*report.environment, *report.variables})
        if values and not (is_seen or reads_all):
            yield (
                f"tasks get {Path(path).name} only as variables, but the application reads the file "
                "itself, which is not uploaded; load it into os.environ"
            )
    names = given.keys() & report.environment.keys()
    given |= {name: os.environ[name] for name in shell}
    if others := sorted(
        name for name in names if digest_of(given[name]) != report.environment[name]
    ):
        yield (
            f"tasks get other values of {first_of(others, 20)} than the application loads here; "
            "list its files in `env_file` of a recipe, where later ones override earlier ones"
        )
