"""A private certificate authority for tests."""

import subprocess
from pathlib import Path

from tests.support.needs import SERVERS, need_program

_NEW = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 100"


class Authority:
    """An authority with its files in a new folder; a plain one lacks the extension for key usage."""

    def __init__(self, folder: Path, *, is_plain: bool = False) -> None:
        need_program("openssl", SERVERS)
        folder.mkdir()
        self._folder = folder
        extensions = () if is_plain else ("keyUsage=keyCertSign",)
        self.certificate, self._key = self._make(folder.name, *extensions)

    def issue(self, name: str) -> tuple[Path, Path]:
        """Return a certificate for a client, or for a server at 127.0.0.1, and its key."""
        extensions = ("basicConstraints=CA:FALSE", "subjectAltName=IP:127.0.0.1")
        return self._make(name, *extensions, by=("-CA", self.certificate, "-CAkey", self._key))

    def _make(
        self, name: str, *extensions: str, by: tuple[str | Path, ...] = ()
    ) -> tuple[Path, Path]:
        certificate, key = self._folder / f"{name}.pem", self._folder / f"{name}.key"
        added = [word for extension in extensions for word in ("-addext", extension)]
        words = [*_NEW.split(), "-subj", f"/CN={name}", *added, *by]
        subprocess.run(
            [*words, "-keyout", key, "-out", certificate], check=True, capture_output=True
        )
        return certificate, key
