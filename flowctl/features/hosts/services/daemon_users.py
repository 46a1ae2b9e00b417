"""The users of the scheduler and the API on a host with systemd, and the files that they need.

Each has a user and folders of its own, if systemd passes it all that it needs. With SQLite, or with
private files of the agent's user among its settings, it must be that user.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from flowctl.base.config import credentials, passwords
from flowctl.base.config.url_files import files_in

OF_AGENT = "flowctl"
USERS = {"schedulerd": "flowctl-scheduler", "api": "flowctl-api"}
"""The user of a daemon, and the name of its folders in `STATE` and `LOGS`."""
STATE = Path("/var/lib")
LOGS = Path("/var/log")
AGENT_DATA = STATE / OF_AGENT / "data"
_CONFIG = Path("etc/flowctl/config.toml")
_UNITS = Path("etc/systemd/system")
_LOG = "schedulerd.log"


def user_of(program: str, root: Path) -> str:
    """Return the user of a daemon on the machine below `root`."""
    files = [
        root / credentials.file_for(program, name, root).relative_to("/")
        for name in credentials.SERVERS
    ]
    if program not in USERS or not all(os.access(file, os.R_OK) for file in files):
        return OF_AGENT

    urls = [credentials.read_secret(file) for file in files]
    needed = [root / _CONFIG, *(Path(file.path) for url in urls for file in files_in(url))]
    has_files = any(url.startswith(("sqlite:", "embedded:")) for url in urls)
    if has_files or any(map(_is_private, needed)) or _has_further_folders(program, root):
        return OF_AGENT
    return USERS[program]


def keys_file(program: str, root: Path) -> Path:
    """Return the file from which systemd passes the keys for secrets to a daemon."""
    file = credentials.file_for(program, credentials.SECRET_KEYS, root)
    is_missing = not os.path.exists(root / file.relative_to("/"))  # noqa: PTH110 - also without root
    return AGENT_DATA / "secret.keys" if is_missing and user_of(program, root) != OF_AGENT else file


def prepare_files(program: str) -> None:
    """Give a daemon what it kept in the folders of the agent, and let the agent serve its log."""
    user = user_of(program, Path("/"))
    if program == "schedulerd" and user == OF_AGENT:
        remove_log_links()
    if user == OF_AGENT:
        return

    # At the start, systemd gives new folders to the user, with their content.
    data = STATE / user / "data"
    if not data.parent.exists():
        data.parent.mkdir(mode=0o700)
        data.mkdir(mode=0o700)
        for file in AGENT_DATA.glob("alerts-*.json") if program == "schedulerd" else ():
            shutil.copyfile(file, data / file.name)

    if program == "schedulerd":
        _link_log(LOGS / user)


def _link_log(folder: Path) -> None:
    (LOGS / OF_AGENT).mkdir(mode=0o700, exist_ok=True)
    is_new = not folder.exists()
    folder.mkdir(mode=0o700, exist_ok=True)

    for name in (_LOG, f"{_LOG}.1"):
        link = LOGS / OF_AGENT / name
        if is_new and link.is_file(follow_symlinks=False):
            link.move(folder / name)
        link.unlink(missing_ok=True)
        link.symlink_to(folder / name)


def remove_log_links() -> None:
    """Let a scheduler that runs as the user of the agent write its log again."""
    for link in filter(Path.is_symlink, (LOGS / OF_AGENT).glob(f"{_LOG}*")):
        link.unlink()


def share_passwords() -> None:
    """Give each daemon that has a user of its own the changed passwords of its logins."""
    for program, user in USERS.items():
        data = STATE / user / "data"
        if data.is_dir() and user_of(program, Path("/")) == user:
            files = (credentials.file_for(program, name) for name in credentials.SERVERS)
            logins = {passwords.login_of(credentials.read_secret(file)) for file in files}
            passwords.copy(AGENT_DATA / "passwords.json", data / "passwords.json", logins)


def _is_private(file: Path) -> bool:
    with suppress(FileNotFoundError):
        return not file.stat().st_mode & 0o004
    return False


def _has_further_folders(program: str, root: Path) -> bool:
    """Return whether an administrator lets a daemon write to a folder, as to a value store."""
    changes = (root / _UNITS / f"flowctl-{program}.service.d").glob("*.conf")
    return any("ReadWritePaths=/" in file.read_text() for file in changes)
