"""Runs `poetry install` without some packages, for which Poetry has no option.

This file is a program for the interpreter of Poetry: `JOB ARGUMENT...`. The JSON file `JOB` has the
names that are `skipped`. The packages that Poetry selects are written to `JOB.out`, as entries of a
pylock.toml.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any


def describe(package: Any, pool: Any) -> dict[str, Any]:
    """Return the name, version, origin and hashes of a package."""
    entry = {"name": package.name, "version": package.version.text}
    if package.source_type in ("directory", "file"):
        return entry | {"directory": {"path": package.source_url}}
    if package.source_type in ("git", "url"):
        return entry | {"archive": {"url": package.source_url}}
    # Poetry finds an index by its name, or else takes PyPI or the first one.
    name = package.source_reference or "pypi"
    index = pool.repository(name) if pool.has_repository(name) else pool.repositories[0]
    hashes = (file["hash"].partition(":") for file in package.files)
    return entry | {
        "index": getattr(index, "url", "https://pypi.org/simple"),
        "wheels": [{"hashes": {kind: value}} for kind, _, value in hashes],
    }


def run(job: Path) -> int:
    """Run Poetry with the arguments of this process, and return its exit status."""
    from poetry.console.application import main  # the interpreter of flowctl may lack Poetry
    from poetry.factory import Factory
    from poetry.installation.executor import Executor
    from poetry.packages.locker import Locker
    from poetry.puzzle.transaction import Transaction

    calculate_all = Transaction.calculate_operations
    execute_quietly = Executor._do_execute_operation  # noqa: SLF001
    skipped = json.loads(job.read_text())["skipped"]
    pool = Factory().create_poetry(Path.cwd()).pool
    selected = {}

    def calculate(transaction: Any, *arguments: Any, **options: Any) -> list[Any]:
        operations = calculate_all(transaction, *arguments, **options)
        operations = [step for step in operations if step.job_type != "uninstall"]
        for operation in (step for step in operations if not step.skipped):
            selected[operation.package.name] = describe(operation.package, pool)
            operation.package.develop = False  # it would point into the folder of the build
        Path(f"{job}.out").write_text(json.dumps(list(selected.values())))
        return [step for step in operations if step.package.name not in skipped]

    def execute(executor: Any, operation: Any) -> Any:
        try:
            return execute_quietly(executor, operation)
        except Exception as error:
            package = operation.package
            reason = str(error).strip().partition("\n")[0]
            sys.stderr.write(
                f"error: Failed to install `{package.name}=={package.version}`: {reason}\n"
            )
            raise

    Transaction.calculate_operations = calculate
    Executor._do_execute_operation = execute  # noqa: SLF001
    # `plan` refuses a lock file that fails pyproject.toml; code that is applied must stay
    # buildable.
    Locker.is_fresh = lambda _locker: True
    return int(main())


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv.pop(1))))
