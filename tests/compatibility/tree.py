"""A checkout with the code of today, and the tests, manual and recipes of a release."""

import re
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
_OF_RELEASE = ("tests", "docs", "recipes", "README.md")
_PYTEST_SETTINGS = re.compile(
    r"^\[tool\.pytest\.ini_options\]\n.*?(?=^\[|\Z)", re.MULTILINE | re.DOTALL
)


def git(repository: Path, *words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=repository, text=True)


def assemble(folder: Path, repository: Path, commit: str) -> None:
    """Fill an empty folder; the code includes changes that are not committed."""
    git(repository, "clone", "--quiet", "--shared", "--no-checkout", ".", str(folder))
    git(folder, "checkout", commit, "--", *_OF_RELEASE)

    names = git(repository, "ls-files", "--cached", "--others", "--exclude-standard", "-z")
    for file in map(Path, names.split("\0")[:-1]):
        if file.parts[0] not in _OF_RELEASE and (repository / file).exists():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(repository / file, folder / file, follow_symlinks=False)

    # The tests need the plugins and marks of their release.
    (settings,) = _PYTEST_SETTINGS.findall(git(repository, "show", f"{commit}:pyproject.toml"))
    project = folder / "pyproject.toml"
    project.write_text(_PYTEST_SETTINGS.sub(lambda _: settings, project.read_text()))

    git(folder, "add", "--all")  # tests copy the files that git lists
