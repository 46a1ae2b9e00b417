"""Images that stand in for those of registries: Python, Postgres and RabbitMQ, from the files of this machine."""

import os
import sys
from collections.abc import Iterable, Iterator
from importlib import metadata
from importlib.util import cache_from_source
from pathlib import Path

from packaging.requirements import Requirement

from tests.servers import postgres
from tests.servers.podman import PROGRAMS, Podman

_EXTRAS = ("api", "postgres", "s3", "uv")
"""Those of the Containerfile."""
_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
_ENTRYPOINT = "/usr/bin/docker-entrypoint.sh"
_POSTGRES = """\
#!/bin/sh
set -e
data=/var/lib/postgresql/data
as_nobody="setpriv --reuid=65534 --regid=65534 --clear-groups"
if [ ! -s $data/PG_VERSION ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    chown -R 65534:65534 $data /tmp/password
    $as_nobody initdb --no-sync --pgdata=$data --username="$POSTGRES_USER" --pwfile=/tmp/password \\
        --auth=scram-sha-256 --no-locale --encoding=UTF8
    echo "create database $POSTGRES_USER" | $as_nobody postgres --single -D $data postgres
    echo "host all all all scram-sha-256" >> $data/pg_hba.conf
fi
exec $as_nobody postgres -D $data -c listen_addresses=* -c unix_socket_directories= -c jit=off -c fsync=off
"""
_RABBITMQ = """\
#!/bin/sh
exec rabbitmq-server
"""
_RABBITMQ_SETTINGS = """\
raft.wal_max_size_bytes = 64000000
disk_free_limit.absolute = 50MB
"""


def _installed_files(environment: str) -> Iterator[tuple[str, Path]]:
    """Yield the files of flowctl's dependencies by their place in another environment."""
    packages = (
        f"{environment}/lib/python{sys.version_info.major}.{sys.version_info.minor}/site-packages"
    )
    for distribution in (metadata.distribution("pip"), *_dependencies("flowctl-cluster", _EXTRAS)):
        for file in distribution.files or ():
            path = Path(str(file.locate()))
            for found in (path, Path(cache_from_source(str(path)))):
                if found.is_file():
                    place = os.path.relpath(found, distribution.locate_file(""))
                    yield os.path.normpath(f"{packages}/{place}"), found


def _own_python() -> Iterator[tuple[str, Path]]:
    """Yield the files of the tests' Python by their place in /usr/local; Debian's is too old."""
    yield "/usr/local/bin/python3", Path(sys.executable).resolve()

    modules = Path(os.__file__).resolve().parent
    libraries = modules.parent.glob("*.so*") if sys.base_prefix != "/usr" else ()
    for file in (*libraries, *modules.rglob("*")):
        place = file.relative_to(modules.parent)
        if file.is_file() and {"site-packages", "test"}.isdisjoint(place.parts):
            yield f"/usr/local/lib/{place}", file.resolve()


def _dependencies(name: str, extras: Iterable[str]) -> Iterator[metadata.Distribution]:
    """Yield the distributions that an installed one needs."""
    waiting, seen = [(name, tuple(extras))], set()
    while waiting:
        name, extras = waiting.pop()
        for text in metadata.requires(name) or ():
            needed = Requirement(text)
            marker = needed.marker
            if marker and not any(marker.evaluate({"extra": extra}) for extra in ("", *extras)):
                continue
            if needed.name not in seen:
                seen.add(needed.name)
                yield metadata.distribution(needed.name)
                waiting.append((needed.name, tuple(needed.extras)))


def python(engine: Podman) -> str:
    """Make an image like `python:slim`, which can install packages.

    The packages of flowctl are already where the Containerfile installs them, so nothing is downloaded or
    compiled again. It installs what is missing, as from a bare image.
    """
    return engine.make(
        "localhost/python-venv",
        (*PROGRAMS, "python3", "passwd", "util-linux"),
        {_CERTIFICATES: Path(_CERTIFICATES).read_text()},
        settings=[f"ENV {name}={_CERTIFICATES}" for name in ("PIP_CERT", "SSL_CERT_FILE")],
        copies=dict((*_own_python(), *_installed_files("/opt/flowctl"))),
    )


def postgres_server(engine: Podman) -> str:
    """Make an image like `postgres`."""
    folder = postgres.programs()
    assert folder is not None
    return engine.make(
        "localhost/postgres",
        (*PROGRAMS, f"postgresql-{folder.parent.name}", "util-linux"),
        {_ENTRYPOINT: _POSTGRES},
        without=(
            "libllvm14",
            "locales",
            "postgresql-client-common",
            "postgresql-common",
            "ssl-cert",
        ),
        settings=[f"ENV PATH={folder}:/usr/sbin:/usr/bin:/sbin:/bin", "STOPSIGNAL SIGINT"],
    )


def rabbitmq_server(engine: Podman) -> str:
    """Make an image like `rabbitmq`."""
    return engine.make(
        "localhost/rabbitmq",
        (*PROGRAMS, "rabbitmq-server", "util-linux"),
        {_ENTRYPOINT: _RABBITMQ, "/etc/rabbitmq/rabbitmq.conf": _RABBITMQ_SETTINGS},
        without=("openssl", "procps", "python3", "socat"),
        settings=[
            "ENV HOME=/var/lib/rabbitmq",
            "ENV PATH=/usr/lib/rabbitmq/bin:/usr/sbin:/usr/bin:/bin",
        ],
    )
