"""The daemon: main loop, timers and shutdown. Each cycle results in a one-line status.

The main thread runs the planner. Separate threads renew the lease, fire schedules and timers,
publish the outbox, run slow tasks and delete old records, so that a slow broker never costs the
lease and a slow database never blocks a stop. Each thread sleeps until its work is due, or until a
change of the desired state or the `DueWatch` wakes it.

The database refuses the writes of an earlier term with `Conflict`; this process then steps down.
`_act` runs each task of a leader, and the last error of a task appears in the status line until the
task succeeds again.
"""

import logging
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from queue import Empty, SimpleQueue

from flowctl.base.daemons.systemd import READY, STOPPING, WATCHDOG, notify, status
from flowctl.base.daemons.time_scale import scaled
from flowctl.errors import Conflict, FlowError, SchemaMismatch, StateUnavailable
from flowctl.model.cluster.revisions import are_only_cancellations
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.maintenance import database
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from flowctl.services.runs.request_passes import RequestPasses
from schedulerd import due_watch, leftovers, rollouts
from schedulerd.due_watch import DueWatch, Job
from schedulerd.election.heartbeat import Heartbeat
from schedulerd.election.leader import Leadership
from schedulerd.election.leader_sign import LeaderSign
from schedulerd.features import Features, Watch
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.fleet.planner import Planner, PlannerRun
from schedulerd.policy import Policy
from schedulerd.queues import former_queues
from schedulerd.queues.approvals import DecidedCalls
from schedulerd.queues.former_queues import DrainWatch
from schedulerd.queues.outbox import LeasedCalls, Sweeps
from schedulerd.queues.queue_requests import QueueRequests
from schedulerd.queues.queues import QueueSync
from schedulerd.queues.unrun_calls import UnrunCalls
from schedulerd.retention import CautiousClock, ValueCollector, retire
from schedulerd.schedules.cron import Cron
from schedulerd.timer import RETRY_DELAY, PeriodicJobs, WakeableThread

log = logging.getLogger(__name__)

LEASE, SCHEDULES, QUEUES, REQUESTS, TIMERS = "lease", "schedules", "queues", "requests", "timers"
"""Threads that determine the time of their next run themselves."""
SLOW, OLD = "slow", "old"
"""Threads with periodic tasks."""

BUSY_INTERVAL = 0.25
"""Seconds between planner runs while something is changing."""
NEVER = 86400.0
"""Seconds until the next check if none is necessary."""
REQUESTS_INTERVAL = 10.0
"""Seconds between checks for requests while notifications are received: one may be lost."""
BACKSTOP = 30.0
"""Seconds after which a job runs although nothing has woken it."""
SETTLES_IN = 30.0
"""Seconds after a change in which workers may still hold calls at a socket that is gone."""
LAST_ANSWERS = 5.0
"""Seconds that a scheduler which is to stop spends at most on requests that it has accepted."""
LAST_REPORT = 2.0
"""Seconds that it waits at most for a running report of an outage."""
ADAPTORS_INTERVAL = 0.5
"""Seconds between checks for new events and alerts, while adaptors may have work."""
IDLE_INTERVAL = 3.0
"""Most seconds between cycles while change notifications are received."""


class LeaderTasks:
    """The tasks of one term; they keep no state of earlier terms."""

    def __init__(
        self,
        control: Control,
        policy: Policy,
        term: int,
        wake: Callable[[Job], None],
        *,
        observe: bool,
    ) -> None:
        self.term = term
        # Each cycle notes the revision, so other threads read it only if a cycle is late.
        self.flow_cache = FlowCache(control, IDLE_INTERVAL + 0.5)
        self.due_watch = DueWatch(control, self.flow_cache, wake, policy.sweep_after)
        self.planner = Planner(control, policy, term, observe=observe)
        self.cron = Cron(control, self.flow_cache, term)

        snapshots = SnapshotReader(control, self.flow_cache)
        policies = self.planner.extensions.policies
        self.autoscaler = Autoscaler(control, self.flow_cache, snapshots.quiet, policies)
        self.scale_at = 0.0
        self.queues = QueueSync(control, self.flow_cache, policy.queues_every, snapshots.quiet)

        self.claims = LeasedCalls(control)
        self.sweeps = Sweeps(control, self.flow_cache)
        self.timers = Dispatcher(control)
        self.decided_calls = DecidedCalls(control, self.flow_cache)
        self.cancelled_timers = CancelledTimers(control)
        self.unrun_calls = UnrunCalls(control, self.flow_cache)
        self.drains = DrainWatch(control)
        self.queue_requests = QueueRequests(control)
        self.tag_requests = RequestPasses(control)
        self.features = Features(control, snapshots, term)


class Daemon:
    """One scheduler process."""

    def __init__(
        self, control: Control, policy: Policy, name: str, *, observe: bool = False
    ) -> None:
        self.leadership = Leadership(control, policy, name)
        self.sentence = ""
        self.active_at = control.clock.monotonic()
        """When the main thread last reported to be alive."""

        self._control = control
        self._policy = policy
        self._observe = observe
        self._stopping = self._is_notified = False
        self._seen_revision = -1

        # A signal handler must not use locks that this thread may hold: this queue has none.
        self._wakes: SimpleQueue[None] = SimpleQueue()
        self._lock = threading.Lock()
        self._tasks: LeaderTasks | None = None
        self._last_run: PlannerRun | None = None
        self._next_run = self._changed_at = 0.0
        self._troubles: dict[str, str] = {}

        self._timer = PeriodicJobs((SLOW, OLD))
        self._watch = Watch(control, name, self.leadership.holder)
        self._heartbeat = Heartbeat(control, name, self.leadership.holder, self._watch)
        self._timer.alarm(self._heartbeat.send, thread="heartbeat")
        self._timer.alarm(self._renew_lease, thread=LEASE)

        self._sign = LeaderSign(control, self.leadership.term)
        if control.settings.shared:
            self._timer.alarm(self._sign.update, thread="sign")

        self._add_jobs()

    def _add_jobs(self) -> None:
        self._due_watch = self._timer.alarm(self._watch_agenda, thread="agenda")
        self._due_jobs = {
            Job.SCHEDULES: self._timer.alarm(self._fire_schedules, thread=SCHEDULES),
            Job.TIMERS: self._timer.alarm(self._fire_timers, thread=TIMERS),
            Job.DEADLINES: self._timer.alarm(self._end_unrun_calls, thread="unrun"),
            Job.OUTBOX: self._timer.alarm(self._sweep_outbox, thread="outbox"),
        }
        self._followers = (
            self._due_watch,
            *self._due_jobs.values(),
            self._timer.alarm(self._declare_queues, thread=QUEUES),
            self._timer.alarm(self._rescale, thread="autoscale"),
            self._timer.alarm(self._try_channels, thread="channels"),
            self._timer.alarm(self._judge_rollouts, thread="rollouts"),
            self._timer.alarm(self._remove_leftovers, thread="leftovers"),
            self._timer.alarm(self._apply_tag_requests, thread="tags"),
        )
        """Threads to wake when the desired state changes."""
        self._adaptors = self._timer.alarm(self._run_adaptors, thread="adaptors")
        self._requests = self._timer.alarm(self._answer_requests, thread=REQUESTS)

    def run(self) -> None:
        """Run until `stop` is called.

        Raises:
            SchemaMismatch: a later migration of the database excludes this program.
        """
        # Not a thread of the timer, which starts only when the database responds.
        reports = WakeableThread(self._watch.report, "database watch")
        reports.start()
        try:
            self._serve()
        finally:
            reports.stop(LAST_REPORT)

    def _serve(self) -> None:
        self._wait_for_schema()
        self._heartbeat.send()  # before the lease, so that every leader has a record
        self._set_timer()
        notify(READY)
        self._timer.start()
        try:
            with closing(self._control.store.listen(self._on_change, self._on_due)) as listener:
                while not self._stopping:
                    self._set_notified(is_notified=listener.is_listening)
                    self._publish_status(self.cycle())
                    self._rest(self._until_cycle() if self._is_notified else self._policy.tick)
        finally:
            self.shut_down()

    def stop(self) -> None:
        """End `run` soon; safe to call from a signal handler."""
        self._stopping = True
        self._wake()

    def _on_change(self) -> None:
        self._requests.wake()
        self._wake()

    def _on_due(self) -> None:
        tasks = self._tasks
        if tasks is not None and tasks.due_watch.announce():
            self._due_watch.wake()

    def _set_notified(self, *, is_notified: bool) -> None:
        was_notified = self._is_notified
        self._is_notified = is_notified
        if was_notified and not is_notified:
            self._due_watch.wake()
            self._requests.wake()

    def _wake_job(self, job: Job) -> None:
        self._due_jobs[job].wake()

    def _wake(self) -> None:
        self._wakes.put(None)

    def _rest(self, seconds: float) -> None:
        """Wait until this thread is woken, at most `seconds`; several wake-ups count as one."""
        with suppress(Empty):
            self._wakes.get(timeout=seconds)
            while True:
                self._wakes.get_nowait()

    def _until_cycle(self) -> float:
        if self._tasks is None:
            return IDLE_INTERVAL
        due = self._next_run - self._control.clock.monotonic()
        return min(max(due, self._policy.tick), IDLE_INTERVAL)

    def shut_down(self) -> None:
        """Answer accepted requests and release the lease, then wait for running tasks."""
        notify(STOPPING)
        self._stopping = True
        if self._tasks is not None:
            self._tasks.queue_requests.finish(LAST_ANSWERS)
            self._tasks.features.finish(LAST_ANSWERS)
        self.leadership.close()
        self._heartbeat.close()
        self._timer.stop()
        self._sign.close()

    def cycle(self) -> str:
        """Run the planner if it is time, and return a status line."""
        tasks = self._current_tasks()
        if tasks is None:
            self._last_run = None
            return self._standby_status()

        try:
            self._follow_revision(tasks)
            if not self._is_planned() or self._control.clock.monotonic() >= self._next_run:
                self._run_planner(tasks)
        except Conflict as error:
            self.leadership.step_down(error.message)
            return self._standby_status()
        except StateUnavailable as error:
            return f"waiting: {error}"

        return self._last_run.sentence if self._last_run else ""

    def _follow_revision(self, tasks: LeaderTasks) -> None:
        """Read the revision, and wake the threads that its increase concerns."""
        # Not compared with the revision of the planner's run, which may have read a change for
        # which no follower was woken.
        before = self._seen_revision
        self._seen_revision = tasks.flow_cache.revision()

        if self._last_run and are_only_cancellations(before, self._seen_revision):
            for job in (self._due_watch, *self._due_jobs.values()):
                job.wake()
        elif self._last_run is None or self._seen_revision != before:
            self._changed_at = self._control.clock.monotonic()
            for follower in self._followers:
                follower.wake()

    def _is_planned(self) -> bool:
        if self._last_run is None:
            return False
        planned = self._last_run.revision
        seen = self._seen_revision
        return planned == seen or are_only_cancellations(planned, seen)

    def _run_planner(self, tasks: LeaderTasks) -> None:
        clock = self._control.clock
        began = clock.monotonic()
        self._last_run = look = tasks.planner.look()
        ended = clock.monotonic()
        pause = BUSY_INTERVAL if look.restless else self._policy.look
        # Reading a large fleet takes long: at most a fifth of the time is spent on it.
        pause_for_reading = 0.0 if look.placed else 4 * (ended - began)
        self._next_run = ended + max(pause, pause_for_reading)

    def _current_tasks(self) -> LeaderTasks | None:
        """Return the tasks of the present term, or None while another scheduler leads."""
        with self._lock:
            term = self.leadership.term()
            if term is None:
                self._tasks = None
            elif self._tasks is None or self._tasks.term != term:
                self._last_run = None
                self._tasks = LeaderTasks(
                    self._control, self._policy, term, self._wake_job, observe=self._observe
                )
                for follower in (*self._followers, self._requests):  # on standby, they sleep
                    follower.wake()
            return self._tasks

    def _standby_status(self) -> str:
        observed = self.leadership.seen
        if observed is None:
            return "waiting: no leader yet"
        until = observed.lease.expires_at.strftime("%H:%M:%S UTC")
        return f"waiting: {observed.lease.holder} leads until {until}"

    def _publish_status(self, sentence: str) -> None:
        troubles = [f"{name}: {text}" for name, text in sorted(self._troubles.items())]
        sentence = "; ".join([sentence, *troubles])
        if sentence != self.sentence:
            level = logging.DEBUG if sentence.startswith("waiting") else logging.INFO
            log.log(level, "%s", sentence)
            notify(status(sentence))
        self.sentence = sentence
        self._report_alive()

    def _report_alive(self, *words: str) -> None:
        self.active_at = self._control.clock.monotonic()
        notify(*words, WATCHDOG)

    def _wait_for_schema(self) -> None:
        while not self._stopping:
            try:
                with self._watch.attempt():
                    database.make_ready(self._control, allow_newer=True)
            except SchemaMismatch as error:
                if error.found > error.required:
                    raise
                self._log_wait(f"waiting: {error} ({error.remedy})")
            except StateUnavailable as error:
                self._log_wait(f"waiting: {error}")
            else:
                return
            # systemd kills a unit that is not ready in time, and `systemctl start` blocks until
            # then.
            self._report_alive(READY)
            self._rest(1.0)

    def _log_wait(self, sentence: str) -> None:
        if sentence != self.sentence:
            log.warning("%s", sentence)
            notify(status(sentence))
        self.sentence = sentence

    def _set_timer(self) -> None:
        policy = self._policy
        control = self._control

        cautious = replace(control, clock=CautiousClock(control.clock))
        # Also while another scheduler leads: this one must know the time from before a jump.
        cautious.clock.now()
        self._timer.every(policy.retire_every, cautious.clock.now, thread=OLD)
        values = ValueCollector(cautious)

        tasks: tuple[tuple[str, float, str, Callable[[LeaderTasks], int]], ...] = (
            (SLOW, scaled(5.0), "unattended", self._reset_unattended),
            (SLOW, former_queues.INTERVAL, "drained", lambda leader: leader.drains.check()),
            (SLOW, policy.sample_every, "stats", self._feature_job("stats")),
            (SLOW, policy.alerts_every, "alerts", self._check_alerts),
            (
                OLD,
                policy.retire_every,
                "retention",
                lambda _: retire(cautious, policy, self._leads),
            ),
            (OLD, policy.values_every, "large values", lambda _: values.run()),
        )
        if not control.settings.state.startswith("sqlite:"):
            tasks += ((SLOW, scaled(5.0), "moved events", self._correct_moved_events),)

        for thread, seconds, name, act in tasks:
            self._timer.every(seconds, partial(self._act, name, act), thread=thread)

    def _leads(self) -> bool:
        return not self._stopping and self.leadership.term() is not None

    def _feature_job(self, name: str) -> Callable[[LeaderTasks], int]:
        return lambda leader: leader.features.run(name, self.leadership.now())

    def _check_alerts(self, tasks: LeaderTasks) -> int:
        try:
            return tasks.features.run("alerts", self.leadership.now())
        finally:
            if tasks.features.run("due adaptors", self.leadership.now()):
                self._adaptors.wake()

    def _reset_unattended(self, _tasks: LeaderTasks) -> int:
        return self._control.store.traffic.owners.reset_unattended()

    def _correct_moved_events(self, _tasks: LeaderTasks) -> int:
        if is_corrected := self._control.store.events.correct_moved():
            log.info("the database was moved from another server; its events are renumbered")
        return is_corrected

    def _watch_agenda(self) -> float:
        """Wake the jobs whose work is due; return the seconds until the next check."""

        def watch(leader: LeaderTasks) -> float:
            is_announced = self._is_notified and not leader.unrun_calls.has_older_daemons
            return leader.due_watch.run(is_announced=is_announced)

        return self._rest_after("agenda", watch)

    def _rescale(self) -> float:
        """Scale processors; return the seconds until the next time. A change wakes this thread."""

        def rescale(leader: LeaderTasks) -> float:
            if self._observe:
                return NEVER
            # Its own decisions are changes, too, and workers have not followed them yet.
            if (early := leader.scale_at - self._control.clock.monotonic()) > 0:
                return early

            leader.autoscaler.run()
            leader.scale_at = self._control.clock.monotonic() + self._policy.autoscale_every
            return self._policy.autoscale_every if leader.autoscaler.is_needed else NEVER

        return self._rest_after("autoscale", rescale)

    def _fire_schedules(self) -> float:
        """Fire what is due; return the seconds until the next check."""

        def fire(leader: LeaderTasks) -> float:
            leader.cron.fire(self.leadership.now())
            return leader.cron.rest(self.leadership.now())

        return self._rest_after(SCHEDULES, fire)

    def _fire_timers(self) -> float:
        """Publish delayed messages that are due, and decided calls.

        Returns the seconds until the next check.
        """

        def fire(leader: LeaderTasks) -> float:
            cancelled = leader.cancelled_timers
            cancelled.run(leader.flow_cache.fresh().revision)
            until_due = leader.timers.run()
            if leader.decided_calls.run():
                return 0.0
            return min(until_due, due_watch.QUICK if cancelled.awaits_workers else BACKSTOP)

        return self._rest_after(TIMERS, fire)

    def _end_unrun_calls(self) -> float:
        """End the calls that no worker will run; return the seconds until the next check."""

        def end(leader: LeaderTasks) -> float:
            leader.unrun_calls.run()
            return leader.unrun_calls.rest()

        return self._rest_after("unrun calls", end)

    def _sweep_outbox(self) -> float:
        """Publish what dead senders and workers have left; return the seconds until next time."""
        now = self.leadership.now()
        self._act("claims", lambda leader: leader.claims.reissue(now))

        def sweep(leader: LeaderTasks) -> float:
            leader.sweeps.run(now, self._policy.sweep_after)
            is_steady = self._control.clock.monotonic() - self._changed_at >= SETTLES_IN
            return scaled(BACKSTOP if is_steady else 2.0)

        return self._rest_after("outbox", sweep)

    def _declare_queues(self) -> float:
        """Declare queues; return the seconds until the next check."""

        def declare(leader: LeaderTasks) -> float:
            leader.queues.run()
            return leader.queues.rest()

        return self._rest_after(QUEUES, declare)

    def _judge_rollouts(self) -> float:
        """Look at the canaries; return the seconds until the next look.

        A new rollout wakes this thread.
        """

        def judge(leader: LeaderTasks) -> float:
            count = 0 if self._observe else rollouts.judge_all(self._control, leader.term)
            return rollouts.INTERVAL if count else NEVER

        return self._rest_after("rollouts", judge)

    def _remove_leftovers(self) -> float:
        """Look at what withdrawn canaries have left; return the seconds until the next look."""

        def remove(leader: LeaderTasks) -> float:
            count = 0 if self._observe else leftovers.remove_unneeded(self._control, leader.term)
            return leftovers.INTERVAL if count else NEVER

        return self._rest_after("leftovers", remove)

    def _apply_tag_requests(self) -> float:
        """Cancel and delete a portion by tags; return the seconds until the next one.

        A new request wakes this thread.
        """
        if self._observe or self._current_tasks() is None:
            return NEVER
        tasks = self._act("requests by tags", lambda leader: leader.tag_requests.run())
        return min(tasks.tag_requests.due_in, NEVER) if tasks else RETRY_DELAY

    def _answer_requests(self) -> float:
        """Accept requests for messages; return the seconds until the next check."""
        if not self._control.settings.shared or self._current_tasks() is None:
            return NEVER  # a cluster without accounts, or a standby
        tasks = self._act(REQUESTS, lambda leader: leader.queue_requests.run(leader.term))
        is_done = tasks is not None and not tasks.queue_requests.is_late
        return REQUESTS_INTERVAL if is_done and self._is_notified else RETRY_DELAY

    def _try_channels(self) -> float:
        """Follow the stored channels and accept their tests; both change the revision."""
        tasks = self._act("channels", self._feature_job("channels"))
        self._adaptors.wake()
        return RETRY_DELAY if tasks is None and self.leadership.term() is not None else NEVER

    def _run_adaptors(self) -> float:
        """Deliver events and alerts; return the seconds until the next check."""
        pause = NEVER

        def deliver(leader: LeaderTasks) -> int:
            nonlocal pause
            pause = ADAPTORS_INTERVAL
            if leader.features.run("due adaptors", self.leadership.now()):
                return leader.features.run("adaptors", self.leadership.now())
            pause = NEVER  # until `_check_alerts` or a change wakes this thread
            return 0

        self._act("adaptors", deliver)
        return pause

    def _renew_lease(self) -> float:
        """Acquire or renew the lease; return the seconds until the next step."""
        before = self.leadership.term()
        try:
            self.leadership.step()
        except StateUnavailable as error:
            self._troubles["lease"] = error.message
        else:
            self._troubles.pop("lease", None)
        if self.leadership.term() != before:
            self._wake()
        return self.leadership.rest()

    def _rest_after(self, name: str, job: Callable[[LeaderTasks], float]) -> float:
        """Run a job that returns the seconds until its next run; a new term wakes a standby's."""
        pauses: list[float] = []
        self._act(name, lambda leader: pauses.append(job(leader)))
        if pauses:
            return min(pauses[0], NEVER)
        return NEVER if self._tasks is None else RETRY_DELAY

    def _act(self, name: str, act: Callable[[LeaderTasks], object]) -> LeaderTasks | None:
        """Run a task if this process leads; return the tasks if it succeeded."""
        tasks = self._current_tasks()
        if tasks is None or self._stopping:
            self._troubles.pop(name, None)
            return None

        try:
            act(tasks)
        except Conflict as error:
            self.leadership.step_down(error.message)
        except FlowError as error:
            if self._troubles.get(name) != error.message:
                log.warning("%s: %s", name, error)
                self._troubles[name] = error.message
                self._wake()  # for the status line
        else:
            if self._troubles.pop(name, None) is not None:
                self._wake()
            return tasks
        return None
