"""The daemon: main loop, timers and shutdown. Each cycle results in a one-line status.

The main thread runs the planner. Separate threads renew the lease, fire schedules and timers,
publish the outbox, run slow tasks and delete old records, so that a slow broker never costs the
lease and a slow database never blocks a stop.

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
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import SnapshotReader
from flowctl.services.maintenance import database
from flowctl.services.queues.timers import CancelledTimers, Dispatcher
from flowctl.services.runs.request_passes import RequestPasses
from schedulerd import leftovers, rollouts
from schedulerd.election.heartbeat import Heartbeat
from schedulerd.election.leader import Leadership
from schedulerd.election.leader_sign import LeaderSign
from schedulerd.features import Features, Watch
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.fleet.planner import Planner, PlannerRun
from schedulerd.policy import Policy
from schedulerd.queues import former_queues, outbox, unrun_calls
from schedulerd.queues.approvals import DecidedCalls
from schedulerd.queues.former_queues import DrainWatch
from schedulerd.queues.outbox import LeasedCalls
from schedulerd.queues.queue_requests import QueueRequests
from schedulerd.queues.queues import QueueSync
from schedulerd.queues.unrun_calls import UnrunCalls
from schedulerd.retention import CautiousClock, ValueCollector, retire
from schedulerd.schedules.cron import Cron
from schedulerd.timer import RETRY_DELAY, PeriodicJobs, WakeableThread

log = logging.getLogger(__name__)

LEASE, SCHEDULES, QUEUES, REQUESTS, TIMERS = "lease", "schedules", "queues", "requests", "timers"
"""Threads that determine the time of their next run themselves."""
PROMPT, SLOW, OLD, UNRUN = "prompt", "slow", "old", "unrun"
"""Threads with periodic tasks."""

BUSY_INTERVAL = 0.25
"""Seconds between planner runs while something is changing."""
NEVER = 86400.0
"""Seconds until the next check if none is necessary."""
REQUESTS_INTERVAL = 10.0
"""Seconds between checks for requests while notifications are received: one may be lost."""
TIMERS_INTERVAL = 0.5
"""Seconds between checks for new timers: the most by which a shorter delay is late."""
LAST_ANSWERS = 5.0
"""Seconds that a scheduler which is to stop spends at most on requests that it has accepted."""
LAST_REPORT = 2.0
"""Seconds that it waits at most for a running report of an outage."""
ADAPTORS_INTERVAL = 0.5
"""Seconds between checks for new events and alerts, if there are adaptors."""
IDLE_INTERVAL = 1.0
"""Seconds between cycles while change notifications are received."""


class LeaderTasks:
    """The tasks of one term; they keep no state of earlier terms."""

    def __init__(self, control: Control, policy: Policy, term: int, *, observe: bool) -> None:
        self.term = term
        self.flow_cache = FlowCache(control)
        self.planner = Planner(control, policy, term, observe=observe)
        self.cron = Cron(control, self.flow_cache, term)

        snapshots = SnapshotReader(control, self.flow_cache)
        policies = self.planner.extensions.policies
        self.autoscaler = Autoscaler(control, self.flow_cache, snapshots.quiet, policies)
        self.queues = QueueSync(control, self.flow_cache, policy.queues_every, snapshots.quiet)

        self.claims = LeasedCalls(control)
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
        self._next_run = 0.0
        self._troubles: dict[str, str] = {}

        self._timer = PeriodicJobs((PROMPT, SLOW, OLD, UNRUN))
        self._watch = Watch(control, name, self.leadership.holder)
        self._heartbeat = Heartbeat(control, name, self.leadership.holder, self._watch)
        self._timer.alarm(self._heartbeat.send, thread="heartbeat")
        self._timer.alarm(self._renew_lease, thread=LEASE)

        self._sign = LeaderSign(control, self.leadership.term)
        if control.settings.shared:
            self._timer.alarm(self._sign.update, thread="sign")

        self._followers = (
            self._timer.alarm(self._fire_schedules, thread=SCHEDULES),
            self._timer.alarm(self._declare_queues, thread=QUEUES),
            self._timer.alarm(self._fire_timers, thread=TIMERS),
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
            with closing(self._control.store.listen(self._on_change)) as listener:
                while not self._stopping:
                    self._publish_status(self.cycle())
                    self._is_notified = listener.is_listening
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

    def _wake(self) -> None:
        self._wakes.put(None)

    def _rest(self, seconds: float) -> None:
        """Wait until this thread is woken, at most `seconds`; several wake-ups count as one."""
        with suppress(Empty):
            self._wakes.get(timeout=seconds)
            while True:
                self._wakes.get_nowait()

    def _until_cycle(self) -> float:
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
            is_changed = self._is_changed(tasks)
            if is_changed:
                for follower in self._followers:
                    follower.wake()
            is_planned = (
                self._last_run is not None and self._last_run.revision == self._seen_revision
            )
            if not is_planned or self._control.clock.monotonic() >= self._next_run:
                self._run_planner(tasks)
        except Conflict as error:
            self.leadership.step_down(error.message)
            return self._standby_status()
        except StateUnavailable as error:
            return f"waiting: {error}"

        return self._last_run.sentence if self._last_run else ""

    def _is_changed(self, tasks: LeaderTasks) -> bool:
        # Not compared with the revision of the planner's run, which may have read a change for
        # which no follower was woken.
        before = self._seen_revision
        self._seen_revision = tasks.flow_cache.revision()
        return self._last_run is None or self._seen_revision != before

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
                self._tasks = LeaderTasks(self._control, self._policy, term, observe=self._observe)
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
        now = self.leadership.now

        cautious = replace(control, clock=CautiousClock(control.clock))
        # Also while another scheduler leads: this one must know the time from before a jump.
        cautious.clock.now()
        self._timer.every(policy.retire_every, cautious.clock.now, thread=OLD)
        values = ValueCollector(cautious)

        tasks: tuple[tuple[str, float, str, Callable[[LeaderTasks], int]], ...] = (
            (PROMPT, scaled(2.0), "outbox", self._publish_unsent),
            (PROMPT, scaled(5.0), "claims", lambda leader: leader.claims.reissue(now())),
            (SLOW, scaled(5.0), "unattended", self._reset_unattended),
            (UNRUN, unrun_calls.INTERVAL, "unrun calls", lambda leader: leader.unrun_calls.run()),
            (UNRUN, former_queues.INTERVAL, "drained", lambda leader: leader.drains.check()),
            (SLOW, policy.autoscale_every, "autoscale", self._rescale),
            (SLOW, policy.sample_every, "stats", self._feature_job("stats")),
            (SLOW, policy.alerts_every, "alerts", self._feature_job("alerts")),
            (
                OLD,
                policy.retire_every,
                "retention",
                lambda _: retire(cautious, policy, self._leads),
            ),
            (OLD, policy.values_every, "large values", lambda _: values.run()),
        )
        if not control.settings.state.startswith("sqlite:"):
            tasks += ((OLD, scaled(5.0), "moved events", self._correct_moved_events),)

        for thread, seconds, name, act in tasks:
            self._timer.every(seconds, partial(self._act, name, act), thread=thread)

    def _leads(self) -> bool:
        return not self._stopping and self.leadership.term() is not None

    def _feature_job(self, name: str) -> Callable[[LeaderTasks], int]:
        return lambda leader: leader.features.run(name, self.leadership.now())

    def _publish_unsent(self, tasks: LeaderTasks) -> int:
        age = self._policy.sweep_after
        return outbox.sweep(self._control, tasks.flow_cache, self.leadership.now(), age)

    def _reset_unattended(self, _tasks: LeaderTasks) -> int:
        return self._control.store.traffic.owners.reset_unattended()

    def _correct_moved_events(self, _tasks: LeaderTasks) -> int:
        if is_corrected := self._control.store.events.correct_moved():
            log.info("the database was moved from another server; its events are renumbered")
        return is_corrected

    def _rescale(self, tasks: LeaderTasks) -> int:
        return 0 if self._observe else tasks.autoscaler.run()

    def _fire_schedules(self) -> float:
        """Fire what is due; return the seconds until the next check."""
        now = self.leadership.now
        tasks = self._act(SCHEDULES, lambda leader: leader.cron.fire(now()))
        return tasks.cron.rest(now()) if tasks else RETRY_DELAY

    def _fire_timers(self) -> float:
        """Publish delayed messages that are due, and decided calls.

        Returns the seconds until the next check.
        """
        pause = RETRY_DELAY

        def fire(leader: LeaderTasks) -> int:
            nonlocal pause
            count = leader.cancelled_timers.run(leader.flow_cache.fresh().revision)
            until_due = leader.timers.run()
            pause = min(until_due, 0.0 if leader.decided_calls.run() else TIMERS_INTERVAL)
            return count

        self._act(TIMERS, fire)
        return pause

    def _declare_queues(self) -> float:
        """Declare queues; return the seconds until the next check."""
        tasks = self._act(QUEUES, lambda leader: leader.queues.run())
        return tasks.queues.rest() if tasks else RETRY_DELAY

    def _judge_rollouts(self) -> float:
        """Look at the canaries; return the seconds until the next look.

        A new rollout wakes this thread.
        """
        pause = RETRY_DELAY

        def judge(leader: LeaderTasks) -> int:
            nonlocal pause
            count = 0 if self._observe else rollouts.judge_all(self._control, leader.term)
            pause = rollouts.INTERVAL if count else NEVER
            return count

        self._act("rollouts", judge)
        return pause

    def _remove_leftovers(self) -> float:
        """Look at what withdrawn canaries have left; return the seconds until the next look."""
        pause = RETRY_DELAY

        def remove(leader: LeaderTasks) -> int:
            nonlocal pause
            count = 0 if self._observe else leftovers.remove_unneeded(self._control, leader.term)
            pause = leftovers.INTERVAL if count else NEVER
            return count

        self._act("leftovers", remove)
        return pause

    def _apply_tag_requests(self) -> float:
        """Cancel and delete a portion by tags; return the seconds until the next one.

        A new request wakes this thread.
        """
        if self._observe or self.leadership.term() is None:
            return NEVER
        tasks = self._act("requests by tags", lambda leader: leader.tag_requests.run())
        return min(tasks.tag_requests.due_in, NEVER) if tasks else RETRY_DELAY

    def _answer_requests(self) -> float:
        """Accept requests for messages; return the seconds until the next check."""
        if not self._control.settings.shared:
            return NEVER  # a cluster without accounts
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
            count = leader.features.run("adaptors", self.leadership.now())
            if not count:  # polling would be a tenth of the cost of an idle scheduler
                pause = NEVER
            return count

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

    def _act(self, name: str, act: Callable[[LeaderTasks], int]) -> LeaderTasks | None:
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
        else:
            self._troubles.pop(name, None)
            return tasks
        return None
