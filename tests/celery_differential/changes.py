"""A changed value for each setting and option that is listed as working in Celery.

A *profile* is one configuration of the application in `effects.py`. Changes that would hide each
other's effect are in different profiles. `UNCHANGED` shows what happens without them.
"""

from typing import Any, NamedTuple

from kombu import Exchange, Queue


class Profile(NamedTuple):
    """Changes that run together."""

    settings: dict[str, Any]
    lines: list[dict[str, str]]
    """The options of each worker; with `max-interval`, those of beat."""
    task_options: dict[str, tuple[str, Any]]
    """Each with the task that gets it."""
    needs: dict[str, Any]
    """Further settings, which other profiles test."""

    @property
    def names(self) -> list[str]:
        """Those of its changes: settings, `--option` and `Task.option`."""
        options = [f"--{name}" for line in self.lines for name in line]
        of_tasks = [f"Task.{name}" for name in self.task_options]
        return list(dict.fromkeys([*self.settings, *options, *of_tasks]))


_SCHEDULE = {"tick": {"task": "tick", "schedule": 2}}
_SCHEDULER = "effects:NotingScheduler"
UNCHANGED = "unchanged"
PROFILES = {
    UNCHANGED: Profile({}, [{}], {}, {"task_default_queue": "celery"}),
    "first": Profile(
        settings={
            "accept_content": ["json", "pickle"],
            "beat_max_loop_interval": 3,
            "beat_scheduler": _SCHEDULER,
            "broker_pool_acquire_timeout": 0.1,
            "broker_pool_limit": 3,
            "imports": ["of_imports"],
            "include": ["of_include"],
            "result_cache_max": 10,
            "result_chord_join_timeout": 33.0,
            "result_extended": True,
            "task_allow_error_cb_on_chord_header": True,
            "task_annotations": {"echo": {"colour": "red"}},
            "task_default_exchange": "work",
            "task_default_exchange_type": "topic",
            "task_default_rate_limit": "1/s",
            "task_default_routing_key": "work.all",
            "task_inherit_parent_priority": True,
            "task_publish_retry_policy": {"max_retries": 1, "interval_start": 0},
            "task_queues": [Queue("first"), Queue("mail", Exchange("post"), "letters")],
            "task_remote_tracebacks": True,
            "task_repr_maxlevels": 1,
            "task_routes": {"routed": {"queue": "mail"}},
            "task_serializer": "pickle",
            "task_soft_time_limit": 4,
            "task_store_eager_result": True,
            "task_time_limit": 6,
            "task_track_started": True,
            "timezone": "Asia/Kolkata",
            "worker_log_datefmt": "in %Y",
            "worker_log_format": "%(asctime)s %(levelname)s %(message)s",
            "worker_redirect_stdouts_level": "ERROR",
            "worker_task_log_datefmt": "of %Y",
            "worker_task_log_format": "%(asctime)s %(task_name)s %(message)s",
        },
        lines=[
            {"autoscale": "1,1", "beat": "", "queues": "first,mail,undeclared-first"},
            {"max-memory-per-child": "1", "queues": "spare-first"},
        ],
        task_options={},
        needs={},
    ),
    "second": Profile(
        settings={
            "beat_schedule": _SCHEDULE,
            "enable_utc": False,
            "result_accept_content": ["pickle"],
            "result_serializer": "pickle",
            "task_create_missing_queues": False,
            "task_default_queue": "second",
            "task_eager_propagates": True,
            "task_ignore_result": True,
            "task_publish_retry": False,
            "task_store_errors_even_if_ignored": True,
            "worker_concurrency": 1,
            "worker_disable_rate_limits": True,
            "worker_hijack_root_logger": False,
            "worker_redirect_stdouts": False,
        },
        lines=[{"exclude-queues": "spare-second"}, {"max-interval": "2", "scheduler": _SCHEDULER}],
        task_options={},
        needs={},
    ),
    "third": Profile(
        settings={},
        lines=[
            {
                "concurrency": "1",
                "hostname": "mailer@%h",
                "include": "of_option",
                "loglevel": "DEBUG",
                "queues": "third",
                "soft-time-limit": "4",
                "time-limit": "6",
            },
            {"pool": "threads", "queues": "undeclared-third"},
            {"concurrency": "1", "max-tasks-per-child": "1", "queues": "spare-third"},
        ],
        task_options={
            "Request": ("routed", "effects:NotingRequest"),
            "default_retry_delay": ("retry_later", 0.1),
            "expires": ("perishable", 0.01),
            "ignore_result": ("quiet", True),
            "max_retries": ("retry_always", 1),
            "name": ("named", "renamed"),
            "resultrepr_maxsize": ("verbose", 5),
            "serializer": ("type_of", "pickle"),
            "soft_time_limit": ("nap", 0.5),
            "store_eager_result": ("echo", True),
            "store_errors_even_if_ignored": ("fail_quietly", True),
            "throws": ("fail", (ValueError,)),
            "time_limit": ("stubborn_nap", 1),
            "track_started": ("own_state", True),
            "trail": ("spawn", False),
            "typing": ("named", False),
        },
        needs={"accept_content": ["json", "pickle"]},
    ),
}
IN_EVERY_PROFILE = ("broker_transport", "result_backend")
"""No task reaches flowctl or has a result without them."""
