"""Server URLs that systemd passes to the daemons as credential files."""

from collections.abc import Mapping
from pathlib import Path

from flowctl.errors import Misconfigured, NotText
lazy from flowctl.base.text import texts

STORE = Path("/etc/credstore")
"""Folder where root stores the URLs; the units refer to these files."""
SERVERS = {"state": "state database", "broker": "broker"}
SECRET_KEYS = "secret_keys"
"""The credential with the keys that decrypt secrets of functions."""
REQUIRED = "FLOWCTL_REQUIRED"
"""Variable that lists the credentials a unit was installed with.

Without them, its daemon would serve another cluster."""


def file_for(program: str, credential: str, root: Path = Path("/")) -> Path:
    """Return a daemon's credential file, such as `flowctl-api.state`, or else the common one."""
    for file in (own_file(program, credential), account_file(program, credential)):
        if (root / file.relative_to("/")).exists():
            return file
    return STORE / f"flowctl.{credential}"


def own_file(program: str, credential: str) -> Path:
    """Return the file that an administrator may write for one daemon."""
    return STORE / f"flowctl-{program}.{credential}"


def account_file(program: str, credential: str) -> Path:
    """Return the file that `flowctl host install` writes for the account of a daemon."""
    return STORE / f"flowctl.host-{program}.{credential}"


def read_secret(path: Path) -> str:
    """Return the text of a file without surrounding white space.

    Raises:
        Misconfigured: its encoding is unknown.
        OSError: it cannot be read.
    """
    try:
        return texts.read(path).strip()
    except NotText as error:
        raise Misconfigured(error.message, remedy=error.remedy) from error


def find_credentials(environ: Mapping[str, str]) -> list[tuple[str, Path]]:
    """Return the settings passed by systemd (LoadCredential=), with their files.

    Raises:
        Misconfigured: the files cannot be read.
    """
    folder = environ.get("CREDENTIALS_DIRECTORY", "")
    if not folder:
        return []
    paths = ((name, Path(folder) / f"flowctl.{name}") for name in (*SERVERS, SECRET_KEYS))
    try:
        # For a missing credential, the units pass a file with an empty line.
        return [(name, path) for name, path in paths if path.is_file() and read_secret(path)]
    except OSError as error:  # with the defaults, the daemon would serve another cluster
        raise Misconfigured(
            f"cannot read the credentials in {folder}: {error.strerror}",
            remedy="if systemd runs in a container, share its mounts: mount --make-rshared /",
        ) from error


def check_required(values: Mapping[str, str], environ: Mapping[str, str]) -> None:
    """Check that the credentials this daemon was installed with are still there.

    Raises:
        Misconfigured: the URL of one is missing.
    """
    for name in environ.get(REQUIRED, "").split(","):
        if name in SERVERS and not values[name]:
            file = STORE / f"flowctl.{name}"
            raise Misconfigured(
                f"the URL of the {SERVERS[name]} is missing, "
                "but this daemon was installed with one",
                remedy=(
                    f"write it to {file}, or run `flowctl service install` again to serve "
                    "only this machine"
                ),
            )
