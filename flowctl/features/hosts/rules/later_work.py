"""What the logs of surviving hosts show of the work that a backup does not contain. Pure."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from datetime import datetime

from msgspec import Struct

from flowctl.base.text.formatting import first_of, harmless, plural

SERVICE_LOGS = "/var/log/flowctl/workers"
USER_LOGS = "home/logs/workers"
"""The latter is in the folder of an installation without services."""

READ_LOGS = """
import datetime, glob, json, os, sys
folder, agent, since = sys.argv[1], sys.argv[2], datetime.datetime.fromisoformat(sys.argv[3])
networks, calls, last = set(), {}, None
for file in filter(os.path.isfile, glob.glob(glob.escape(f"{folder}/{agent}.") + "*.log*")):
    network = os.path.basename(file).removeprefix(f"{agent}.").partition(".")[0]
    if os.path.getmtime(file) <= since.timestamp():
        continue
    networks.add(network)
    for line in open(file, errors="replace"):
        try:
            record = json.loads(line)
            at = datetime.datetime.fromisoformat(record["at"])
            if at > since:
                calls[str(record["call"])] = f"{network}/{record['socket']}"
                last = max(at, last or at)
        except (ValueError, KeyError, TypeError):
            continue
last = last and last.isoformat()
print(json.dumps(dict(folder=folder, networks=sorted(networks), calls=calls, last_at=last)))
"""
"""Prints a `LaterWork`; it takes the folder of the workers' logs, the agent, and a time.

It needs no release on the host, whose own may be an older one.
"""


class LaterWork(Struct, frozen=True, kw_only=True):
    """What the workers of one host have logged since a backup."""

    folder: str
    networks: tuple[str, ...]
    calls: dict[str, str]
    """The address of the task of each call that has printed something, by the ID of the call."""
    last_at: datetime | None
    """The time of the last line of a call."""


def describe(
    work: Mapping[str, LaterWork], networks_in_backup: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield what is known to be lost, each with the name of the host that knows it."""
    for host, logged in work.items():
        if missing := [name for name in logged.networks if name not in networks_in_backup]:
            names = harmless(first_of(missing))
            yield host, f"lost: {names}, which ran here after the backup; apply that again"
        if logged.last_at is None:
            continue
        counts = Counter(logged.calls.values()).most_common()
        tasks = harmless(first_of([f"{task}: {count:,}" for task, count in counts]))
        last = logged.last_at.astimezone().isoformat(" ", "seconds")
        calls = plural(len(logged.calls), "call")
        yield host, f"lost: the records of at least {calls} that ran here until {last} ({tasks})"
        yield host, f"try: read their IDs and their output in {logged.folder}"
