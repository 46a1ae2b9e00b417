"""Finds the git commit of a recipe's files, and whether they differ from it.

It runs on the machine that has the files. Where git cannot, the variables of a CI job name the
commit.
"""

import os
import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import astuple
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from flowctl.base.config.paths import find_paths
from flowctl.errors import InvalidInput
from flowctl.model.networks.commit import SHORT_ID, Checkout
from flowctl.model.networks.flow import NetworkSpec, SourceKind
from flowctl.recipe.load.layer_names import split_layer_names
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.git_code import git_environment
lazy from flowctl.services.sources.project_files import file_statuses, is_saved_plan

_ANCESTORS = 100
_TIMEOUT = 30.0
_COMMIT = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_CI_JOBS = (
    ("CI_PROJECT_DIR", "CI_COMMIT_SHA", "CI_COMMIT_TIMESTAMP"),
    ("GITHUB_WORKSPACE", "GITHUB_SHA", ""),
)
"""The variables for the folder, the commit and its time in GitLab CI and GitHub Actions."""


def with_checkout(recipe: Recipe) -> Recipe:
    """Return a recipe with the commit of its files, or with a warning if git cannot read it."""
    paths = [*_code_folders(recipe.spec), *_recipe_files(recipe)]
    if not paths:
        return recipe
    roots = (folder for folder in (paths[0], *paths[0].parents) if _has_git(folder))
    if (root := next(roots, None)) is None:
        return replace(recipe, checkout=_of_ci_job(paths[0]))
    try:
        return replace(recipe, checkout=_read(root, paths, recipe.spec))
    except InvalidInput as error:
        checkout = _of_ci_job(paths[0])
        if checkout and checkout.at:
            return replace(recipe, checkout=checkout)
        warning = f"cannot check that this commit is not older than the live one: {error.message}"
        return replace(recipe, checkout=checkout, warnings=(*recipe.warnings, warning))


def _has_git(folder: Path) -> bool:
    return os.path.exists(folder / ".git")  # noqa: PTH110 - Path.exists may raise PermissionError


def _code_folders(spec: NetworkSpec) -> Iterator[Path]:
    """Yield the folders of this machine whose present files the processors run."""
    for processor in spec.processors:
        source = processor.source
        if source.kind is SourceKind.PROJECT and not source.snapshot:
            yield Path(source.project).resolve()
        elif source.kind is SourceKind.PATH and os.path.isdir(source.path):  # noqa: PTH112
            yield Path(source.path).resolve()


def _recipe_files(recipe: Recipe) -> Iterator[Path]:
    """Yield the files among the parts of a source such as `shop:app -f production.yaml`."""
    names = split_layer_names(recipe.source)
    return (Path(name).resolve() for name in names if os.path.isfile(name))  # noqa: PTH113


def _read(root: Path, paths: Sequence[Path], spec: NetworkSpec) -> Checkout | None:
    """Return the checkout of a repository; None if it has no commit, or none of these files."""
    inside = [str(path) for path in dict.fromkeys(paths) if path.is_relative_to(root)]
    listed = _git(root, "ls-files", "-z", "--recurse-submodules", "--", *inside)
    tracked = {f"{root}/{name}" for name in listed.split("\0") if name}
    commits = _git(root, "rev-list", "--ignore-missing", f"-n{_ANCESTORS}", "HEAD", "--").split()
    if not (tracked and commits):
        return None

    # The object itself: in a shallow clone, `rev-list` and `log` hide its parents.
    header = _git(root, "cat-file", "commit", commits[0]).partition("\n\n")[0]
    parents = re.findall(r"^parent (\w+)", header, re.MULTILINE)
    time = re.search(r"^committer .* (\d{1,11}) \S+$", header, re.MULTILINE)

    changed = _git(root, "status", "--porcelain", "--untracked-files=no", "--", *inside)
    files = {str(path) for path in paths if path.is_file()}
    return Checkout(
        commit=commits[0],
        at=datetime.fromtimestamp(int(time[1]), UTC) if time else None,
        is_dirty=bool(changed) or bool(files - tracked) or _uploads_others(spec, tracked),
        ancestors=tuple(dict.fromkeys(name[:SHORT_ID] for name in (*parents, *commits[1:]))),
    )


def _uploads_others(spec: NetworkSpec, tracked: set[str]) -> bool:
    """Return whether the projects of a network upload a file that git does not track."""
    others = (path for path in _uploaded_files(spec) if path not in tracked)
    return not all(os.path.isfile(path) and is_saved_plan(path) for path in others)  # noqa: PTH113


def _uploaded_files(spec: NetworkSpec) -> Iterator[str]:
    env_files = (file for processor in spec.processors for file in processor.env_file)
    private = [*astuple(find_paths(os.environ)), *(Path(f.path) for f in env_files if f.path)]
    sources = (processor.source for processor in spec.processors)
    projects = {(s.project, s.exclude) for s in sources if s.project and not s.snapshot}
    for folder, exclude in projects:
        with suppress(OSError):  # the plan reports it
            yield from (path for path, _status in file_statuses(folder, exclude, private))


def _git(root: Path, *arguments: str) -> str:
    """Return the output of git.

    Raises:
        InvalidInput: git is missing or fails, as in a repository of another user.
    """
    try:
        process = subprocess.run(
            ["git", "--literal-pathspecs", "--no-optional-locks", *arguments],
            cwd=root,
            env=git_environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT,
            check=False,
        )
    except FileNotFoundError as error:
        raise InvalidInput("git is not installed") from error
    except (OSError, subprocess.SubprocessError) as error:
        raise InvalidInput(f"git failed: {error}") from error

    if process.returncode:  # the message has git's remedy, such as that for `safe.directory`
        raise InvalidInput(" ".join(["git:", *process.stderr.decode(errors="replace").split()]))
    return os.fsdecode(process.stdout)


def _of_ci_job(path: Path) -> Checkout | None:
    """Return the commit of the running CI job, if its folder contains a path."""
    for names in _CI_JOBS:
        folder, commit, time = (os.environ.get(name, "") for name in names)
        if folder and _COMMIT.fullmatch(commit) and path.is_relative_to(Path(folder).resolve()):
            with suppress(ValueError):
                return Checkout(commit=commit, at=datetime.fromisoformat(time).astimezone(UTC))
            return Checkout(commit=commit)
    return None
