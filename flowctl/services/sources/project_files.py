"""Read the files of a project directory that are uploaded: those that git would not ignore.

Files with keys or variables are omitted too, unless `exclude` has `!NAME`.
"""

import os
import re
import stat
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from heapq import nlargest
from pathlib import Path

from flowctl.base.system import file_names
from flowctl.base.system.files import write_project_file
from flowctl.base.text.formatting import first_of, printable, size
from flowctl.errors import InvalidInput, TooLarge
from flowctl.model.networks import snapshots
from flowctl.model.networks.snapshots import MAX_FILES, MAX_SIZE, FileKind, Upload
from flowctl.services.sources import local_settings
from flowctl.services.sources.git_index import GitIndex
from flowctl.services.sources.ignored_files import Ignored, Rule, rules_of, verdict
from flowctl.services.sources.secret_files import has_private_key, is_secret_file
lazy from flowctl.base.text import lfs_pointers

_NEVER = frozenset(
    {".git", ".hg", ".svn", "__pycache__", ".mypy_cache", ".pytest_cache", ".ruff_cache"}
)
_ENVIRONMENT_MARKS = ("pyvenv.cfg", "conda-meta")
_REMEDY = "list what the code does not need in .gitignore, or in `exclude` of the source"
_SAVED_PLAN = re.compile(rb'\[\s*\{\s*"version": 1,\s*"revision": \w+,\s*"recipe": \{\s*"spec":')
"""How a file of `plan --out` begins. It names the snapshot, and so cannot be a part of it."""
_PACKAGE_LIST = re.compile(r".+\.(?:txt|in|toml|lock)|pip\.(?:conf|ini)|Pipfile|setup\.(?:py|cfg)")
_LOGIN = re.compile(rb"https?://(?:[^\s/:@]{0,200}:[^\s/@$*{<][^\s/@]{0,4000}|[\w-]{20,200})@")
"""A password or a token in a URL, but no placeholder."""
_GIT_CRYPT = b"\0GITCRYPT\0"
_OR_EXCLUDE = "or list them in `exclude` if tasks do not need them"
_SUBMODULE_PATH = re.compile(r"^\s*path\s*=\s*(.*\S)", re.MULTILINE)
_SQLITE = b"SQLite format 3\0"


def read_project(
    folder: str,
    exclude: Sequence[str] = (),
    private: Iterable[Path] = (),
    *,
    warns: bool = True,
    runs_here: bool = False,
) -> Upload:
    """Return the files of a project, without those that match `exclude` and the paths in `private`.

    Without `warns`, the files are not searched for reasons for a warning.
    `runs_here` means that all tasks run on this machine, and may read its `local_settings`.

    Raises:
        TooLarge: they exceed a limit; no file has been read then.
        InvalidInput: the folder or one of its files cannot be read, or a file lacks its content.
    """
    index = GitIndex(Path(folder).resolve())
    files, skipped, secrets = _read_files(folder, exclude, private, index)
    _refuse_unfiltered(files)
    if runs_here:
        contents = {path: content for path, (_, content) in files.items()}
        added = local_settings.stand_ins(Path(folder).resolve(), exclude, contents)
        files |= {path: ("file", content) for path, content in added.items()}

    if not warns:
        return Upload(*snapshots.pack(files), ())
    warnings = (
        *_warnings(skipped, secrets, files),
        *_checkout_warnings(Path(folder), exclude, files),
        *index.warnings(files),
    )
    return Upload(*snapshots.pack(files), warnings)


def _read_files(
    folder: str, exclude: Sequence[str], private: Iterable[Path], index: GitIndex | None = None
) -> tuple[dict[str, tuple[FileKind, bytes]], set[str], set[str]]:
    """Return the files by their relative paths, the paths that cannot be uploaded, and secrets."""
    root = Path(folder).resolve()
    hidden = {file_names.key(os.path.realpath(path)) for path in private}

    try:
        statuses = _within_limits(root, _walk(root, exclude, hidden))
        files = {
            path: file for path, status in statuses.items() if (file := _read(root, path, status))
        }
    except OSError as error:
        is_root = error.filename in (None, root, str(root))
        noun = "the project " if is_root else ""
        raise InvalidInput(
            f"cannot read {noun}{error.filename or root}: {error.strerror}",
            remedy="correct `project`" if is_root else _REMEDY,
        ) from error

    if index:
        files = index.restore(files)

    rules = list(rules_of(root, exclude))
    secrets = {path for path, file in files.items() if _is_withheld(root, path, rules, file[1])}
    code = {
        path: file
        for path, file in files.items()
        if path not in secrets and not _SAVED_PLAN.match(file[1])
    }
    return code, statuses.keys() - files.keys(), secrets


def _is_withheld(root: Path, path: str, rules: Sequence[Rule], content: bytes = b"") -> bool:
    """Return whether a file looks like a secret, and no rule of `exclude` includes it."""
    is_secret = is_secret_file(path.rpartition("/")[2], content)
    return is_secret and verdict(str(root / path), False, rules) is not False


def is_saved_plan(path: str) -> bool:
    """Return whether a file was written by `plan --out`; `read_project` omits such files."""
    with suppress(OSError), Path(path).open("rb") as stream:
        return bool(_SAVED_PLAN.match(stream.read(256)))
    return False


def copy_project(
    folder: str, target: Path, exclude: Sequence[str], private: Iterable[Path]
) -> None:
    """Write the files that `read_project` reads into a new folder.

    Raises the errors of `read_project`, or OSError.
    """
    files, _, _ = _read_files(folder, exclude, private)
    target.mkdir(mode=0o700, parents=True)
    for path, (kind, content) in files.items():
        (target / path).parent.mkdir(parents=True, exist_ok=True)
        write_project_file(target / path, kind, content)


def file_statuses(
    folder: str, exclude: Sequence[str] = (), private: Iterable[Path] = ()
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the absolute path and the status of each file that `read_project` reads.

    That includes the files that are secret only by their content. Raises OSError.
    """
    root = Path(folder).resolve()
    hidden = {file_names.key(os.path.realpath(path)) for path in private}
    rules = list(rules_of(root, exclude))
    for path, status in _walk(root, exclude, hidden):
        if not _is_withheld(root, path, rules):
            yield f"{root}{os.sep}{path.replace('/', os.sep)}", status


def _warnings(
    skipped: Collection[str], secrets: Collection[str], files: dict[str, tuple[FileKind, bytes]]
) -> Iterator[str]:
    if skipped:
        names = [path.encode(errors="replace").decode() for path in sorted(skipped)]
        yield f"not uploaded (link out of the project, or name not in UTF-8): {first_of(names)}"

    plain = [
        (path, path.rpartition("/")[2], content)
        for path, (kind, content) in sorted(files.items())
        if kind != "link"
    ]
    if secrets:
        yield printable(
            f"not uploaded (looks like a key or an env file): {first_of(sorted(secrets))}; "
            "give tasks the values as secrets, or add `!NAME` to `exclude` to upload a file"
        )

    modules = ((path, content) for path, name, content in plain if name.endswith(".py"))
    if keys := [path for path, content in modules if has_private_key(content)]:
        yield f"the code contains a private key: {first_of(keys)}; give it as a secret in `env`"

    lists = ((path, content) for path, name, content in plain if _PACKAGE_LIST.fullmatch(name))
    if logins := [path for path, content in lists if _LOGIN.search(content)]:
        yield (
            f"the upload contains a URL with a password or token: {first_of(logins)}; "
            "give the login as a secret in `env`"
        )

    if databases := sorted(
        path for path, (_, content) in files.items() if content.startswith(_SQLITE)
    ):
        yield (
            f"the upload contains a copy of the database {first_of(databases)}; list it in "
            ".gitignore: functions reach the real file through Django, or by an absolute path"
        )


def _refuse_unfiltered(files: dict[str, tuple[FileKind, bytes]]) -> None:
    """Refuse files that a checkout has as the repository stores them, without their git filter."""
    contents = {path: content for path, (_, content) in sorted(files.items())}
    if pointers := [path for path in contents if lfs_pointers.digest_in(contents[path])]:
        raise InvalidInput(
            printable(f"tasks would read pointers of Git LFS in place of {first_of(pointers)}"),
            remedy=f"run `git lfs pull`, {_OR_EXCLUDE}",
        )
    if locked := [path for path in contents if contents[path].startswith(_GIT_CRYPT)]:
        raise InvalidInput(
            printable(f"tasks would read {first_of(locked)} encrypted"),
            remedy=f"run `git-crypt unlock`, {_OR_EXCLUDE}",
        )


def _checkout_warnings(
    root: Path, exclude: Sequence[str], files: dict[str, tuple[FileKind, bytes]]
) -> Iterator[str]:
    """Yield warnings for the parts of a repository that its checkout lacks."""
    _, modules = files.get(".gitmodules", ("file", b""))
    excluded = list(rules_of(root, exclude))
    declared = _SUBMODULE_PATH.findall(modules.decode(errors="replace"))
    empty = [
        path
        for path in declared
        if _is_empty_folder(root / path) and not verdict(str(root / path), True, excluded)
    ]
    if empty:
        yield (
            f"submodules are not checked out: {first_of(empty)}; "
            f"run `git submodule update --init --recursive`, {_OR_EXCLUDE}"
        )


def _is_empty_folder(folder: Path) -> bool:
    with suppress(OSError, ValueError):
        return not any(folder.iterdir())
    return False


def _walk(
    root: Path, exclude: Sequence[str], hidden: Collection[str]
) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative paths of files and links; ignored folders are not entered."""
    excluded = list(rules_of(root, exclude))
    start = len(os.path.join(root, ""))  # noqa: PTH118
    pending = [(root, Ignored.of_project(root))]

    while pending:
        folder, ignored = pending.pop()
        with os.scandir(folder) as listing:
            for entry in listing:
                if entry.name in _NEVER or file_names.key(entry.path) in hidden:
                    continue

                is_folder = entry.is_dir(follow_symlinks=False)
                is_left_out = verdict(entry.path, is_folder, excluded)
                if is_left_out is None:
                    is_left_out = ignored.has(entry.path, is_folder=is_folder)
                if is_left_out or is_environment(entry):
                    continue

                if is_folder:
                    pending.append((Path(entry.path), ignored.inside(Path(entry.path))))
                elif entry.is_symlink() or entry.is_file():
                    with suppress(FileNotFoundError):  # the temporary file of an editor
                        yield (
                            file_names.slashed(entry.path[start:]),
                            entry.stat(follow_symlinks=False),
                        )


def is_environment(folder: os.PathLike[str]) -> bool:
    """Return whether a folder is a virtual environment, or one of conda."""
    return os.path.isdir(folder) and any(  # noqa: PTH112
        os.path.lexists(f"{os.fspath(folder)}/{name}") for name in _ENVIRONMENT_MARKS
    )


def _within_limits(
    root: Path, files: Iterable[tuple[str, os.stat_result]]
) -> dict[str, os.stat_result]:
    statuses = {}
    for path, status in files:
        statuses[path] = status
        if len(statuses) > MAX_FILES:
            folders = Counter(name.partition("/")[0] for name in statuses).most_common(3)
            most = ", ".join(f"{name} ({count:,})" for name, count in folders)
            message = f"the project {root} has more than {MAX_FILES:,} files; most are in {most}"
            raise TooLarge(message, remedy=_REMEDY)

    if (total := sum(status.st_size for status in statuses.values())) > MAX_SIZE:
        largest = nlargest(5, ((status.st_size, path) for path, status in statuses.items()))
        raise TooLarge(
            f"the project {root} has {size(total)}, the limit is {size(MAX_SIZE)}; the largest "
            f"files are {', '.join(f'{path} ({size(count)})' for count, path in largest)}",
            remedy=_REMEDY,
        )
    return statuses


def _read(root: Path, path: str, status: os.stat_result) -> tuple[FileKind, bytes] | None:
    """Return the kind and content of a file; None if it cannot be uploaded."""
    file = root / path
    if path.encode(errors="replace").decode() != path:
        return None
    if not stat.S_ISLNK(status.st_mode):
        return "executable" if status.st_mode & stat.S_IXUSR else "file", file.read_bytes()
    target = os.path.realpath(file)
    if not Path(target).is_relative_to(root):
        return None
    return "link", os.fsencode(file_names.slashed(os.path.relpath(target, file.parent)))
