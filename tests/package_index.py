"""Package indexes on loopback: `public` stands for the mirror of a host, and `private` demands a login."""

from __future__ import annotations

import base64
import hashlib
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
        links = (
            f'<a href="{file.name}#sha256={digest(file)}">{file.name}</a>'
            for file in folder.glob("*.whl")
        )
        (folder / "index.html").write_text("<!doctype html>" + "".join(links))
        return wheel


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
