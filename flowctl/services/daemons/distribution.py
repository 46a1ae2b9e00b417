"""The installed distribution of flowctl, and others that install files of the same names."""

import json
from collections.abc import Iterator
from importlib.metadata import Distribution, PackageNotFoundError, distribution, distributions
from urllib.parse import unquote, urlsplit

from flowctl.base.distributions import CLIENT, CLUSTER
from flowctl.base.system.files import path_in_url

REINSTALL = "install it again from its checkout or wheel: pip install --force-reinstall PATH"
REINSTALL_BOTH = "install both in one version: pip install --force-reinstall PATH PATH/.ci/client"
KEEP_ONE = f'pip uninstall {CLUSTER} {CLIENT}; then pip install "PATH/.ci/client[cluster]"'

_PROGRAMS = frozenset({"flowctl", "agentd", "schedulerd"})


def find_installed(name: str = CLUSTER) -> Distribution | None:
    """Return an installed distribution; None if there is none of this name."""
    try:
        return distribution(name)
    except PackageNotFoundError:
        return None


def direct_requirement() -> str:
    """Return a requirement that names where flowctl was installed from.

    It is empty if that is unknown or gone.
    """
    name, extra = (CLUSTER, "") if find_installed() else (CLIENT, "[cluster]")
    texts = (installed.read_text("direct_url.json") for installed in distributions(name=name))
    origin = json.loads(next(filter(None, texts), "{}"))
    url = origin.get("url", "")
    if not url or (
        url.startswith("file:") and not path_in_url(unquote(urlsplit(url).path)).exists()
    ):
        return ""
    if vcs := origin.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    if folder := origin.get("subdirectory"):
        url += f"#subdirectory={folder}"
    return f"{name}{extra} @ {url}"


def has_both() -> bool:
    """Return whether the two distributions are installed."""
    return bool(find_installed(CLUSTER) and find_installed(CLIENT))


def version_mismatch() -> str:
    """Describe the versions of the two distributions if both are installed and differ.

    The files are then those of the later installation.
    """
    cluster, client = find_installed(CLUSTER), find_installed(CLIENT)
    if not (cluster and client) or cluster.version == client.version:
        return ""
    return f"{CLUSTER} {cluster.version} and {CLIENT} {client.version} install the same files"


def conflicting_distributions() -> Iterator[str]:
    """Yield the other distributions that installed a program of the same name here.

    That is an earlier release, which was called "flowctl", or a stranger's program. To uninstall
    either deletes files of this one.
    """
    for installed in distributions():
        if any(
            point.group == "console_scripts" and point.name in _PROGRAMS
            for point in installed.entry_points
        ):
            name = installed.metadata["Name"]  # only now: reading the metadata of all takes long
            if name not in (CLUSTER, CLIENT):
                yield f"{name} {installed.version}"
