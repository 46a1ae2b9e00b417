"""What an application can observe of flowctl's workers, where that differs from Celery's. Pure.

The tables have the form of those in `support.py`. A test runs one application on both kinds of
workers, and fails unless the fields that differ are exactly those of `FIELDS`.
"""

from __future__ import annotations

from typing import NamedTuple

from flowctl.portable.celery.support import SAME, SIGNALS, Harmless, Unlisted


class Refusal(str):
    """The remedy for a command that raises an error."""

    __slots__ = ()


class Row(NamedTuple):
    """How some fields differ."""

    effect: str
    uses: str = ""
    """The settings, signals, attributes of tasks or names in code for which `plan` reports it."""


COMMANDS = {
    "ping revoke terminate active_queues": SAME,
    "active dump_active query_task": (
        "a task is active only after it has run for a second; "
        "to prevent a second run, use `limit` of the socket"
    ),
    "reserved dump_reserved": Harmless(
        "one worker of a processor lists the next four tasks for each unit of concurrency"
    ),
    "scheduled dump_schedule": Harmless("one worker lists all delayed tasks, up to 10,000 of each"),
    "registered dump_tasks": Harmless("only the names of the tasks are listed"),
    "stats": Harmless("the reply has only `pid`, `uptime` and `max-concurrency` of `pool`"),
    "revoke_by_stamped_headers": Refusal(
        "revoke the tasks by their IDs, or use `flowctl cancel --run`"
    ),
    "revoked dump_revoked": Refusal("read the state of the task, or use `flowctl ls calls`"),
    "rate_limit": Refusal("set `rate` of the socket in a recipe"),
    "time_limit": Refusal("set `timeout` of the socket in a recipe"),
    "pool_grow pool_shrink autoscale": Refusal("use `flowctl scale`"),
    "cancel_consumer add_consumer": Refusal("use `flowctl pause` and `resume`"),
    "shutdown pool_restart": Refusal("use `flowctl stop` or `restart`"),
    "conf dump_conf report": Refusal("settings may contain secrets; read app.conf"),
    "memsample memdump objgraph": Refusal("`flowctl top` shows the memory of workers"),
    "enable_events disable_events heartbeat election hello clock": Refusal(
        "workers exchange no events; use `flowctl status` or `flowctl events`"
    ),
}

FIELDS = {
    "killed:*.count killed:order killed:*.text": Row(
        Harmless(
            "a task whose executor is killed has three attempts; "
            "the text of WorkerLostError differs"
        ),
        "WorkerLostError",
    ),
    "time_limit:*.count time_limit:order": Row(
        Harmless(
            "at the hard limit, the executor exits without `finally` clauses and "
            "task_postrun, and errbacks are called once, not twice"
        ),
        "task_time_limit time_limit",
    ),
    "Reject:result ignored_failure:result ContentDisallowed:result": Row(
        Harmless(
            "a rejected task, and a failed one with ignore_result, is FAILURE with a TaskError; "
            "Celery stores no state"
        ),
        "Reject",
    ),
    "failed_chord:result.result.text failed_chord:result.traceback": Row(
        Harmless("ChordError names the part that has failed, as with Redis"), "ChordError"
    ),
    "unknown_task:result.args unknown_task:result.kwargs unknown_task:result.name "
    "unknown_task:result.queue unknown_task:result.retries unknown_task:result.worker "
    "commands:result.args commands:result.kwargs commands:result.name commands:result.children "
    "commands:result.queue commands:result.retries commands:result.worker": Row(
        Unlisted("unknown and revoked tasks have the details of result_extended too")
    ),
    "terminate:Request.on_failure.count": Row(
        "Request.on_failure is not called for a terminated task; handle task_revoked", "Request"
    ),
    "commands:task_received.count commands:task_revoked.count commands:log.*.strategy.count": Row(
        Harmless(
            "a delayed task waits in the database: it is received when it starts, "
            "and task_revoked is sent when it is revoked"
        ),
        "task_received task_revoked",
    ),
    "own_tasks": Row(
        Unlisted("signals are also sent for the tasks flowctl.chord and flowctl.failure")
    ),
    "options:*.properties.shop_user": Row(
        Unlisted(
            "a sender's own options of apply_async are in request.properties, as with Redis; "
            "RabbitMQ drops them"
        )
    ),
    "*.compression": Row(Unlisted("values are stored uncompressed, so the header is removed")),
    "task_received.request.body task_received.request.content_* "
    "task_received.request.request_dict.callbacks task_received.request.request_dict.errbacks "
    "task_received.request.request_dict.ch* task_received.request.request_dict.is_eager": Row(
        Harmless("the body of a request is decoded already, and its canvas is in request_dict"),
        "task_received Request",
    ),
    "task_rejected.message": Row(
        "a rejected message has the call's input as its body, and only the headers `id` and "
        "`task`; read the rest with `flowctl errors`",
        "task_rejected",
    ),
    "*.connection_errors *.eventer *.consumer_tag *.delivery_tag": Row(
        "an executor has no connection to a broker; identify a task by its ID",
        "eventer consumer_tag delivery_tag",
    ),
    "log.*.processName": Row(
        "each executor is named MainProcess, and has no index in a pool; use its pid",
        "current_process current_process_index",
    ),
    "log.celery.worker.consumer.*.count log.celery.worker.control.count "
    "failed_chord:log.*.count": Row(
        Unlisted(
            "Celery's lines about unknown or invalid tasks, revocations and failed chords are "
            "missing; the records of the calls have these"
        )
    ),
    "celeryd_init.options worker_init.pool_cls worker_before_create_process.sender": Row(
        Harmless(
            "`options` is empty, `pool_cls` is the value of worker_pool, "
            "and one object stands for the worker, its consumer and its pool"
        ),
        "celeryd_init worker_before_create_process pool_cls",
    ),
    "worker_process_init.inherited": Row(
        Unlisted("worker_ready is sent before the first executor is forked")
    ),
    "worker_process_init.count worker_process_shutdown.count": Row(
        Unlisted("the signals of processes are also sent with a pool of threads")
    ),
    "heartbeat_sent.count": Row(SIGNALS["heartbeat_sent"], "heartbeat_sent"),
    "*.reply.acknowledged *.reply.worker_pid query_task.reply.*.acknowledged "
    "query_task.reply.*.worker_pid": Row(
        Unlisted("listed tasks have no `worker_pid`, and are acknowledged after their end")
    ),
    "*.reply.*args": Row(
        Unlisted("listed tasks have texts for `args` and `kwargs` if these are not JSON, or hidden")
    ),
    "registered.reply dump_tasks.reply": Row(COMMANDS["registered dump_tasks"]),
    "stats.reply.broker stats.reply.clock stats.reply.pool stats.reply.prefetch_count "
    "stats.reply.rusage stats.reply.total": Row(COMMANDS["stats"]),
    "terminate.reply.ok": Row(
        Unlisted("terminate replies like revoke, whether or not the task runs")
    ),
}
"""By `FIELD` or `CASE:FIELD`. A field is a signal, hook, logger or command with the keys that lead
to a value; its `count` is how often it occurs.
"""
NAMES_OF_USES = frozenset(name for row in FIELDS.values() for name in row.uses.split())
