"""Load on a cluster of bare hosts, from a sender that restarts every few seconds, and its check."""

import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from tests.bare_hosts import ledger_app
from tests.bare_hosts.administrator import SERVERS_HOST, Administrator, show
from tests.bare_hosts.ledger_app import HOLD, LEDGER, is_long, summary, text_of
from tests.bare_hosts.machines import ADMIN
from tests.support import missing_calls
from tests.support.cluster import TIMEOUT, until

APP = "ledger_app:app"
EXECUTORS = 2 * ledger_app.CONCURRENCY
_SENDER = """
while [ ! -e "$1/stop" ]; do
    "$2" -c 'import ledger_app, pathlib, sys; ledger_app.send(pathlib.Path(sys.argv[1]))' "$1"
    echo >> "$1/processes"
done
"""
_RESULTS = """
SELECT call.run_id, call.status, convert_from(result.body, 'UTF8')
FROM call LEFT JOIN result ON result.call_id = call.id WHERE call.socket LIKE '%measure'
"""
_QUEUES = """
rabbitmqctl --silent list_queues --vhost=flowctl name messages_ready messages_unacknowledged consumers leader
rabbitmqctl --silent list_consumers --vhost=flowctl queue_name channel_pid prefetch_count activity_status
"""
_LONGEST_PAUSE = """
SELECT max(pause) / 1e6 FROM (
    SELECT finished_at - lag(finished_at) OVER (ORDER BY finished_at) AS pause
    FROM call WHERE socket LIKE '%measure' AND run_id IN ({runs})
) AS pauses
"""


class Tally(NamedTuple):
    """The numbers of sends, of accepted sends without a result, and of tasks that ran again."""

    accepted: int = 0
    refused: int = 0
    lost: int = 0
    repeated: int = 0


class Load:
    """The project of `ledger_app`, and all calls that were sent to it."""

    def __init__(self, admin: Administrator, python: str = "python") -> None:
        """`python` is the interpreter of the sender."""
        self._admin = admin
        self._python = python
        self._site = admin.site
        self._folder = self._site.shared / "load"
        self._folder.mkdir()
        for name in ("sends", "processes"):
            (self._folder / name).touch()
        self.project = self._site.shared / "ledger"
        self.project.mkdir()
        shutil.copy(Path(ledger_app.__file__), self.project)
        self._first = 0
        self._destroyed_ledgers: list[str] = []
        self.database_host = SERVERS_HOST
        """The host on which the results are read; it may have a standby."""
        self.tally = Tally()
        """That of the latest `running`."""

    @contextmanager
    def running(
        self, *, allows_refusals: bool = False, allows_repeats: bool = False
    ) -> Iterator[None]:
        """Send during a `with` block; then check that each call ran once, with the right values."""
        self._first = len(self._sends(everything=True))
        self._destroyed_ledgers = []
        stop = self._folder / "stop"
        stop.unlink(missing_ok=True)
        (self._folder / "processes").write_text("")
        words = ("sh", "-ec", _SENDER, "sh", str(self._folder), self._python)
        command = self._site.command(ADMIN, *words, env=self._admin.env, folder=self.project)
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as self._sender:
            try:
                self.await_calls()
                yield
                self.await_calls()
            finally:
                stop.touch()
                self._sender.wait(TIMEOUT)
        assert self._sender.returncode == 0
        self.check(allows_refusals=allows_refusals, allows_repeats=allows_repeats)

    def await_calls(self) -> None:
        """Wait until ten further calls have been accepted, and the last of them has a result."""
        expected = len(self._accepted()) + 10

        def are_accepted() -> bool:
            assert self._sender.poll() is None, "the sender has failed"
            return len(self._accepted()) >= expected

        until(are_accepted, "calls are accepted", pause=1)
        last = list(self._accepted().values())[-1]
        until(lambda: last in self._finished(), "the last call has a result", pause=1)

    def await_new_result(self, *, timeout: float) -> None:
        """Wait until a call has a result whose send has not begun yet."""
        first = len(self._sends(everything=True)) + 1

        def has_result() -> bool:
            runs = {run for number, run in self._accepted().items() if number >= first}
            return bool(runs and runs & self._finished())

        until(has_result, "a new call has a result", timeout=timeout, pause=1)

    def longest_pause(self) -> float:
        """Show and return the most seconds between two results of the latest `running`."""
        runs = ", ".join(f"'{run}'" for run in self._accepted().values())
        seconds = float(self._query(_LONGEST_PAUSE.format(runs=runs)))
        show(f"longest time without a result: {seconds:.0f} s")
        return seconds

    def keep_ledger(self, host: str) -> None:
        """Keep the ledger of a host that is off, and is about to leave."""
        copy = self._folder / "ledger"
        self._site.engine.run("cp", f"{host}:{LEDGER}", str(copy))
        self._destroyed_ledgers += self._latest(copy.read_text())

    def await_long_call(self, host: str) -> None:
        """Wait until a long call has just begun on a host."""
        earlier = len(self._runs_on(host))

        def has_begun() -> bool:
            runs = map(str.split, self._runs_on(host)[earlier:])
            return any(is_long(task, int(number)) for task, number, *_ in runs)

        until(has_begun, f"a long call begins on {host}", pause=0.5)

    def occupy(self, host: str) -> None:
        """Keep all executors of a host in their calls until its next boot, while more calls arrive."""
        self._site.sh(host, f"touch {HOLD}")
        are_busy = f"""
            SELECT bool_and(busy = executors) FROM worker WHERE agent = '{host}' AND status = 'running'
        """
        until(lambda: self._query(are_busy) == "t", f"all executors of {host} are busy", pause=1)

        expected = len(self._accepted()) + 10
        until(lambda: len(self._accepted()) >= expected, "further calls are accepted", pause=1)

    def _runs_on(self, host: str) -> list[str]:
        """Return the lines of a host's ledger that belong to the latest `running`."""
        return self._latest(self._site.sh(host, f"[ ! -e {LEDGER} ] || cat {LEDGER}"))

    def _latest(self, ledger: str) -> list[str]:
        return [line for line in ledger.splitlines() if int(line.split()[1]) >= self._first]

    def check(self, *, allows_refusals: bool = False, allows_repeats: bool = False) -> None:
        """Compare the sends of the latest `running` with the ledgers and the results."""
        accepted = self._accepted()
        refused = {
            number: error for number, (how, error) in self._sends().items() if how == "refused"
        }
        with suppress(AssertionError):  # they are counted as lost
            until(lambda: set(accepted.values()) <= self._finished(), "all calls end", pause=2)
        lost = set(accepted.values()) - self._finished()
        runs = Counter(line for host in self._site.hosts for line in self._runs_on(host))
        runs.update(self._destroyed_ledgers)
        repeated = sorted(line for line, count in runs.items() if count > 1)
        processes = len((self._folder / "processes").read_text())
        self.tally = Tally(len(accepted), len(refused), len(lost), len(repeated))
        show(
            f"{len(accepted)} calls from {processes} processes: "
            f"{len(refused)} refused, {len(lost)} lost, {len(repeated)} repeated"
        )
        assert not lost, self._report(lost)
        assert allows_refusals or refused == {}
        assert allows_repeats or repeated == [], repeated
        # A send that failed may have arrived.
        assert _runs_of(list(accepted)) <= set(runs) <= _runs_of([*accepted, *refused])
        results = self._results()
        for number, run_id in accepted.items():
            assert results[run_id] == [("finished", f'"{summary(text_of(number) + "+")}"')]

    def _report(self, lost: set[str]) -> str:
        """Return where each of these runs is."""
        lines = [(host, line) for host in self._site.hosts for line in self._runs_on(host)]
        lines += [("a destroyed host", line) for line in self._destroyed_ledgers]
        ledgers = {
            run: [f"{line} on {host}" for host, line in lines if int(line.split()[1]) == number]
            for number, run in self._accepted().items()
            if run in lost
        }

        done = self._site.run(self.database_host, "sh", "-c", _QUEUES)
        queues = ["name, ready, unacknowledged, consumers, leader; then the consumers"]
        queues += (done.stdout + done.stderr).splitlines()
        return missing_calls.report(ledgers, self._query, queues)

    def _sends(self, *, everything: bool = False) -> dict[int, tuple[str, str]]:
        lines = (self._folder / "sends").read_text().split("\n")[:-1]
        rows = [line.split(maxsplit=2) for line in lines[0 if everything else self._first :]]
        return {int(number): (how, detail) for number, how, detail in rows}

    def _accepted(self) -> dict[int, str]:
        return {number: run for number, (how, run) in self._sends().items() if how == "accepted"}

    def _finished(self) -> set[str]:
        return {run for run, calls in self._results().items() if calls[0][0] == "finished"}

    def _results(self) -> dict[str, list[tuple[str, str]]]:
        """Return the status and the result of the calls of the second task, by run."""
        found: dict[str, list[tuple[str, str]]] = {}
        for line in self._query(_RESULTS).splitlines():
            run, status, body = line.split("|", 2)
            found.setdefault(run, []).append((status, body))
        return found

    def _query(self, statement: str) -> str:
        """Return the rows of a query; a standby may restart to follow a new primary."""
        psql = ("psql", "--no-align", "--tuples-only", "flowctl", "--command", statement)

        def attempt() -> subprocess.CompletedProcess[str] | None:
            done = self._site.run(self.database_host, "runuser", "-u", "postgres", "--", *psql)
            return done if done.returncode == 0 else None

        done = until(attempt, f"Postgres on {self.database_host} answers", pause=1)
        assert done
        return done.stdout.strip()


def _runs_of(numbers: Sequence[int]) -> set[str]:
    """Return the lines that calls leave in the ledgers."""
    texts = map(text_of, numbers)
    return {
        line
        for text in texts
        for line in (f"extend {summary(text)}", f"measure {summary(text + '+')}")
    }
