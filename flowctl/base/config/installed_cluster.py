"""The cluster of this host, if this flowctl was installed by `flowctl host install`."""

import os
import sys
from pathlib import Path
lazy import json

from flowctl.base.config.credentials import SERVERS
from flowctl.errors import Denied, Misconfigured

CURRENT = "current"
"""The link to the active release, in the folder of the installation."""
CONFIG_FILE = "order.json"
"""The file beside it with the URLs and the options of the daemons."""
GROUP = "flowctl-admin"
"""The group of the users who may read that file."""


def find_config_file() -> Path | None:
    """Return the configuration file of the installation that this program belongs to, if any."""
    place = Path(sys.prefix).parent
    is_installed = os.path.islink(place / CURRENT) and os.path.exists(place / CONFIG_FILE)  # noqa: PTH110, PTH114 - they raise no PermissionError
    return place / CONFIG_FILE if is_installed else None


def read_urls(file: Path) -> dict[str, str]:
    """Return the URLs in a configuration file by the name of their setting.

    Raises:
        Denied: this user may not read it.
        Misconfigured: it is damaged.
    """
    try:
        document = json.loads(file.read_bytes())
        urls = {name: document[name] for name in SERVERS}
    except PermissionError as error:
        raise Denied(
            f"you may not use the cluster of this host: {file} is not readable for you",
            remedy=f"ask root for `usermod -aG {GROUP} USER` and log in again, "
            "or use your own account: flowctl context import",
        ) from error
    except OSError, ValueError, KeyError, TypeError:
        urls = {}
    if not urls or not all(isinstance(url, str) and url for url in urls.values()):
        raise Misconfigured(
            f"{file} does not contain the URLs of the cluster",
            remedy="install this host again: flowctl host install HOST",
        )
    return urls
