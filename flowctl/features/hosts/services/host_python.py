"""Finds the Python for flowctl on a host; installs that of the distribution if there is none."""

from flowctl.errors import Refused
from flowctl.features.hosts.rules.host_install import LEAST
from flowctl.features.hosts.services.ssh import LONG, Shell

DEFAULT = "python3"
_OTHERS = tuple(f"python3.{minor}" for minor in range(LEAST[1], LEAST[1] + 6))
_IS_USABLE = (
    "import json, ssl, sqlite3, sys, venv; "
    f"sys.exit(sys.version_info < {LEAST} or sys.version_info.releaselevel != 'final')"
)
"""Ubuntu 22.04 has only a release candidate of 3.11, and python3-minimal lacks these modules."""
_SEARCH = """
check=$1; shift
for python; do
    if "$python" -c "$check" >/dev/null 2>&1; then echo "found $python"; exit; fi
done
[ -r /etc/os-release ] && . /etc/os-release
echo "missing ${ID:-unknown} ${VERSION_ID:-0} $(python3 -V 2>/dev/null)"
"""
_FIRST_RELEASES = {"debian": 12, "ubuntu": 23}
"""Of each distribution, the first release whose python3 is new enough."""
_INSTALL = """
export DEBIAN_FRONTEND=noninteractive DEBCONF_NOWARNINGS=yes
apt="apt-get -qq -o DPkg::Lock::Timeout=300 -o Dpkg::Use-Pty=0"
{ dpkg --configure -a; $apt update; $apt install --no-install-recommends python3; } >/dev/null
"""
"""An interrupted run leaves packages that are not configured."""


def find(shell: Shell, python: str, *, is_root: bool) -> str:
    """Return the interpreter to use; empty if `install` must provide it. Nothing is changed.

    `python` is the one that the user has named, or `DEFAULT`.

    Raises:
        Refused: there is none, and none can be installed.
    """
    if python != DEFAULT:
        return python

    text = shell.run(["sh", "-c", _SEARCH, "sh", _IS_USABLE, DEFAULT, *_OTHERS])
    result, *details = text.strip().splitlines()[-1].split()
    if result == "found":
        return details[0]

    system, release, *version = details
    is_offered = _offers_python(system, release)
    if is_offered and is_root:
        return ""

    least = f"{LEAST[0]}.{LEAST[1]}"
    present = f"its python3 is {version[-1]}" if version else "it has no python3"
    raise Refused(
        f"{present}, flowctl needs a complete Python {least} or newer",
        remedy="as root there: apt install python3"
        if is_offered
        else "use Debian 12, Ubuntu 24.04 or newer, or install another Python "
        "and name it with --python",
    )


def _offers_python(system: str, release: str) -> bool:
    """Return whether python3 of a distribution is new enough.

    >>> _offers_python("ubuntu", "22.04"), _offers_python("debian", "13")
    (False, True)
    >>> _offers_python("arch", "0")
    False
    """
    major = release.partition(".")[0]
    return system in _FIRST_RELEASES and major.isdigit() and int(major) >= _FIRST_RELEASES[system]


def install(shell: Shell) -> None:
    """Install python3 of Debian or Ubuntu; the shell is that of root.

    Raises:
        Refused: apt failed.
    """
    shell.report("installing python3")
    shell.run(["sh", "-c", _INSTALL], timeout=LONG)
