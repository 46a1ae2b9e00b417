"""Suggestions for unknown keys: terms of other tools, and keys in the wrong place."""

import re
from collections.abc import Iterator
from functools import cache

from flowctl.recipe.syntax.kinds import Forms, Kind, ListOf, MapOf, RecordKind, Variants
from flowctl.recipe.syntax.schema import RECIPE

# Terms of Celery, Airflow, docker compose, Kubernetes, cron and systemd.
_POLICIES = {
    "timeout": "time_limit soft_time_limit execution_timeout active_deadline_seconds"
    " dagrun_timeout runtime_max_sec timeout_sec",
    "retry": "retries max_retries backoff_limit max_attempts attempts restart restart_policy"
    " autoretry_for",
    "retry: {backoff: ...}": "retry_delay retry_backoff default_retry_delay retry_interval"
    " restart_sec",
    "retry: {cap: ...}": "max_retry_delay retry_backoff_max",
    "rate": "rate_limit throttle",
}
_WORDS = {
    "a flowctl recipe": {
        "network": "name namespace project dag dag_id app",
        "processors": "services tasks operators jobs workers containers functions steps",
        "plugs": "links edges connections pipes dependencies depends_on routes",
        "agents": "hosts machines servers",
        "version": "api_version apiversion schema_version",
        "deployments": "placements pods",
    },
    "a processor": {
        "concurrency": "cpu cores slots replicas instances parallelism worker_concurrency"
        " max_active_tasks processes threads workers pool pool_size",
        "source: {command: ...}": "cmd entrypoint run script exec_start bash_command args",
        "source: {code: ...}": "code",
        "source: {project: ...}": "project build context",
        "source: {extras: ...}": "extras",
        "source: {groups: ...}": "groups",
        "python": "python_version requires_python interpreter",
        "env_file": "dotenv envfile env_files environment_file",
        "env": "environment env_vars envs variables",
        **_POLICIES,
        "container": "image docker docker_image container_image podman",
        "memory": "mem mem_limit memory_limit memory_max max_memory",
        "resources": "requests reservations deploy",
        "resources: {memory: ...}": "mem_reservation memory_reservation memory_request",
        "resources: {gpu: ...}": "gpu gpus num_gpus devices accelerators",
        "host": "node node_name hostname agent server machine",
        "labels": "node_selector selector constraints tags affinity",
        "requirements": "dependencies packages pip requires install_requires",
        "scale": "autoscale autoscaling autoscaler hpa",
        "calls_per_executor": "max_inputs max_concurrent_inputs max_async_tasks calls_per_process",
        "fork_executors": "fork prefork preload preload_app",
        "replace_after: {calls: ...}": "max_tasks_per_child max_requests",
        "replace_after: {memory: ...}": "max_memory_per_child",
        "idle_after": "idle_timeout scale_to_zero scale_to_zero_after stop_when_idle",
        "scale: {min: ...}": "min_replicas min_cpus min_concurrency",
        "scale: {max: ...}": "max_replicas max_cpus max_concurrency",
        "sockets": "entries functions tasks methods inputs entrypoints",
        "enabled": "active disabled suspend suspended",
        "description": "doc doc_md comment desc title",
        "plugs": "depends_on upstream downstream links feeds",
        "track": "store_results ignore_result result_backend track_started",
    },
    "a container": {
        "image": "name image_name repository",
        "pull": "pull_policy image_pull_policy always_pull force_pull",
        "credentials": "auth login registry_auth password secret image_pull_secrets",
        "volumes": "mounts binds volume volume_mounts",
        "network": "network_mode net networks",
        "user": "run_as run_as_user uid",
        "entrypoint": "command cmd",
    },
    "a socket": {
        **_POLICIES,
        "task": "function func python_callable callable handler method target",
        "every": "interval schedule_interval repeat frequency on_unit_active_sec",
        "cron": "schedule crontab cron_expression on_calendar",
        "at": "eta start_date run_at date when start_at",
        "payload": "args kwargs arguments_json data input op_kwargs op_args body value params",
        "timezone": "tz time_zone",
        "catchup": "backfill misfire missed coalesce starting_deadline_seconds persistent",
        "overlap": "concurrency_policy max_active_runs max_instances overlap_policy",
        "paused": "suspend suspended is_paused_upon_creation disabled",
        "queue: {ttl: ...}": "expires expiration ttl message_ttl",
        "queue: {max_length: ...}": "max_length maxsize max_size",
        "wait": "trigger_rule",
        "priority": "priority_weight prio",
        "batch: {size: ...}": "batch_size max_batch_size batched flush_every",
    },
    "a plug": {
        "from": "source src upstream sender",
        "to": "target dest destination downstream sink",
        "on": "event when trigger condition",
        "argument": "arg parameter param",
    },
    "retries": {
        "max": "attempts max_attempts max_retries count retries limit",
        "backoff": "delay interval retry_delay wait countdown interval_start",
        "cap": "max_delay max_interval interval_max retry_backoff_max max_backoff",
        "on": "exceptions errors autoretry_for retry_on",
    },
    "autoscaling": {
        "min": "min_replicas minimum",
        "max": "max_replicas maximum replicas",
        "queue": "threshold metric length",
        "cooldown": "stabilization_window_seconds cool_down delay",
    },
    "a rate limit": {"calls": "limit count rate max", "per": "period interval window"},
    "batches": {
        "size": "max max_size max_batch_size count length flush_every",
        "wait": "timeout wait_ms max_wait batch_wait_timeout_s flush_interval",
    },
    "a limit by a field": {
        "by": "key partition field expression",
        "concurrency": "limit max max_runs parallelism",
        "name": "scope group",
    },
    "a canary": {"share": "percent percentage weight", "within": "timeout deadline duration"},
    "fairness by a field": {"by": "key partition field fairness_key"},
    "a debounce": {"by": "key partition field", "wait": "period delay", "max": "timeout max_delay"},
    "what each executor reserves": {
        "memory": "mem ram size",
        "gpu": "gpus num_gpus count devices",
    },
    "limits of a queue": {
        "ttl": "expires message_ttl x_message_ttl expiration timeout",
        "max_length": "maxsize max_size x_max_length length limit size",
    },
    "an agent": {
        "slots": "cpu cores concurrency capacity",
        "hostname": "host address ip",
        "labels": "tags node_labels",
    },
}
"""By the `title` of a record: each key of flowctl, with the words that users may write for it."""
_USER_WORDS = ("run_as", "user", "run_as_user", "runas", "username")
_USER_HINT = "remove it: each app gets a user of its own, unless `app_users` of the host names one"
_MEANT = {
    title: {word: key for key, words in known.items() for word in words.split()}
    for title, known in _WORDS.items()
}


def meaning_of(record: RecordKind, name: str) -> str:
    """Return a suggestion for an unknown key: the key for another tool's term, or the right place.

    >>> meaning_of(RECIPE, "services"), meaning_of(RECIPE, "cron")
    ('did you mean "processors"?', '"cron" belongs in processors.NAME.sockets.NAME')
    """
    word = re.sub(r"(?<=[a-z])(?=[A-Z])|-", "_", name).lower()
    if word in _USER_WORDS and record.title in ("a flowctl recipe", "a processor"):
        return _USER_HINT
    if known := _MEANT.get(record.title, {}).get(word):
        return f'did you mean "{known}"?'
    if places := _record_of_each_key().get(name):
        return f'"{name}" belongs in {places}'
    return ""


@cache
def _record_of_each_key() -> dict[str, str]:
    """Return the place of each key that occurs in only one kind of record, or also inside it."""
    paths_by_key: dict[str, dict[str, str]] = {}
    for title, name, path in _keys(RECIPE, ""):
        paths_by_key.setdefault(name, {}).setdefault(title, path)
    outermost = {name: min(at.values(), key=len) for name, at in paths_by_key.items()}
    return {
        name: outer
        for name, outer in outermost.items()
        if all(f"{place}.".startswith(f"{outer}.") for place in paths_by_key[name].values())
    }


def _keys(kind: Kind, path: str) -> Iterator[tuple[str, str, str]]:
    """Yield the title of the record, the name and the path of all keys."""
    match kind:
        case RecordKind():
            for key in kind.keys:
                yield kind.title, key.name, path
                yield from _keys(key.kind, f"{path}.{key.name}".lstrip("."))
        case MapOf():
            yield from _keys(kind.value, f"{path}.NAME")
        case ListOf():
            yield from _keys(kind.item, f"{path}[]")
        case Forms():
            yield from _keys(kind.long, path)
        case Variants():
            for _, record in kind.records:
                yield from _keys(record, path)
        case _:
            pass
