"""The settings with which all fields are compared; `changes.py` tests the effect of each."""

from typing import Any

POOLS: dict[str, dict[str, Any]] = {
    "prefork": {
        "worker_concurrency": 1,
        "accept_content": ["json", "pickle"],
        "result_accept_content": ["json"],
        "imports": ["imported"],
        "task_queues": {"celery": {}, "mail": {"exchange": "mail", "routing_key": "mail"}},
        "task_routes": {"last": {"queue": "mail"}},
        "task_time_limit": 900,
        "task_default_rate_limit": "1000/s",
        "task_remote_tracebacks": True,
        "worker_log_format": "%(levelname)s %(message)s",
        "worker_task_log_format": "%(task_name)s %(message)s",
    },
    "threads": {
        "worker_concurrency": 2,
        "accept_content": ["pickle"],
        "include": ["imported"],
        "task_serializer": "pickle",
        "result_serializer": "pickle",
        "result_extended": True,
        "result_cache_max": 10,
        "result_chord_join_timeout": 30.0,
        "task_allow_error_cb_on_chord_header": True,
        "task_soft_time_limit": 800,
        "task_track_started": True,
        "task_store_errors_even_if_ignored": True,
        "task_inherit_parent_priority": True,
        "task_default_queue": "jobs",
        "task_default_exchange": "work",
        "task_default_exchange_type": "topic",
        "task_default_routing_key": "jobs.all",
        "task_default_priority": 2,
        "task_annotations": {"first": {"resultrepr_maxsize": 5}},
        "timezone": "Asia/Kolkata",
        "worker_disable_rate_limits": True,
        "worker_redirect_stdouts_level": "INFO",
    },
    "solo": {
        "worker_concurrency": 1,
        "enable_utc": False,
        "task_default_queue": "single",
        "task_create_missing_queues": False,
        "task_ignore_result": True,
        "worker_hijack_root_logger": False,
        "worker_redirect_stdouts": False,
    },
}
"""Those of each comparison, by its `worker_pool`."""
ON_FLOWCTL = {"broker_transport": "flowctl.celery:Transport", "result_backend": "flowctl://"}
