"""Root file systems for container images, from the Debian packages of this machine: no registry is needed."""

import fcntl
import hashlib
import io
import re
import subprocess
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

CACHE = Path(__file__).parents[2] / ".pytest_cache" / "images"
"""Kept between test runs; a change of the packages or of this file makes a new archive."""
_SETUP = {"adduser", "debconf", "dpkg", "init-system-helpers", "logrotate", "lsb-base", "ucf"}
"""Packages that are needed only to install others."""
_UNUSED = re.compile(
    r"/usr/share/(bug|common-licenses|doc|info|lintian|locale|man)/|/usr/lib/postgresql/\d+/lib/bitcode/"
)
_USERS = """\
root:x:0:0:root:/root:/bin/sh
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
"""
_GROUPS = "root:x:0:\nnogroup:x:65534:\n"


class _Package(NamedTuple):
    name: str
    """With the architecture if dpkg needs it."""
    version: str
    depends: list[list[str]]
    """Names of which one of each list is needed."""


def archive(
    packages: Iterable[str],
    files: Mapping[str, str] | None = None,
    *,
    without: Iterable[str] = (),
    copies: Mapping[str, Path] | None = None,
) -> Path:
    """Return a tar archive of installed packages with what they depend on, and further text files.

    `copies` are files of this machine by their place in the archive.
    Packages in `without` are left out, with what only they depend on. A file with a shebang is
    executable.
    """
    chosen = list(_closure(packages, _SETUP.union(without)))
    texts = {"/etc/passwd": _USERS, "/etc/group": _GROUPS} | dict(files or {})
    copied = sorted((name, file, file.stat().st_mtime_ns) for name, file in (copies or {}).items())
    identity = repr(
        [sorted(f"{p.name} {p.version}" for p in chosen), sorted(texts.items()), copied]
    )
    digest = hashlib.sha256(identity.encode() + Path(__file__).read_bytes()).hexdigest()
    target = CACHE / f"{digest[:16]}.tar"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            part = target.with_suffix(".part")
            _write(part, _files(chosen), texts, copies or {})
            part.rename(target)
    return target


def _closure(packages: Iterable[str], without: set[str]) -> Iterator[_Package]:
    installed, seen, waiting = _installed_packages(), set(without), list(packages)
    while waiting:
        name = waiting.pop()
        if name in seen:
            continue
        seen.add(name)
        package = installed[name]
        yield package
        # One that is left out is as good as there.
        waiting += [
            next(name for name in alternatives if name in installed)
            for alternatives in package.depends
            if not seen.intersection(alternatives)
        ]


def _installed_packages() -> dict[str, _Package]:
    """Return the installed packages by their names and the names that they provide."""
    form = "${db:Status-Abbrev}\t${Package}\t${binary:Package}\t${Version}\t${Provides}\t${Pre-Depends}, ${Depends}\n"
    found: dict[str, _Package] = {}
    provided: dict[str, _Package] = {}
    for line in _dpkg("--show", f"--showformat={form}").splitlines():
        status, name, full_name, version, provides, depends = line.split("\t")
        if status.startswith("ii"):
            needs = [names for one in depends.split(",") if (names := _names(one, "|"))]
            package = _Package(full_name, version, needs)
            found[name] = package
            provided |= dict.fromkeys(_names(provides, ","), package)
    return provided | found


def _names(text: str, separator: str) -> list[str]:
    """Return the names in a list such as `libc6 (>= 2.36), python3:any`."""
    return [name for one in text.split(separator) if (name := re.split(r"[\s(:]", one.strip())[0])]


def _files(packages: Iterable[_Package]) -> Iterator[Path]:
    """Yield the paths of the packages' files, and of the compiled Python modules beside them."""
    names = [package.name for package in packages]
    for line in _dpkg("--listfiles", *names).splitlines():
        if not line.startswith("/") or line == "/." or _UNUSED.match(line):
            continue  # dpkg also lists the root, and tells what was diverted
        path = Path(line)
        # /bin is a link to /usr/bin, so its files must be stored below the latter.
        yield _real(path.parent) / path.name
        if "/python3" in line and (compiled := path / "__pycache__").is_dir():
            yield from (compiled, *compiled.iterdir())


_real = cache(Path.resolve)


def _write(
    target: Path, paths: Iterable[Path], texts: Mapping[str, str], copies: Mapping[str, Path]
) -> None:
    with tarfile.open(target, "w") as tar:
        for path in sorted(set(paths) - {Path(name) for name in texts}):
            if path.exists() or path.is_symlink():
                tar.add(path, recursive=False)
        for name, path in copies.items():
            tar.add(path, name.lstrip("/"), recursive=False)
        for name, text in texts.items():
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.size = len(text.encode())
            entry.mode = 0o755 if text.startswith("#!") else 0o644
            tar.addfile(entry, io.BytesIO(text.encode()))


def _dpkg(*arguments: str) -> str:
    command = ["dpkg-query", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout
