"""Package indexes on loopback: `public` stands for the mirror of a host, and `private` demands a login."""

import base64
import hashlib
import io
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

USER = "deploy"
PASSWORD = "hunter22"
_BUILD_SYSTEM = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
_BACKEND = """
import importlib.util, os, zipfile
def build_wheel(folder, config_settings=None, metadata_directory=None):
    words = ["built", *(config_settings or ()), *os.environ.get("FLAVOUR", "").split()]
    words += [__import__("base").ORIGIN] if importlib.util.find_spec("base") else []
    wheel, info = "{name}-{version}-py3-none-any.whl", "{name}-{version}.dist-info"
    with zipfile.ZipFile(os.path.join(folder, wheel), "w") as file:
        file.writestr("{name}.py", "ORIGIN = %r" % " ".join(words))
        file.writestr(info + "/METADATA", {metadata!r})
        file.writestr(info + "/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        file.writestr(info + "/RECORD", "")
    return wheel
"""


class Indexes:
    """The folders of one web server."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.url = ""
        self.requests: list[str] = []

    def add(self, index: str, name: str, version: str, *metadata: str) -> Path:
        """Add a wheel whose module has its version and index as `ORIGIN`."""
        folder = self.folder / index / name
        folder.mkdir(parents=True, exist_ok=True)
        info = f"{name}-{version}.dist-info"
        head = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}"]
        wheel = folder / f"{name}-{version}-py3-none-any.whl"
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr(f"{name}.py", f"ORIGIN = '{version} {index}'")
            archive.writestr(f"{info}/METADATA", "\n".join([*head, *metadata, ""]))
            archive.writestr(
                f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
            )
            archive.writestr(f"{info}/RECORD", "")
        _list_files(folder)
        return wheel

    def add_source(self, index: str, name: str, version: str) -> None:
        """Add a source archive beside a wheel; `ORIGIN` of its build shows what the build got."""
        metadata = f"Metadata-Version: 2.2\nName: {name}\nVersion: {version}\n"
        files = {
            "PKG-INFO": metadata,
            "backend.py": _BACKEND.format(name=name, version=version, metadata=metadata),
            "pyproject.toml": _BUILD_SYSTEM,
        }
        folder = self.folder / index / name
        with tarfile.open(folder / f"{name}-{version}.tar.gz", "w:gz") as archive:
            for path, text in files.items():
                entry = tarfile.TarInfo(f"{name}-{version}/{path}")
                entry.size = len(text)
                archive.addfile(entry, io.BytesIO(text.encode()))
        _list_files(folder)


def _list_files(folder: Path) -> None:
    links = (
        f'<a href="{file.name}#sha256={digest(file)}">{file.name}</a>'
        for file in (*folder.glob("*.whl"), *folder.glob("*.tar.gz"))
    )
    (folder / "index.html").write_text("<!doctype html>" + "".join(links))


def digest(file: Path) -> str:
    """Return the SHA-256 of a file."""
    return hashlib.sha256(file.read_bytes()).hexdigest()


class _Handler(SimpleHTTPRequestHandler):
    def __init__(self, indexes: Indexes, *arguments: Any) -> None:
        self._indexes = indexes
        super().__init__(*arguments, directory=str(indexes.folder))

    def send_head(self) -> Any:
        self._indexes.requests.append(self.path)
        login = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        if self.path.startswith("/private") and self.headers["Authorization"] != login:
            return self.send_error(401)
        return super().send_head()

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def serving(folder: Path) -> Iterator[Indexes]:
    """Serve the indexes in a folder."""
    indexes = Indexes(folder)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, indexes)) as server:
        indexes.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield indexes
        finally:
            server.shutdown()
            thread.join()
