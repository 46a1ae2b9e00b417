"""What each Celery setting and feature does in flowctl, for `plan` and the reference. Pure.

Each key is a list of names, in which `*` stands for any text; the first match counts. Each value is
the effect here with what to do, or `SAME`. An effect counts as dangerous unless it is marked as
`Harmless` or `Unlisted`.
"""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase


class Harmless(str):
    """An effect that cannot lose, repeat or change work."""

    __slots__ = ()


class Unlisted(Harmless):
    """A harmless effect that leaves the user nothing to do; only the reference explains it.

    `plan` still names, in one line, all whose text begins with `NO_EFFECT`.
    """

    __slots__ = ()


SAME = ""
NO_EFFECT = "no effect"
_ACKS = Unlisted("a call is always acknowledged after its outcome is stored")
_FAILED = "no effect: a failed call is kept as a dead letter; repeat it with `flowctl errors retry`"
_KILLED = Unlisted(
    "a call whose executor is killed always has three attempts, and then fails with WorkerLostError"
)
_COMPRESSED = Unlisted("no effect: values are stored as they are")
_EVENTS = (
    "no effect: no events are sent, so Flower and `celery events` show nothing; "
    "use `flowctl ui`, `flowctl events` or /metrics"
)
_SPAWN = "with `spawn`, executors are not forked, and each imports the application"
_NO_WORKER = "no effect: Celery's worker does not run"
_EXPIRES = Unlisted(
    "results are kept as long as calls, which `flowctl gc --keep` sets; "
    "`apply` refuses a result_expires above that time"
)
_OTHER_STORE = Unlisted("no effect: it configures other result backends")
OF_OWN_BACKEND = (_EXPIRES, _OTHER_STORE)
"""The effects that do not apply to an application with another result backend."""

SETTINGS = {
    "accept_content result_accept_content enable_utc timezone imports include": SAME,
    "security_*": Unlisted(
        "with the serializer `auth`, an unsigned task is rejected; so are the calls of webhooks, "
        "of `flowctl send` and of schedules in a recipe"
    ),
    "beat_schedule beat_scheduler beat_max_loop_interval broker_transport": SAME,
    "task_always_eager": (
        "tasks run in the process that sends them, and flowctl gets no calls; unset it for senders"
    ),
    "task_annotations task_eager_propagates task_store_eager_result task_routes task_queues "
    "task_default_queue task_default_exchange task_default_exchange_type task_default_routing_key "
    "task_create_missing_queues task_default_rate_limit task_inherit_parent_priority "
    "task_ignore_result task_store_errors_even_if_ignored task_track_started "
    "task_serializer "
    "task_remote_tracebacks task_soft_time_limit task_time_limit task_repr_maxlevels "
    "task_allow_error_cb_on_chord_header task_publish_retry task_publish_retry_policy": SAME,
    "task_default_priority task_queue_max_priority": (
        "flowctl has three priorities: a number above task_default_priority is high, "
        "and a lower number is low; without that setting, 5 and more are high"
    ),
    "task_protocol": Harmless(
        "flowctl always uses protocol 2, so each request has the headers of that protocol"
    ),
    "task_acks_late": _ACKS,
    "task_acks_on_failure_or_timeout task_acks_on_failure task_acks_on_timeout": _FAILED,
    "task_reject_on_worker_lost task_retry_on_worker_lost": _KILLED,
    "task_compression result_compression": _COMPRESSED,
    "task_default_delivery_mode task_default_queue_type task_create_missing_queue_* "
    "worker_detect_quorum_queues broker_native_delayed_delivery_queue_type": Unlisted(
        "no effect: flowctl's queues and delays are always durable"
    ),
    "task_send_sent_event worker_send_task_events event_*": Harmless(_EVENTS),
    "broker_pool_limit broker_pool_acquire_timeout": SAME,
    "broker_transport_options": Unlisted(
        "only three keys have an effect: `network` selects the app, and with `priority_steps` or "
        "`queue_order_strategy`, a low number is a high priority, as in Redis"
    ),
    "broker_*": Unlisted("no effect: senders and workers use flowctl's settings"),
    "result_backend result_serializer result_extended result_cache_max "
    "result_chord_join_timeout": SAME,
    "result_expires result_failure_expires result_chord_expires": _EXPIRES,
    "result_backend_* result_exchange* result_persistent result_chord_retry_interval "
    "arangodb_* azureblockblob_* cache_* cassandra_* cosmosdbsql_* couchbase_* database_* "
    "elasticsearch_* gcs_* mongodb_* redis_* s3_*": _OTHER_STORE,
    "beat_cron_starting_deadline": Unlisted(
        "a deadline below 30 s counts as 30 s; with a longer one, celery-beat.check sends crontabs"
    ),
    (
        "beat_schedule_filename beat_sync_every beat_enable_remote_control beat_remote_control_*"
    ): Unlisted("no effect: flowctl's scheduler keeps the last runs in its database"),
    "worker_concurrency worker_disable_rate_limits worker_hijack_root_logger "
    "worker_log_format worker_log_datefmt worker_task_log_format worker_task_log_datefmt": SAME,
    "worker_pool": Unlisted(
        "executors replace the pool. With threads, gevent or eventlet, each executor runs "
        "worker_concurrency tasks at once: in greenlets if the application applies the monkey "
        "patches, and otherwise in threads. With prefork, each executor has a different seed "
        "for the random generators that the application has not seeded"
    ),
    "worker_pool_start_method": Unlisted(_SPAWN),
    "worker_autoscaler": Harmless("no effect; set `scale` of the processors"),
    "worker_max_tasks_per_child worker_max_memory_per_child": Unlisted(
        "executors are replaced as in Celery; an executor with a container or GPUs "
        "is not forked, and so imports the application again"
    ),
    "worker_prefetch_multiplier worker_disable_prefetch worker_eta_task_limit "
    "worker_enable_prefetch_count_reduction": Unlisted(
        "no effect: workers prefetch by the duration of the calls, "
        "and delayed calls wait in the database"
    ),
    "worker_soft_shutdown_timeout worker_enable_soft_shutdown_on_idle": Harmless(
        "no effect: a stopping worker finishes its calls; limit that with `agentd --drain-timeout`"
    ),
    (
        "worker_deduplicate_successful_tasks worker_cancel_long_running_tasks_on_connection_loss"
    ): Unlisted("no effect: a call that has ended is never run again, and a running one continues"),
    "worker_direct": (
        "no effect: workers have no queues; route to a queue, and set `host` of its processor"
    ),
    "worker_state_db": Unlisted("no effect: revocations are stored in flowctl's database"),
    "worker_enable_remote_control control_*": Unlisted(
        "no effect: revoke, ping and inspect are answered from flowctl's database"
    ),
    "worker_redirect_stdouts worker_redirect_stdouts_level": SAME,
    "worker_log_color": Unlisted("no effect: logs are recorded with their call"),
    "worker_agent worker_consumer worker_lost_wait worker_pool_* worker_proc_alive_timeout "
    "worker_timer*": Unlisted(_NO_WORKER),
}

TASK_OPTIONS = {
    "name typing max_retries default_retry_delay ignore_result store_errors_even_if_ignored "
    "store_eager_result serializer time_limit soft_time_limit track_started throws expires trail "
    "resultrepr_maxsize Request": SAME,
    "send_events": Unlisted(_EVENTS),
    "acks_late": _ACKS,
    "acks_on_failure_or_timeout acks_on_failure acks_on_timeout": _FAILED,
    "reject_on_worker_lost retry_on_worker_lost": _KILLED,
    "rate_limit": (
        "the limit applies to each worker and each queue separately; "
        "for one limit over all hosts, give the task `rate` in a recipe"
    ),
    "priority": SETTINGS["task_default_priority task_queue_max_priority"],
    "compression": _COMPRESSED,
    "Strategy": Unlisted("`apply` refuses a task with another strategy"),
}

COMMAND_OPTIONS = {
    "queues exclude-queues hostname pool concurrency autoscale include loglevel time-limit "
    "soft-time-limit max-tasks-per-child max-memory-per-child beat scheduler max-interval": SAME,
    "pool-start-method": Unlisted(_SPAWN),
    "uid gid umask": "no effect: the host gives each app a user; see its setting `app_users`",
    "purge": "no effect: waiting tasks run; remove them with `flowctl queue purge`",
    "logfile": Harmless("no effect; read the logs with `flowctl logs`"),
    "task-events": Harmless(_EVENTS),
    "detach pidfile executable statedb schedule schedule-filename optimization "
    "prefetch-multiplier disable-prefetch heartbeat-interval without-* "
    "remote-control": Unlisted(_NO_WORKER),
}
"""The options of `celery worker` and `celery beat`, without their leading dashes."""

SIGNALS = {
    "before_task_publish after_task_publish task_sent task_prerun task_postrun task_success "
    "task_retry task_failure task_internal_error import_modules user_preload_options "
    "task_revoked task_unknown setup_logging after_setup_logger after_setup_task_logger "
    "task_rejected worker_before_create_process worker_process_init worker_process_shutdown": SAME,
    (
        "celeryd_init celeryd_after_setup worker_init worker_ready worker_shutting_down "
        "worker_shutdown"
    ): Harmless(
        "sent for each processor on a host, or in each executor if these are not forked; "
        "make the handler safe to repeat"
    ),
    "task_received": Unlisted(
        "sent right before a task starts, not when a delayed one is published"
    ),
    "heartbeat_sent": "never sent; use /health of agentd for probes",
    "eventlet_pool_*": "never sent; use worker_process_init",
    "beat_init beat_embedded_init": "never sent, except beat_init to another beat_scheduler",
}

WITHOUT_DJANGO_TASKS = "django.tasks"
"""The feature whose warning does not apply to a network that has these tasks too."""
CHORDS = "chords with another result backend"
LIMITS_IN_THREADS = "time limits without processes"
FEATURES = {
    "another transport": (
        'senders do not reach flowctl; set broker_url = "flowctl://", '
        "or give --celery the command line that configures the application"
    ),
    "another application": (
        "its tasks go to its own broker, where flowctl does not run them; "
        'set its broker_url to "flowctl://" too, unless that broker keeps its workers'
    ),
    "queues in variables": (
        "a send fails if its queue is not applied; "
        "give --celery the worker's command line with all queues in -Q"
    ),
    "RedBeat without its own URL": (
        "it keeps its entries in the old broker; keep that Redis, and name it in redbeat_redis_url"
    ),
    CHORDS: 'after a crash, a callback can run twice or never; set result_backend = "flowctl://"',
    "another result backend": Harmless(
        'it works, but result_backend = "flowctl://" is faster, and needs no further server'
    ),
    LIMITS_IN_THREADS: (
        "Celery's pools threads and solo ignore them, but here they end the task; "
        "remove the limits that are too short"
    ),
    "bootsteps": (
        f"{_NO_WORKER}; start and stop such code in worker_process_init and worker_process_shutdown"
    ),
    "revoke or purge in tasks": (
        "purge raises RuntimeError, and so does revoke if the agent has an account; "
        "do it in a sender"
    ),
    "event receivers": _EVENTS,
    "redelivered": (
        "it is False when a task runs again after its worker or host has died; "
        "set at_most_once=True to prevent that run"
    ),
    "broadcast queues": (
        "sending to one raises ValueError, as a task runs once; send it to a queue for each host"
    ),
    "exchanges": (
        "sending raises ValueError unless exactly one queue is bound to the routing key; "
        "send the task to each queue"
    ),
    "queue arguments": (
        "only x-message-ttl has an effect; to limit the length of a queue, set `queue` in a recipe"
    ),
    "django-celery-results": (
        "no rows of TaskResult are written; if pages or code read them, "
        'keep result_backend = "django-db"'
    ),
    "extended results of pickled tasks": (
        "a task fails with EncodeError if result_serializer cannot encode its arguments; "
        'set result_serializer = "pickle", or turn off result_extended'
    ),
    "rpc results": 'replies need Celery\'s broker; set result_backend = "flowctl://"',
    "connections of kombu": (
        "with another URL than flowctl://, they reach a broker whose tasks flowctl does not run; "
        "use app.connection() for tasks"
    ),
    "queue lengths in Redis": (
        "flowctl's tasks are not in these lists; count them with queue_declare(passive=True) of a "
        "channel, and list them with inspect().reserved()"
    ),
    WITHOUT_DJANGO_TASKS: (
        "they and Celery's tasks can send each other only within one network; "
        "give both --celery and --django, or name both in one recipe"
    ),
}
"""In the order of the warnings: what can lose work comes first."""
STRATEGY = "the option Strategy"
LATE_SENDS = "sends in signals of a shutdown or fork"
REFUSED = {
    "RedBeat": (
        "the entries in Redis would not run; "
        "set beat_scheduler, or give --celery the command line of beat too; "
        'if you do not use it, set beat_scheduler = "celery.beat:PersistentScheduler"'
    ),
    STRATEGY: (
        "a task of celery-batches would get one message instead of a list; "
        "make it the task of an App with `batch`"
    ),
    LATE_SENDS: ("the sent tasks would be lost; send them from worker_ready or from a schedule"),
}
"""The features with which `apply` refuses an application."""
UNKNOWN = (
    "unknown to this version of flowctl; "
    "it has no effect if only Celery's worker or broker reads it"
)


def effect_of(name: str, table: Mapping[str, str]) -> str:
    """Return the text of a name in a table.

    >>> effect_of("task_routes", SETTINGS) == SAME, effect_of("worker_new", SETTINGS) == UNKNOWN
    (True, True)
    """
    for names, effect in table.items():
        if any(fnmatchcase(name, pattern) for pattern in names.split()):
            return effect
    return UNKNOWN
