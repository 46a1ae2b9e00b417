"""The steps that install flowctl on another host, derived from a description of the host. Pure.

Each release has a separate folder with a unique name in the installation folder, so that a new
release is built beside the old one while the old workers continue:

    /opt/flowctl/0.1.0-5f2c81aa-x7ab/   a venv; incomplete ones are never used
    /opt/flowctl/python-3.15.1-0c9d41e7/  their Python, unless the host has a suitable one
    /opt/flowctl/current                the active release
    /opt/flowctl/order.json             URLs and options of its daemons, readable by
                                        administrators only
    /opt/flowctl/order.earlier.json     those to return to, while a change is incomplete
    /opt/flowctl/certificates/          copies of the files that the URLs name
    /opt/flowctl/home/                  state of daemons that do not run under systemd

The name of a release consists of the version, a digest of its wheel, and a random suffix.
"""

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Sequence
from hashlib import sha256

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.config import installed_cluster, url_files
from flowctl.base.config.addresses import with_login
from flowctl.errors import InvalidInput, Refused
from flowctl.features.hosts.rules import python_build
from flowctl.features.hosts.rules.automatic_backups import TIMER

LEAST = (3, 15)
_LEAST = f"{LEAST[0]}.{LEAST[1]}"
OWN_PYTHON = f"install Python {_LEAST} on the host as python{_LEAST}, or name it with --python"
"""The remedy if a host cannot get the pinned build."""
ROOT_PATH = "/opt/flowctl"
USER_PATH = "~/.local/lib/flowctl"
CURRENT = installed_cluster.CURRENT
CONFIG_FILE = installed_cluster.CONFIG_FILE
EARLIER_CONFIG_FILE = "order.earlier.json"
HOME = "home"
CERTIFICATES = "certificates"
PRIVATE = "client-"
"""The beginning of the names of certificate files that may contain a private key."""
BUILT = "built"
"""The last file that the folder of a new release or of a Python gets."""
VERSIONS = "versions.txt"
"""The versions of the dependencies with which this release was tested, in the package `flowctl`."""
SCHEDULERS = 2
"""A leading scheduler and a standby."""
SECRET_KEYS = "secret.keys"
"""The keys that decrypt secrets of functions; in a new release's folder until it is active."""
EXTRAS = "api,postgres,s3,uv"
"""uv builds the environments of processors where Debian split `ensurepip` off."""

_FACTS = f"""
import glob, hashlib, importlib.util as u, json, os, re, socket, sys, urllib.parse
path = os.path.abspath(sys.argv[1])
try:
    order = json.load(open(os.path.join(path, "{CONFIG_FILE}")))
    urls = [order.pop("state"), order.pop("broker")]
    order["database"] = re.sub(r"^[^/]*//([^/?]*@)?|(:[0-9]+)?([/?].*)?$", "", \
urls[0]).strip("[]").lower()
    order["accounts"] = sorted(order.get("accounts", ()))
    option = re.compile({url_files.OPTION!r})
    order["files"] = [urllib.parse.unquote(found[2]) \
for url in urls for found in option.findall(url)]
    shared = " ".join(option.sub(lambda found: found.group(1), url) for url in urls)
    order["cluster"] = order.get("addresses") or hashlib.sha256(shared.encode()).hexdigest()
    order["lacks_owner"] = bool(order.pop("addresses", ""))
except (OSError, ValueError, KeyError):
    order = None
current = os.path.realpath(os.path.join(path, "{CURRENT}"))
built = glob.glob(os.path.join(glob.escape(path), "[0-9]*", "{BUILT}"))
pythons = glob.glob(os.path.join(glob.escape(path), "{python_build.PREFIX}*", "{BUILT}"))
def is_stale(release):
    python = os.path.realpath(os.path.join(release, "bin", "python"))
    name = os.path.basename(python)
    is_other = name.startswith("python3.") and not os.path.isdir(os.path.join(release, "lib", name))
    return is_other or not os.path.exists(python)
try:
    backup_time = re.findall("OnCalendar=(.*)", open("/etc/systemd/system/{TIMER}").read())[0]
except (OSError, ValueError, IndexError):
    backup_time = ""
releases = [current, *map(os.path.dirname, built)]
print(json.dumps(dict(
    stale=[os.path.basename(release) for release in releases if is_stale(release)],
    python=sys.argv[2], is_suitable=bool(sys.argv[3]), pip=bool(u.find_spec("ensurepip")),
    path=path, hostname=socket.gethostname(), machine=os.uname().machine, order=order,
    backup_time=backup_time, pythons=[os.path.basename(os.path.dirname(file)) for file in pythons],
    release=os.path.basename(current) if os.path.isdir(current) else "",
    built=sorted(os.path.basename(os.path.dirname(file)) for file in built),
)))
"""
"""Prints the `HostFacts`; its digest of the URLs must equal that of the function `cluster`.

It runs on any Python of the host, which may be an old version.
"""
_IS_SUITABLE = f"""
import json, os, sqlite3, ssl, sys, venv
is_service = os.geteuid() == 0 and os.path.isdir("/run/systemd/system")
is_hidden = os.path.realpath(sys.executable).startswith(("/root/", "/home/", "/run/user/"))
is_final = sys.version_info.releaselevel == "final"
sys.exit(sys.version_info < {LEAST} or not is_final or is_service and is_hidden)
"""
"""A minimal Python lacks these modules, and services cannot read home directories."""
_NAMES = " ".join(f"python3.{minor}" for minor in range(LEAST[1], LEAST[1] + 5))

PROBE = f"""
case $1 in
    "") if [ "$(id -u)" = 0 ]; then path={ROOT_PATH}; else path=$HOME{USER_PATH[1:]}; fi ;;
    "~" | "~/"*) path=$HOME${{1#?}} ;;
    /*) path=$1 ;;
    *) path=$PWD/$1 ;;
esac
facts={shlex.quote(_FACTS)}
for python in "$2" python3 {_NAMES}; do
    if "$python" -c {shlex.quote(_IS_SUITABLE)} >/dev/null 2>&1; then
        exec "$python" -c "$facts" "$path" "$python" yes
    fi
done
for python in "$path/{CURRENT}/bin/python" "$path"/{python_build.PREFIX}*/bin/python3 "$2" python3
do
    if "$python" -c 'import json, sys; sys.exit(sys.version_info < (3, 6))' >/dev/null 2>&1; then
        exec "$python" -c "$facts" "$path" "$python" ""
    fi
done
if [ -e "$path/{CONFIG_FILE}" ]; then
    echo "error: the Python of the installation in $path is gone" >&2
    echo "try: install python3 on the host, then: flowctl host install HOST" >&2
    exit 1
fi
printf '{{"path": "%s", "hostname": "%s", "machine": "%s"}}\\n' \\
    "$(printf %s "${{path%/}}" | sed 's/["\\\\]/\\\\&/g')" "$(uname -n)" "$(uname -m)"
"""
"""Prints the `HostFacts`; it takes the folder and the preferred Python, and needs no Python."""

LOGIN = f"""
is() {{ if "$@"; then echo true; else echo false; fi; }}
case $1 in "~" | "~/"*) path=$HOME${{1#?}} ;; *) path=$1 ;; esac
if [ -z "$path" ]; then
    own=$(is [ -e "$HOME{USER_PATH.removeprefix("~")}/{CONFIG_FILE}" ])
    needs_root=$(is [ -e "{ROOT_PATH}/{CONFIG_FILE}" ])
else
    while [ ! -e "$path" ]; do path=$(dirname -- "$path"); done
    own=$(is [ -w "$path" ])
    needs_root=true
fi
printf '{{"hostname": "%s", "is_root": %s, "has_systemd": %s, "owns_folder": %s, \
"needs_root": %s}}\\n' \\
    "$(uname -n)" "$(is [ "$(id -u)" = 0 ])" "$(is [ -d /run/systemd/system ])" "$own" "$needs_root"
"""
"""Describes the login and its rights for an installation folder; the host may lack python."""

_RELEASE = re.compile(r"\d[\w.]*-[0-9a-f]{8}-\w{4}")


class DaemonOptions(Struct, frozen=True, kw_only=True):
    """Options of the daemons of a host."""

    slots: int = msgspec.field(default=0, name="cpus")
    """0 means one for each core."""
    labels: tuple[str, ...] = ()
    scheduler: bool = False


class DaemonUrls(Struct, frozen=True, kw_only=True):
    """The URLs of both servers for one user."""

    state: str
    broker: str

    @property
    def both(self) -> tuple[str, str]:
        """The URL of the database, and that of the broker."""
        return self.state, self.broker


class HostConfig(DaemonOptions, frozen=True, kw_only=True):
    """The options and URLs for the daemons of a host. It has passwords, so its file is private."""

    state: str
    broker: str
    """The URLs of the command `flowctl` on the host, and of each daemon without an account."""
    accounts: dict[str, DaemonUrls] = {}
    """The URLs of the daemons with an account, by program."""
    addresses: str = ""
    """If `state` and `broker` are the agent's: the digest of the owner's URLs without logins."""

    @property
    def lacks_owner(self) -> bool:
        """Whether it has no password of the owner of the tables."""
        return bool(self.addresses)

    def without_owner(self) -> HostConfig:
        """Return this configuration with the URLs of the agent's account instead of the owner's."""
        agent = self.accounts["agentd"]
        addresses = _addresses(self.state, self.broker)
        return replace(self, state=agent.state, broker=agent.broker, addresses=addresses)

    @property
    def urls(self) -> DaemonUrls:
        """Its `state` and `broker`."""
        return DaemonUrls(state=self.state, broker=self.broker)

    @property
    def all_urls(self) -> list[str]:
        """Each of its URLs, once."""
        pairs = (self.urls, *self.accounts.values())
        return list(dict.fromkeys(url for pair in pairs for url in pair.both))

    def urls_of(self, program: str) -> DaemonUrls:
        """Return the URLs of a daemon."""
        return self.accounts.get(program, self.urls)

    def with_urls(self, change: Callable[[str], str]) -> HostConfig:
        """Return this configuration with a function applied to each URL."""
        accounts = {
            program: DaemonUrls(state=change(urls.state), broker=change(urls.broker))
            for program, urls in self.accounts.items()
        }
        return replace(
            self, state=change(self.state), broker=change(self.broker), accounts=accounts
        )


class InstalledConfig(DaemonOptions, frozen=True, kw_only=True):
    """A configuration as a host reports it: the URLs only as a digest, in `cluster`."""

    cluster: str
    database: str = ""
    """The host name in the URL of its database, or the list of its hosts."""
    files: tuple[str, ...] = ()
    """The certificate files in its URLs."""
    accounts: tuple[str, ...] = ()
    """The daemons with an account."""
    lacks_owner: bool = False

    def has_urls(self, state: str, broker: str) -> bool:
        """Return whether it was made from these URLs of the owner."""
        return self.cluster == (_addresses if self.lacks_owner else cluster)(state, broker)

    @property
    def databases(self) -> list[str]:
        """The host names in the URL of its database."""
        if "," not in self.database:
            return [self.database]
        return [re.sub(r"\]?:\d+$", "", place).strip("[]") for place in self.database.split(",")]


class Login(Struct, frozen=True, kw_only=True):
    """The user of an SSH connection."""

    hostname: str
    is_root: bool
    has_systemd: bool
    owns_folder: bool
    """Whether it has an installation in its home, or can write to the chosen folder."""
    needs_root: bool
    """Whether, unless it owns the folder, it cannot work without root."""

    @property
    def prefers_root(self) -> bool:
        """Whether it should use sudo: for services, or because it must."""
        return not self.owns_folder and (self.needs_root or self.has_systemd)


class HostFacts(Struct, frozen=True, kw_only=True):
    """Facts about a host."""

    path: str
    """Where flowctl is, or will be."""
    hostname: str
    machine: str = ""
    """Its architecture."""
    python: str = ""
    """A Python for short scripts; empty if it has none."""
    is_suitable: bool = False
    """Whether that Python is one of the host on which flowctl can run."""
    pip: bool = False
    """Whether that Python can create a venv with pip."""
    pythons: tuple[str, ...] = ()
    """The folders of the pinned builds of Python that it has got."""
    release: str = ""
    """The name of the active release; empty if nothing is installed."""
    config: InstalledConfig | None = msgspec.field(default=None, name="order")
    built: tuple[str, ...] = ()
    """The complete releases in the folder, except those of versions that did not mark them."""
    stale: tuple[str, ...] = ()
    """The releases whose Python is gone or has another version, as after a system upgrade."""
    backup_time: str = ""
    """When it makes the automatic backups; empty if it makes none."""


class RequestedOptions(Struct, frozen=True, kw_only=True):
    """Options given by the user; None keeps the present value."""

    slots: int | None = None
    labels: tuple[str, ...] | None = None
    scheduler: bool | None = None
    python: str | None = None


class InstallStep(Struct, frozen=True, kw_only=True):
    """One step of an installation: a command to run, or a file to send."""

    run: tuple[str, ...] = ()
    send: str = ""
    """The file to send to `to`."""
    to: str = ""
    description: str = ""


def answer[T](text: str, kind: type[T]) -> T:
    """Return the answer of a host: its last line, after any output of start-up files.

    Raises:
        Refused: it is not an answer.
    """
    lines = text.strip().splitlines() or [""]
    try:
        return decoding.decode(lines[-1], kind)
    except msgspec.MsgspecError as error:
        raise Refused(f"unreadable answer from the host: {lines[-1][:200]!r}") from error


def request[T](content: bytes, kind: type[T]) -> T:
    """Return a request that a host has received.

    Raises:
        InvalidInput: it is incomplete; the error does not quote it, as it may contain passwords.
    """
    try:
        return decoding.decode(content, kind)
    except msgspec.MsgspecError:
        raise InvalidInput("the request is incomplete", remedy="try again") from None


def check_python(facts: HostFacts, named: str | None = None) -> None:
    """Check that a host has a suitable Python or can get one; `named` is the user's choice.

    Raises:
        Refused: it cannot, or the named one is not suitable.
    """
    if named and not (facts.is_suitable and facts.python == named):
        raise Refused(
            f"--python {named}: it is not a complete Python {_LEAST} or newer that the daemons "
            "can read",
            remedy="name another one, or omit --python to have one found or provided",
        )
    if not facts.is_suitable and facts.machine not in python_build.PACKAGES:
        raise Refused(
            f"it has no Python {_LEAST}, and flowctl has no build for {facts.machine}",
            remedy=OWN_PYTHON,
        )


def lacks_python(facts: HostFacts) -> bool:
    """Return whether a host must get the pinned build of Python for a new release."""
    if facts.is_suitable:
        return False
    return python_build.folder_name(python_build.PACKAGES[facts.machine]) not in facts.pythons


def merge_config(
    known: DaemonOptions | None, requested: RequestedOptions, *, state: str, broker: str
) -> HostConfig:
    """Return the options of a host: those given by the user, else the present ones."""
    before = known or DaemonOptions()
    return HostConfig(
        slots=before.slots if requested.slots is None else requested.slots,
        labels=before.labels if requested.labels is None else requested.labels,
        scheduler=before.scheduler if requested.scheduler is None else requested.scheduler,
        state=state,
        broker=broker,
    )


def cluster(state: str, broker: str) -> str:
    """Return a digest of the servers' URLs without their files, for users who may not read them."""
    shared = " ".join(url_files.without_files(url) for url in (state, broker))
    return sha256(shared.encode()).hexdigest()


def _addresses(state: str, broker: str) -> str:
    return cluster(with_login(state, "", ""), with_login(broker, "", ""))


def copy_name(content: bytes, *, is_private: bool) -> str:
    """Return the name of the copy of a certificate file.

    >>> copy_name(b"text", is_private=False)
    'authority-982d9e3eb996f559.pem'
    """
    kind = PRIVATE if is_private else "authority-"
    return f"{kind}{sha256(content).hexdigest()[:16]}.pem"


def choose_schedulers(
    new_hosts: Sequence[str], present: int, members: Collection[str] = ()
) -> Sequence[str]:
    """Return the new hosts that get a scheduler, in a cluster that has `present` ones.

    Each of the `members` of replicated servers gets one, so that the last can report the outage.

    >>> choose_schedulers(["h1", "h2", "h3"], 0), choose_schedulers(["h4"], 3)
    (['h1', 'h2'], [])
    """
    chosen = [host for host in new_hosts if host in members]
    others = [host for host in new_hosts if host not in members]
    return [*chosen, *others[: max(0, SCHEDULERS - present - len(chosen))]]


def is_release(name: str) -> bool:
    """Return whether a folder name is that of a release.

    >>> is_release("0.1.0-5f2c81aa-x7ab"), is_release("notes")
    (True, False)
    """
    return bool(_RELEASE.fullmatch(name))


def same_release(name: str, package: str) -> bool:
    """Return whether a release was built from a wheel.

    >>> same_release("0.1.0-5f2c81aa-x7ab", "0.1.0-5f2c81aa")
    True
    """
    return name.rpartition("-")[0] == package


def build(
    facts: HostFacts, folder: str, *, python: str, wheel: str, pip: str
) -> Iterator[InstallStep]:
    """Return the steps that install a release: a separate venv with flowctl and its dependencies.

    `pip` is a wheel of pip, needed for a python of Debian without `ensurepip`.

    Raises:
        Refused: pip is not available on either side.
    """
    if facts.is_suitable and not facts.pip and not pip:
        raise Refused(
            f"its {python} cannot make a venv with pip",
            remedy=f"install it there: apt install python{_LEAST}-venv",
        )

    inner = f"{folder}/bin/python"
    tool = f"{folder}/installer"
    bare = ("--without-pip",) if pip else ()

    yield InstallStep(run=("mkdir", "-p", facts.path))
    yield InstallStep(
        run=(python, "-m", "venv", *bare, folder), description=f"making a venv in {folder}"
    )

    installer: tuple[str, ...] = ("-m", "pip")
    if pip:
        installer = (f"{tool}/pip",)
        yield InstallStep(send=pip, to=f"{folder}/{pip}")
        yield InstallStep(run=(inner, "-m", "zipfile", "-e", f"{folder}/{pip}", tool))

    yield InstallStep(send=wheel, to=f"{folder}/{wheel}")
    yield InstallStep(send=VERSIONS, to=f"{folder}/{VERSIONS}")
    yield InstallStep(
        run=(
            *(inner, *installer),
            *("install", "--quiet", "--no-input", "--disable-pip-version-check"),
            *("--constraint", f"{folder}/{VERSIONS}"),
            f"{folder}/{wheel}[{EXTRAS}]",
        ),
        description="installing flowctl and what it needs",
    )

    yield InstallStep(
        run=("rm", "-rf", tool, f"{folder}/{wheel}", *([f"{folder}/{pip}"] if pip else []))
    )
    yield InstallStep(run=("touch", f"{folder}/{BUILT}"))


def options(terms: DaemonOptions) -> tuple[str, ...]:
    """Return the command line options of an agent.

    >>> options(DaemonOptions(slots=2, labels=("gpu=yes",)))
    ('--slots', '2', '--label', 'gpu=yes')
    """
    slots = ("--slots", str(terms.slots)) if terms.slots else ()
    return (*slots, *(word for label in terms.labels for word in ("--label", label)))
