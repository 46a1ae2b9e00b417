"""The entries of `beat_schedule` run at the times, and with the arguments, that Celery gives them."""

import random
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from itertools import islice
from types import SimpleNamespace
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, Task
from celery.backends.cache import CacheBackend
from celery.beat import BeatLazyFunc, PersistentScheduler, Scheduler, SchedulingError, Service
from celery.schedules import BaseSchedule, crontab, schedstate, schedule
from celery.signals import beat_init, before_task_publish

from agentd.runtime.celery_tasks import results
from agentd.runtime.celery_tasks.backend import ExecutorBackend
from flowctl.celery.running_beat import skip_scheduled_entries
from flowctl.model.networks.schedule import Schedule
from flowctl.planning.schedule import latest, times_between
from flowctl.portable.celery import beat
from flowctl.portable.celery.beat_times import times_of
from flowctl.portable.celery.messages import unpack_arguments
from flowctl.portable.celery.schedules import add_schedules
from flowctl.recipe.load.beat_entries import BeatEntry, with_entries
from flowctl.recipe.load.schedules import cron_problem

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Sydney")


def add(x: int = 0, y: int = 0) -> int:
    return x + y


def application(**settings: Any) -> Celery:
    app = Celery("shop", set_as_current=False, broker="memory://", backend="cache+memory://")
    app.conf.update(result_expires=None, **settings)
    app.task(name="shop.add", shared=False)(add)
    return app


def records(app: Celery, since: datetime = NOON - timedelta(days=3650)) -> beat.Records:
    """Return records that are apart from the result backend of the application."""
    backend = CacheBackend(app, backend="memory")
    backend.task_keyprefix = b"network-"
    backend.write = lambda _listing: None
    return beat.Records(backend, since)


def register(app: Celery) -> None:
    beat.register(app, records(app), lambda: None)


def sockets(app: Celery) -> tuple[dict[str, Any], list[str]]:
    processors = defaultdict(dict, celery={"shop-add": {"task": "shop.add"}})
    entries = []

    def add_entry(entry: Any, keys: dict[str, Any]) -> None:
        queue = entry.options.get("queue", "celery")
        processors.setdefault(queue, {})
        entries.append(BeatEntry(entry.name, queue, {"task": entry.task, **keys}))

    remarks = add_schedules(app, processors.__getitem__, add_entry)
    values = {name: {"sockets": own} for name, own in processors.items()}
    found = with_entries(values, entries, (), {})
    return {f"{p}.{s}": keys for p in found for s, keys in found[p]["sockets"].items()}, remarks


def our_times(times: crontab, start: datetime, count: int) -> list[datetime]:
    ours = Schedule(**times_of(times))
    assert cron_problem(ours.cron) == ""
    end = start + timedelta(days=20_000)
    return list(islice(times_between(ours, start, start, end), count))


def celery_time_after(times: crontab, last: datetime) -> datetime:
    """Check repeatedly, as `celery beat` does: a single estimate of Celery 5.3 ignores a change of the clock."""
    now = last
    times.app.now = lambda: now.astimezone(times.tz)
    while (rest := times.remaining_estimate(last.astimezone(times.tz))) > timedelta(0):
        now += max(rest - timedelta(hours=2), min(rest, timedelta(minutes=5)))
    return now


def some(rng: random.Random, least: int, most: int) -> Any:
    low, high = sorted(rng.sample(range(least, most + 1), 2))
    step = rng.randint(2, most)
    return rng.choice(
        ["*", "*", low, f"{low},{high}", f"{low}-{high}", f"*/{step}", f"{high}-{low}"]
    )


@pytest.mark.slow
@pytest.mark.parametrize("zone", ZONES)
def test_crontabs_are_due_when_celery_finds_them_due(zone: str) -> None:
    app, rng, compared = application(timezone=zone), random.Random(zone), 0
    for _ in range(80):
        ranges = ((0, 59), (0, 23), (0, 6), (1, 28), (1, 12))
        times = crontab(*(some(rng, *both) for both in ranges), app=app)
        last = NOON + timedelta(seconds=rng.randrange(365 * 86400), microseconds=1)
        for due in our_times(times, last, 5):
            around = (due + timedelta(hours=hours) for hours in (-2, 2))
            if len({moment.astimezone(times.tz).utcoffset() for moment in around}) == 1:
                assert celery_time_after(times, last) == due, (times, last)
                assert latest(Schedule(**times_of(times)), last, due) == due
                compared += 1
            last = due
    assert compared > 380


@pytest.mark.parametrize("day", ["2030-03-30", "2030-10-26"])
@pytest.mark.parametrize(("minute", "hour"), [(30, 2), (0, "*/2"), (0, 9), ("*/30", "4-6")])
def test_each_day_has_as_many_runs_as_in_celery_when_the_clock_changes(day, minute, hour) -> None:
    times = crontab(minute, hour, app=application(timezone="Europe/Berlin"))
    last = datetime.fromisoformat(f"{day}T12:01:00Z")
    for due in our_times(times, last, 14):
        last = celery_time_after(times, last)
        is_in_gap = (minute, due) == (30, datetime(2030, 3, 31, 1, tzinfo=UTC))
        # Celery 5.3 also runs right after the gap; later versions keep the minutes.
        assert last - due in (timedelta(0), timedelta(minutes=30 * is_in_gap))


def test_first_monday_and_sunday_keep_their_meaning() -> None:
    app = application(timezone="Europe/Berlin")
    monday = crontab(0, 6, day_of_week="mon", day_of_month="1-7", app=app)
    assert times_of(monday) == {"cron": "0 6 1-7 * +1", "timezone": "Europe/Berlin"}
    assert [due.day for due in our_times(monday, NOON, 3)] == [7, 4, 4]
    (sunday,) = our_times(crontab(0, 0, day_of_week=0, app=app), NOON, 1)
    assert f"{sunday.astimezone(ZoneInfo('Europe/Berlin')):%a %H}" == "Sun 00"


def test_a_scheduled_task_ignores_its_result_as_a_sent_one_does() -> None:
    entries = {"a": {"task": "shop.add", "schedule": 5}}
    found, _ = sockets(application(beat_schedule=entries, task_ignore_result=True))
    details = found["celery.shop-add"]["payload"]["$celery"]
    assert details == {"task": "shop.add", "beat_entry": "a", "ignore_result": True}


def test_entries_become_sockets_with_their_arguments_and_options() -> None:
    entry = {"task": "shop.add", "schedule": timedelta(minutes=2)}
    app = application(
        beat_schedule={
            "first": {**entry, "args": (1,), "kwargs": {"y": 2}, "options": {"expires": 30}},
            "every 5": {**entry, "schedule": 5},
            "urgent": {**entry, "options": {"queue": "fast", "priority": 9}},
        }
    )
    app.add_periodic_task(crontab(0, 4), app.signature("shop.add", (7,)), name="nightly")
    found, remarks = sockets(app)
    payloads = {name: unpack_arguments(keys.pop("payload")) for name, keys in found.items()}
    details = {"task": "shop.add", "beat_entry": "first", "expires": 30}
    assert payloads["celery.shop-add"] == ([1], {"y": 2}, details)
    assert payloads["celery.nightly"][0] == [7]
    assert found == {
        "celery.shop-add": {"task": "shop.add", "every": 120},
        "celery.every-5": {"task": "shop.add", "every": 5},
        "celery.nightly": {"task": "shop.add", "cron": "0 4 * * *", "timezone": "UTC"},
        "fast.urgent": {"task": "shop.add", "every": 120, "priority": "high"},
    }
    assert remarks == []


class WhenDirty(BaseSchedule):
    """Due a minute after its last run at the earliest, as long as something is dirty."""

    is_dirty, checks = True, 0

    def is_due(self, last_run_at: datetime) -> schedstate:
        self.checks += 1
        return schedstate(self.is_dirty and self.now() - last_run_at >= timedelta(minutes=1), 60)


class Once(Task):
    def apply_async(self, *args: Any, **options: Any) -> None: ...


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ({"schedule": WhenDirty()}, "schedule class WhenDirty"),
        ({"schedule": schedule(60, relative=True)}, "schedule class schedule"),
        ({"args": [BeatLazyFunc(int)]}, "values that are not plain JSON"),
        ({"options": {"countdown": 5}}, "option countdown"),
        ({"task": "other.app"}, "a task of another application"),
        ({"task": "shop.once"}, "a task that overrides apply_async"),
    ],
)
def test_entries_that_need_code_are_checked_by_a_task_and_reported(entry, reason) -> None:
    app = application(beat_schedule={"odd": {"task": "shop.add", "schedule": 60, **entry}})
    app.task(name="shop.once", base=Once, shared=False)(add)
    found, (remark,) = sockets(app)
    assert remark.startswith(f"beat_schedule odd ({reason}): ")
    assert found["celery.shop-add"] == {"task": "shop.add"}
    check = found["celery-beat.check"]
    assert (check["payload"]["names"], check["every"], check["overlap"]) == (["odd"], 10, "skip")


def test_entries_are_sent_by_code_if_publishing_has_handlers() -> None:
    def record(**_: Any) -> None: ...

    app = application(beat_schedule={"often": {"task": "shop.add", "schedule": 3}})
    before_task_publish.connect(record)
    try:
        found, (remark,) = sockets(app)
    finally:
        before_task_publish.disconnect(record)
    assert remark.startswith("beat_schedule often (a handler of before_task_publish): ")
    assert found["celery-beat.check"]["every"] == 3


def sent_ids(app: Celery) -> list[str]:
    found: list[str] = []

    def send_task(*_: Any, task_id: str, **__: Any) -> Any:
        found.append(task_id)
        return app.AsyncResult(task_id)

    app.send_task = send_task
    return found


def test_custom_schedule_decides_and_a_repeated_check_sends_the_same_id() -> None:
    times, broken = WhenDirty(), BaseSchedule()
    entries = {
        name: {"task": "shop.add", "schedule": s} for name, s in (("a", times), ("b", broken))
    }
    app = application(beat_schedule=entries)
    app.main = "custom"  # the backend is shared by the tests
    register(app)
    sent = sent_ids(app)

    def check(seconds: int, *names: str) -> list[str]:
        app.now = lambda: NOON + timedelta(seconds=seconds)
        return app.tasks[beat.TASK].run(["a", *names])

    assert (check(0), check(10), times.checks) == ([], [], 1)
    before = records(app).read("flowctl.beat.custom")
    assert (check(60), check(70)) == (["a"], [])
    records(app).write("flowctl.beat.custom", before)  # as after a crash
    assert check(80) == ["a"]
    assert sent[0] == sent[1]
    times.is_dirty = False
    assert check(140) == []
    times.is_dirty = True
    with pytest.raises(NotImplementedError):
        check(200, "b")
    assert len(set(sent)) == 2


def test_a_new_executor_does_not_wait_for_the_check_of_an_earlier_interval(monkeypatch) -> None:
    rests = []
    for seconds in 6 * 3600, 5:
        monkeypatch.setattr(beat, "_checked_entries", set())
        app = application(beat_schedule={"shortened": {"task": "shop.add", "schedule": seconds}})
        rests.append(beat._Entries(app, records(app), ["shortened"]).tick())
    assert rests[1] <= 5 < rests[0]


@pytest.mark.parametrize(("minutes_since_added", "expected"), [(120, ["a"]), (1, [])])
def test_times_of_0_5_0_count_unless_the_processor_was_added_since(minutes_since_added, expected):
    app = application(beat_schedule={"a": {"task": "shop.add", "schedule": 1800}})
    app.main = f"added-{minutes_since_added}"
    app.now = lambda: NOON
    sent_ids(app)
    times = [(NOON - timedelta(minutes=minutes)).isoformat() for minutes in (60, 55)]
    app.backend.store_result(f"flowctl.beat.{app.main}", {"a": times}, "SCHEDULED")
    since = NOON - timedelta(minutes=minutes_since_added)
    entries = beat._Entries(app, records(app, since), ["a"])
    entries.tick()
    assert entries.sent == expected


def test_a_check_waits_for_entries_that_are_due_before_the_next_one(monkeypatch) -> None:
    app = application(beat_schedule={"a": {"task": "shop.add", "schedule": 15}})
    app.main = "waiting"
    elapsed = [0.0]
    clock = SimpleNamespace(monotonic=lambda: sum(elapsed), sleep=elapsed.append)
    monkeypatch.setattr(beat, "time", clock)
    app.now = lambda: NOON + timedelta(seconds=sum(elapsed))
    register(app)
    sent = sent_ids(app)
    for start in range(0, 150, beat.CHECK_EVERY):
        elapsed[:] = [start]
        app.tasks[beat.TASK].run(["a"])
    assert len(set(sent)) == len(sent) == 9


@pytest.mark.parametrize("backend", [None, "disabled", "rpc://", "flowctl://"])
def test_executors_have_a_backend_for_the_times_of_entries(backend: str | None) -> None:
    app = Celery("shop", set_as_current=False, backend=backend)
    assert results.install(app, pytest.fail)
    assert isinstance(app.backend, ExecutorBackend)


class StoredScheduler(Scheduler):
    """A scheduler with entries of its own, which are due."""

    def setup_schedule(self) -> None:
        for name in ("stored", "configured"):
            self.add(name=name, task="shop.add", schedule=60, options={"task_id": name})
            self.schedule[name].last_run_at -= timedelta(hours=1)


STORED = f"{__name__}:StoredScheduler"
CONFIGURED = {"configured": {"task": "shop.add", "schedule": 60}}


def test_scheduler_of_the_application_runs_in_place_of_all_schedules() -> None:
    app = application(beat_scheduler=STORED, beat_schedule=CONFIGURED)
    found, _ = sockets(app)
    assert [name for name, keys in found.items() if "every" in keys] == ["celery-beat.check"]
    register(app)
    sent = sent_ids(app)
    for _ in range(2):
        app.tasks[beat.TASK].run(None)
    assert sorted(sent) == ["configured", "stored"]


def test_a_send_that_a_scheduler_only_logs_fails_its_check_and_the_others_are_sent() -> None:
    class WithWrongEntry(StoredScheduler):
        def setup_schedule(self) -> None:
            super().setup_schedule()
            self.schedule["configured"].kwargs = {"unknown": 1}

    app = application(beat_scheduler=WithWrongEntry)
    register(app)
    sent = sent_ids(app)
    with pytest.raises(SchedulingError, match=r"task configured: .*unknown"):
        app.tasks[beat.TASK].run(None)
    app.tasks[beat.TASK].run(None)
    beat.close(app)
    assert sent == ["stored"]


def test_a_subclass_of_the_default_scheduler_runs_and_keeps_its_times_without_a_file(
    tmp_path, monkeypatch
) -> None:
    class WithOverrides(PersistentScheduler):
        def setup_schedule(self) -> None:
            self.app.conf.beat_schedule.pop("off")
            super().setup_schedule()

    monkeypatch.chdir(tmp_path)

    def sent_by_new_executor(minutes: int) -> list[str]:
        entries = {
            name: {"task": "shop.add", "schedule": 3600, "options": {"task_id": name}}
            for name in ("on", "off")
        }
        app = application(beat_scheduler=WithOverrides, beat_schedule=entries)
        app.now = lambda: NOON + timedelta(minutes=minutes)
        register(app)
        sent = sent_ids(app)
        app.tasks[beat.TASK].run(None)
        beat.close(app)
        return sent

    assert [sent_by_new_executor(minutes) for minutes in (0, 59, 61, 62)] == [[], [], ["on"], []]
    assert not list(tmp_path.iterdir())


def test_a_scheduler_is_made_anew_after_the_turn_of_another_process(monkeypatch) -> None:
    app = application(beat_scheduler=STORED)
    register(app)
    sent_ids(app)
    used = []
    for process in ("first", "first", "second", "first"):
        monkeypatch.setattr(beat, "_PROCESS", process)
        app.tasks[beat.TASK].run(None)
        used.append(beat._schedulers[app])
    beat.close(app)
    assert [used.index(scheduler) for scheduler in used] == [0, 0, 2, 3]


def test_a_scheduler_is_started_closed_and_replaced_as_by_celery_beat() -> None:
    seen: list[str] = []

    def lock(sender: Any, **_: Any) -> None:
        seen.append(f"init {sender.scheduler.max_interval:g}")

    class Locking(Scheduler):
        def setup_schedule(self) -> None:
            beat_init.connect(lock)  # as by the import of its module

        def tick(self) -> float:
            seen.append("tick")
            if seen.count("tick") == 2:
                raise OSError("the lock has expired")
            return 60

        def close(self) -> None:
            seen.append("close")

    app = application(beat_scheduler=Locking)
    register(app)
    for _ in range(2):
        app.tasks[beat.TASK].run(None)
    beat.close(app)
    beat_init.disconnect(lock)
    assert seen == ["init 5", "tick", "tick", "close", "init 5", "tick", "close"]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, ["stored"]),
        ({"beat_scheduler": STORED}, []),
        ({"broker_transport": "memory"}, ["configured", "stored"]),
    ],
)
def test_celery_beat_skips_what_flowctl_sends(settings, expected) -> None:
    app = application(**{"broker_transport": "flowctl.celery:Transport", **settings})
    app.conf.beat_schedule = CONFIGURED
    service, sent = Service(app, scheduler_cls=STORED), sent_ids(app)
    service.scheduler.producer = None
    assert skip_scheduled_entries in beat_init._live_receivers(service)
    beat_init.send(sender=service)
    for _ in range(3):
        service.scheduler.tick()
    assert sorted(sent) == expected


@pytest.mark.parametrize(
    ("settings", "socket"),
    [
        ({"beat_cron_starting_deadline": 30}, "celery.shop-add"),
        ({"beat_cron_starting_deadline": 600}, "celery-beat.check"),
        ({"accept_content": ["auth"]}, "celery-beat.check"),
    ],
)
def test_celery_sends_what_needs_a_long_deadline_or_a_signature(settings, socket: str) -> None:
    nightly = {"task": "shop.add", "schedule": crontab(0, 3)}
    found, _ = sockets(application(beat_schedule={"nightly": nightly}, **settings))
    assert [name for name, keys in found.items() if "payload" in keys] == [socket]
