"""The clock of one host jumps by 30 days, more than calls are kept, in both directions."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from flowctl.model.calls.call_queries import CallFilter
from tests.faults import servers
from tests.faults.hosts import fake_clock, set_clock
from tests.faults.scenario import Site, open_site
from tests.servers.rabbitmq import RabbitServer
from tests.support.cluster import until

Place = tuple[Path, str, str]
JUMPS = ((30, "ahead of"), (-30, "behind"))
RETENTION = {"FLOWCTL_RETIRE_EVERY": "2"}
"""The scheduler deletes expired records during each jump, not once a minute."""
SCHEDULE = """
version: 1
network: timed
processors:
  timer:
    source: {code: "def tick(_=None): return 1"}
    sockets:
      tick: {every: 1s}
"""


def start(site: Site, folder: Path) -> None:
    site.host("s1").env |= RETENTION
    site.start(spare=False)
    (folder / "timed.yaml").write_text(SCHEDULE)
    applied = site.flowctl("apply", str(folder / "timed.yaml"), "-y")
    assert applied.returncode == 0, applied.stdout
    schedule_fires(site)


def schedule_fires(site: Site) -> None:
    def calls() -> set[str]:
        found, _ = site.control.store.traffic.calls.page(CallFilter(network="timed", limit=1000))
        return {call.id for call in found}

    before = calls()
    until(lambda: len(calls() - before) >= 5, "the schedule fires", pause=0.5)
    site.log("the schedule has fired five times")


def records_have_the_real_time(site: Site) -> None:
    calls, _ = site.control.store.traffic.calls.page(CallFilter(limit=100_000))
    times = [call.finished_at for call in calls if call.finished_at]
    assert times
    assert max(abs(datetime.now(UTC) - time) for time in times) < timedelta(hours=1)


def records_are_off_by(site: Site, days: int) -> None:
    def has_one() -> bool:
        calls, _ = site.control.store.traffic.calls.page(CallFilter(limit=100_000))
        expected = datetime.now(UTC) + timedelta(days=days)
        times = [call.finished_at for call in calls if call.finished_at]
        return any(abs(time - expected) < timedelta(hours=1) for time in times)

    until(has_one, "calls are recorded with the wrong time", pause=0.5)


def jump(site: Site, set_days: Callable[[float], None], seen: Callable[[int, str], None]) -> None:
    for days, word in JUMPS:
        set_days(days)
        site.begin(f"the clock is off by {days} days")
        seen(days, word)
        site.catches_up()
        schedule_fires(site)
    set_days(0)
    site.begin("the clock is right")
    schedule_fires(site)
    site.nothing_is_lost()


def test_wrong_clock_on_an_agent(place: Place) -> None:
    with open_site(*place) as site:
        host = site.host("a1")
        host.fake_clock()
        start(site, place[0])
        workers = site.control.store.fleet.workers()
        for worker in workers:
            assert "libfaketime" in Path(f"/proc/{worker.pid}/maps").read_text()
        jump(
            site,
            host.set_clock,
            lambda _, word: site.reports(f"^- the clock of agent a1 is .* {word}", code=0),
        )
        records_have_the_real_time(site)
        assert {w.pid for w in site.control.store.fleet.workers()} == {w.pid for w in workers}


def test_wrong_clock_on_the_scheduler(place: Place) -> None:
    with open_site(*place) as site:
        host = site.host("s1")
        host.fake_clock()
        start(site, place[0])
        jump(
            site,
            host.set_clock,
            lambda _, word: site.reports(
                f"^- the clock of this host is .* {word}", code=0, on=host
            ),
        )
        records_have_the_real_time(site)


def test_wrong_clock_on_the_database(tmp_path: Path, broker: RabbitServer) -> None:
    with servers.postgres() as database:
        clock = database.folder / "clock"
        database.env = fake_clock(clock)
        database.stop()
        database.start()
        with open_site(
            tmp_path, *map(servers.for_hosts, (database.database(), broker.url))
        ) as site:
            start(site, tmp_path)

            def observe(days: int, _: str) -> None:
                word = dict(JUMPS)[-days]
                site.reports(f"^- the clock of agent a1 is .* {word}", code=0)
                records_are_off_by(site, days)
                site.lasts(12)  # until all processes have read it

            jump(site, partial(set_clock, clock), observe)


def test_wrong_clock_on_an_embedded_host(tmp_path: Path) -> None:
    with open_site(tmp_path) as site:
        clock = tmp_path / "clock"
        for name in ("s1", "a1"):
            site.host(name).env |= fake_clock(clock)
        # On a real host, no worker sees a jump before the scheduler, which would delete its records.
        site.host("s1").env["FAKETIME_NO_CACHE"] = "1"
        start(site, tmp_path)

        def observe(days: int, _: str) -> None:
            records_are_off_by(site, days)
            site.reports("^no problems", code=0, on=site.host("a1"))

        jump(site, partial(set_clock, clock), observe)
