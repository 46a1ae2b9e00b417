"""Named points between steps that must survive a crash, at which tests can kill a process.

`FLOWCTL_FAILPOINT=worker.acked:kill` ends the process with SIGKILL when it first reaches that
point; `worker.acked:kill:5` at the fifth time; `worker.acked:kill:5:/tmp/done` only in the first
process that can create that file. Without the variable, a point costs one comparison.
"""

import os
import signal

_CONFIGURED = os.environ.get("FLOWCTL_FAILPOINT", "")
_passes: dict[str, int] = {}

POINTS = (
    "worker.started",  # the start of a call with `at_most_once` is recorded, nothing ran
    "worker.executed",  # the call ran, nothing is recorded
    "worker.committed",  # recorded, nothing published
    "worker.published",  # published and confirmed, nothing acknowledged
    "worker.acked",  # acknowledged, the outbox is not cleared
    "worker.streamed",  # values of a running call are recorded, not published
    "worker.joined",  # a join took its values, nothing ran
    "worker.held",  # calls are stored for their partitions, their deliveries are not acknowledged
    "worker.taken",  # held calls have their lease, nothing ran
    "worker.claimed",  # a long call is held by a lease, its delivery is not acknowledged
    "value.stored",  # the large values of an outcome are stored, nothing is recorded
    "value.written",  # a large value is in its store, its row is not complete
    "scheduler.fired",  # a scheduled call is in the outbox, not published
    "scheduler.placed",  # a placement is stored, agents are not notified
    "scheduler.answering",  # a request for messages is carried out, not answered
    "scheduler.alerted",  # a channel has accepted a message, its position is not stored
    "scheduler.expired",  # values have left their join, their failures are in the outbox
    "approval.released",  # a decided call is in the outbox, not published
    "timer.diverted",  # steps for a full queue are timers, their senders are not acknowledged
    "timer.fired",  # a due message is in the outbox, not published
    "timer.published",  # it is published and confirmed, the outbox is not cleared
    "plug.renamed",  # it has its new name, the messages of its old queue have not moved
    "parked.stored",  # messages are rows, and the broker still has them
    "parked.taken",  # parked messages are in the outbox, not published
    "trash.recorded",  # a purge is on record, nothing has moved
    "trash.moved",  # purged messages are in the trash, not yet recorded in the journal
    "trash.returned",  # they are back, the journal still lists them in the trash
    "agent.journaled",  # a worker is about to be spawned
    "agent.spawned",  # a worker runs, its pid is not on record
    "passwords.offered",  # hosts know the old and the new passwords, the servers the old ones
    "passwords.database",  # the database has its new password, the broker its old one
    "passwords.changed",  # both servers have the new passwords, hosts still try the old ones first
    "servers.packages",  # the packages of the servers are installed, nothing is configured
    "servers.members",  # new members are configured and start, RabbitMQ has not joined
    "servers.started",  # both servers run, the host does not record them as complete
    "hosts.servers",  # the servers are installed, this machine has no context for them
    "hosts.restored",  # new servers have the data of a backup, but no accounts work and no host
    "hosts.activated",  # the daemons of a host have new URLs, its workers the old ones
)
"""All points; the tests cover each."""


def reach(point: str) -> None:
    """Kill this process if the environment requests it for this point."""
    if not _CONFIGURED or not _CONFIGURED.startswith(point + ":"):
        return
    _passes[point] = _passes.get(point, 0) + 1
    _, action, nth, once, *_ = [*_CONFIGURED.split(":", 3), "", ""]
    if action == "kill" and _passes[point] == int(nth or 1) and _is_first(once):
        os.kill(os.getpid(), signal.SIGKILL)


def _is_first(file: str) -> bool:
    try:
        return not file or bool(os.open(file, os.O_CREAT | os.O_EXCL | os.O_WRONLY))
    except FileExistsError:
        return False
