"""Runs a flow on stepped workers: the real ones, with the real store and broker, in one thread and on a simulated clock."""

import logging
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from importlib import import_module
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from agentd.runtime.interrupts import interrupts
from agentd.worker import prefetch_control
from agentd.worker.commit import long_calls
from agentd.worker.intake import prefetch
from flowctl.errors import PublishFailed
from flowctl.services.control import Control, open_control
from tests.simulation import functions, local
from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.key_laws import SCHEDULE_PERIODS
from tests.simulation.laws import Violation
from tests.simulation.recipes import SIMULATED, Layout
from tests.simulation.trial import Trial
from tests.simulation.workers import due_work
from tests.simulation.workers.agent import Agent, connect
from tests.simulation.workers.broker import BrokerFile
from tests.simulation.workers.crashes import Crashes
from tests.simulation.workers.executors import Durations
from tests.simulation.workers.idle_time import IdleTime
from tests.simulation.workers.scheduler import connection_of
from tests.simulation.workers.servers import DatabaseServer, Servers
from tests.simulation.workers.stepping import Process, Threads
from tests.simulation.workers.worker import without_system

_WITH_FAILPOINTS = (
    "agentd.worker.commit.committer",
    "agentd.worker.commit.held_calls",
    "agentd.worker.commit.single_starts",
    "agentd.worker.value_transfers",
    "flowctl.base.failpoints",
    "flowctl.services.queues.timers",
    "flowctl.services.queues.unrun_calls",
    "flowctl.services.values.transfers",
    "schedulerd.queues.approvals",
)
_WITH_RANDOM_IDS = ("flowctl.portable.tasks.derived_ids", "flowctl.portable.formats.references")
_WITH_JITTER = ("agentd.worker.cancellation_watch", "agentd.worker.commit.commits")
_FLEET = {"agent", "node", "deployment", "worker", "worker_report", "call_owner"}
"""The tables in which living workers have rows."""
_SEND_AGAIN = 0.02
_RELOAD = 0.1
"""Seconds within which workers have read a change."""


def simulate(flow: Flow) -> Outcome:
    """Run a flow on its `cluster`."""
    with _stepped_runtime(flow) as runtime:
        outcome = local.run_on(runtime, flow)
    # The other laws describe a flow at rest.
    others = () if runtime.has_stopped else outcome.violations
    own = [*runtime.violations, *runtime.crashes.violations, *runtime.long_calls.violations]
    outcome.violations = [*own, *others]
    outcome.crashes = runtime.crashes.count
    outcome.outages = runtime.crashes.outages
    outcome.claims = runtime.long_calls.claims
    outcome.timeouts = runtime.long_calls.timeouts
    return outcome


@contextmanager
def _stepped_runtime(flow: Flow) -> Iterator[SteppedRuntime]:
    with ExitStack() as stack:
        settings, layout = stack.enter_context(local.private_home())
        user = _User()
        threads = Threads(Random(f"steps/{flow.seed}"), user)
        durations = Durations(threads, flow.cluster.long_calls)
        shared = BrokerFile(threads, hides_deliveries=flow.cluster.hides_deliveries)
        stack.callback(shared.connection.close)
        opened = stack.enter_context(open_control(settings, clock=threads.clock))
        user.control = connect(opened, shared)
        database = DatabaseServer(threads, opened.store)
        if flow.cluster.outages:
            stack.enter_context(database.installed())
        servers = Servers(threads, database, shared.server)
        surroundings = functions.Surroundings(durations.now, durations.work)
        stack.enter_context(patch.object(functions, "surroundings", surroundings))
        stack.enter_context(without_system(threads))
        # A timeout of an earlier local run in this process would end the first call.
        stack.enter_context(patch.object(interrupts, "error", None))
        stack.enter_context(patch.object(prefetch, "MAX_PREFETCH", flow.cluster.prefetch))
        for module in (long_calls, prefetch_control):
            stack.enter_context(patch.object(module, "CLAIMED_AFTER", flow.cluster.claim_after))
        for name in _WITH_FAILPOINTS:
            stack.enter_context(patch.object(import_module(name), "reach", threads.reach))
        # Some orders follow from IDs.
        digits = SimpleNamespace(urandom=Random(f"ids/{flow.seed}").randbytes)
        for name in _WITH_RANDOM_IDS:
            stack.enter_context(patch(f"{name}.os", digits))
        for name in _WITH_JITTER:
            stack.enter_context(patch(f"{name}.random", Random(f"jitter/{flow.seed}")))
        stack.enter_context(patch("flowctl.base.clock.era", threads.clock.era))
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.ERROR)
        yield stack.enter_context(closing(SteppedRuntime(user, shared, durations, servers, layout)))


class _User(Process):
    control: Control

    def enter(self) -> None:
        self.control.store.traffic.outbox.set_publisher("")


class SteppedRuntime:
    """Implements `course.Runtime`."""

    is_local = False
    has_steps = True

    def __init__(
        self,
        user: _User,
        shared: BrokerFile,
        durations: Durations,
        servers: Servers,
        layout: Layout,
    ) -> None:
        self.control = user.control
        self.layout = layout
        self.crashes = Crashes(self.control)
        self.violations: list[Violation] = []
        """Those of the law that due work moves."""
        self.has_stopped = False
        self._user = user
        self._threads = shared.threads
        self._clock = shared.threads.clock
        self._agent = Agent(self.control, shared, durations, self.crashes, servers)
        self.long_calls = self._agent.long_calls
        self._servers = servers
        servers.database.on_down.append(self.crashes.note_database_outage)
        servers.broker.on_down.append(self.crashes.note_broker_outage)
        self._idle = IdleTime(self.control, shared, self._agent.workers.values())
        self._networks: list[str] = []
        self._changes = 0
        self._moves = 0
        self._steps = 0
        """Those since a function has started."""

    def apply(self, flow: Flow) -> str:
        self._networks, reason = local.try_to_apply(self.control, flow, self.layout)
        if not reason:
            self._agent.start(self._networks, flow.workers)
        return reason

    def reload(self) -> None:
        self._agent.notice_changes()
        end = self._clock.seconds + _RELOAD
        workers = self._agent.workers.values()
        while self._clock.seconds < end or not all(worker.is_serving for worker in workers):
            if not self._step():
                self._idle.skip_briefly()

    def close(self) -> None:
        self._threads.close()
        self._agent.close()

    def is_confirmed(self, position: int) -> bool:
        return not self.control.store.worker_reports.unconfirmed_workers(position)

    def has_calls(self) -> bool:
        return any(worker.held_calls() for worker in self._agent.workers.values())

    def rows(self) -> dict[str, int]:
        found = local.count_rows(self.control, ignored=_FLEET)
        leased = "SELECT count(*) FROM call_owner WHERE call_id IN (SELECT id FROM call)"
        (found["call_owner"],) = connection_of(self.control).execute(leased).fetchone()
        return {name: count for name, count in found.items() if count}

    def begin(self, trials: Sequence[Trial]) -> None:
        (self._trial,) = trials
        self.crashes.trial = self.long_calls.trial = self._trial
        self._idle.on_waits = self._trial.note_waits
        flow = self._trial.flow
        self._threads.crashes = [self._threads.moves + moves for moves in flow.cluster.crashes]
        self._servers.plan(flow.cluster.outages)
        if flow.scheduled:
            self._run_schedule()
        else:
            self._unsent = deque(flow.sends)
            self._sender = self._threads.start(self._user, self._send, is_punctual=True)

    def after(self, seconds: float, act: Callable[[], None]) -> None:
        """Let the user do something at a later time, whether or not daemons run then."""
        thread = self._threads.start(self._user, act, is_punctual=True)
        thread.due = self._clock.seconds + seconds

    def kill_daemons(self) -> None:
        """Kill the scheduler and all workers; each returns after its own drawn time."""
        self._threads.kill_all()

    def _run_schedule(self) -> None:
        if self._trial.flow.has_keyed_schedule:
            self._trial.start()
            self._agent.wake_daemons()
        end = self._clock.seconds + SCHEDULE_PERIODS * SIMULATED["period"]
        while self._clock.seconds < end:
            if not self._work():
                self._idle.skip_briefly()
                self._watch()
        self._trial.stop_schedule()

    def _send(self) -> float | None:
        """Send the next inputs; as a program should, try again while their queue is full."""
        pause = self._trial.flow.cluster.send_pause
        while self._unsent:
            try:
                self._trial.send(self._unsent[0])
            except PublishFailed:
                self._sender.is_punctual = False
                return self._clock.seconds + _SEND_AGAIN
            self._unsent.popleft()
            if pause:
                self._sender.is_punctual = True
                return self._clock.seconds + pause
        return None

    def come_to_rest(self, _trials: Sequence[Trial]) -> None:
        began = self._clock.now().timestamp()
        self._steps = 0  # the flow was at rest; a user may give many commands that start nothing
        if self._has_changed():
            self._threads.note_move()
        while self._work() or self._let_time_pass():
            pass
        if not self._trial.flow.disturbances:  # they hold work back on purpose
            self.violations += due_work.late_calls(self._trial, began)
        if self._idle.due_work():
            self._stop()
        self.crashes.check_interruptions()

    def _stop(self) -> None:
        self.has_stopped = True
        self.violations.append(due_work.stopped(self._idle.due_work()))
        raise TimeoutError("the flow does not come to rest")

    def _step(self) -> bool:
        self._servers.begin_due()
        starts = self.crashes.starts
        has_stepped = self._threads.step()
        self._steps = self._steps + 1 if self.crashes.starts == starts else 0
        if self._steps > due_work.MOST_STEPS / 8 and self._skip_polls():
            self._steps = 0
        if self._steps > due_work.MOST_STEPS:
            self._stop()
        return has_stepped

    def _skip_polls(self) -> bool:
        """During an outage and its recovery, senders wait for the broker, and not for a rule."""
        now = self._clock.now().timestamp()
        is_over = all(end < now for _, end in self._trial.outages)
        return is_over and self._idle.skip_polls_of_duplicates()

    def _work(self) -> bool:
        """Run a step, or else let people decide; return False if all wait."""
        if self._step():
            if self._has_changed():
                self._watch()
            return True
        if self._idle.is_pause() and self._trial.act():
            self._note_action()
            return True
        return False

    def _let_time_pass(self) -> bool:
        if not self._idle.skip():
            return False
        self._watch()
        return True

    def _watch(self) -> None:
        if self._trial.after_step():
            self._note_action()

    def _note_action(self) -> None:
        self._threads.note_move()
        self._has_changed()

    def _has_changed(self) -> bool:
        """Return whether work has moved or a row has changed since the last look; the agent notices that, too."""
        changes = connection_of(self.control).total_changes
        has_changed = changes != self._changes or self._threads.moves != self._moves
        if changes != self._changes:
            self._agent.notice_changes()
        self._changes = changes
        self._moves = self._threads.moves
        return has_changed
