"""The operations that every installation has, for the description of the API. Pure."""

from functools import cache
from typing import Any

from flowctl.model.calls.approvals import MAX_COMMENT
from flowctl.model.calls.run_queries import STATUS_NAMES
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import MAX_TERM
from flowctl.model.calls.wait_reasons import WaitKind
from flowctl.model.networks import webhooks
from flowctl.model.states import CallStatus
from flowctl.output.render.basics.kinds import KINDS
from flowctl.portable.tasks.tags import MAX_TAGS, NAME

Schema = dict[str, Any]

PROBLEM = {"$ref": "#/components/responses/problem"}
_ANY_JSON: Schema = {"application/json": {"schema": {}}}


def fixed_operations() -> dict[str, Schema]:
    """Return the operations that every installation has."""
    health = _read_operation(
        "health", "Check the server, the database and the broker", {"200": _json("They answer")}
    )
    text: Schema = {"description": "Prometheus text format", "content": {"text/plain": {}}}

    return {
        "/health": {"get": without_token(health)},
        "/metrics": {"get": _read_operation("metrics", "Metrics of the cluster", {"200": text})},
        **_of_webhooks(),
        **_of_runs(),
        **_of_calls(),
        **_of_approvals(),
        **_of_rollouts(),
        **_of_errors(),
        **_of_streams(),
        **_of_objects(),
    }


@cache
def query_parameters() -> dict[str, set[str]]:
    """Return the names in the query of each GET operation, by its ID."""
    operations = [path["get"] for path in fixed_operations().values() if "get" in path]
    return {
        operation["operationId"]: {
            parameter["name"] for parameter in operation["parameters"] if parameter["in"] == "query"
        }
        for operation in operations
    }


def without_token(operation: Schema) -> Schema:
    """Return an operation that needs no token."""
    return operation | {"security": []}


def _of_webhooks() -> dict[str, Schema]:
    responses = {
        "200": {"description": "The call is durable, or the request was a verification"},
        "401": problem("The signature is missing, wrong or too old"),
        "503": problem("The delivery was not accepted; send it again later"),
    }
    operation = _read_operation("deliver", "Deliver a request to a webhook", responses)
    body = {"description": "JSON, a form, text or bytes", "content": _ANY_JSON}
    return {
        webhooks.PATH + "{id}": {
            "parameters": [_path("id", "From `flowctl show socket NAME`", _ID)],
            "post": without_token(operation | {"requestBody": body}),
        }
    }


def _of_runs() -> dict[str, Schema]:
    runs = {
        "200": _json("The runs that were cancelled"),
        "202": _json("The same, but a worker did not confirm the cancellation"),
    }
    rows = _query("rows", _integer_up_to(1000), "Number of runs")

    return {
        "/v1/runs": {
            "get": _read_operation(
                "list_runs", "List runs", {"200": _LISTING}, *_RUN_FILTERS, rows
            ),
            "delete": _read_operation(
                "cancel_runs",
                "Cancel the runs with these tags",
                runs,
                _NETWORK,
                _TAG | {"required": True},
                _query("only_tagged", {"type": "boolean"}, "Cancel only the tagged calls"),
                _query("force", {"type": "boolean"}, "Also end other values of the tags"),
            ),
        },
        "/v1/runs/{id}/summary": {
            "parameters": [_path("id", "ID of a run, or of one of its calls", _ID)],
            "get": _read_operation(
                "summarize_run", "Show the status and progress of a run", {"200": _RUN_SUMMARY}
            ),
        },
        "/v1/find": {
            "get": _read_operation(
                "find_runs",
                "Find runs by tags and idempotency keys, and show where each is now",
                {"200": _LISTING},
                _NETWORK,
                _TAG | {"required": True},
                rows,
            )
        },
    }


def _of_calls() -> dict[str, Schema]:
    call = _path("id", "ID of a call", _ID)
    results = {"200": _json("The result"), "202": accepted_response("There is no result yet")}
    cancelled = {
        "204": {"description": "The call is cancelled: no worker will start it"},
        "202": accepted_response(
            "A worker did not confirm the cancellation and may still run the call"
        ),
    }

    return {
        "/v1/calls/{id}": {
            "parameters": [call],
            "get": _read_operation("show_call", "Show a call", {"200": _json("The call")}),
            "delete": _read_operation("cancel_call", "Cancel a call", cancelled),
        },
        "/v1/calls/{id}/result": {
            "parameters": [call],
            "get": _read_operation("get_result", "Get the result of a call", results),
        },
        "/v1/calls/{id}/values": {
            "parameters": [call],
            "get": _read_operation(
                "follow_values",
                "Follow the values of a stream (server-sent events)",
                {"200": VALUES, "204": {"description": "Last-Event-ID is that of the last event"}},
                LAST_VALUE,
            ),
        },
    }


def _comment_body() -> Schema:
    comment = {"comment": _TEXT | {"maxLength": MAX_COMMENT}}
    schema = {"type": "object", "properties": comment, "additionalProperties": False}
    return {"requestBody": {"content": {"application/json": {"schema": schema}}}}


def _of_rollouts() -> dict[str, Schema]:
    name = _TEXT | {"pattern": "^[A-Za-z][A-Za-z0-9_-]{0,62}(@[0-9]{1,9})?$"}
    responses = {"200": _json("The rollout"), "409": problem("It has ended the other way")}
    return {
        f"/v1/rollouts/{{name}}/{verb}": {
            "parameters": [_path("name", "A network, or its rollout, as NETWORK@VERSION", name)],
            "post": _read_operation(f"{verb}_rollout", summary, responses) | _comment_body(),
        }
        for verb, summary in (("promote", "Promote a canary"), ("abort", "Withdraw a canary"))
    }


def _of_approvals() -> dict[str, Schema]:
    responses = {
        "204": {"description": "The decision is recorded"},
        "409": problem("The call waits for no decision"),
    }
    return {
        f"/v1/approvals/{{id}}/{verb}": {
            "parameters": [_path("id", "ID of a call that waits for a decision", _ID)],
            "post": _read_operation(f"{verb}_call", f"{verb.capitalize()} a call", responses)
            | _comment_body(),
        }
        for verb in ("approve", "reject")
    }


def _of_errors() -> dict[str, Schema]:
    operation = _read_operation(
        "explain_errors",
        "Show what failed calls have in common",
        {"200": _json("The explanations, as `flowctl errors explain -o json` prints them")},
        _NETWORK,
        _query("processor", _TEXT, "Only errors of this processor"),
        _query("socket", _TEXT, "Only errors of this socket"),
        _query("type", _TEXT, "Only this exception, such as KeyError"),
        _query("since", _TIME, f"Start time{_TIME_FORMATS}"),
        _query("before", _TIME, f"End time{_TIME_FORMATS}"),
        _TAG,
        _RAN_BY,
    )
    return {"/v1/errors/explain": {"get": operation}}


def _of_streams() -> dict[str, Schema]:
    # Without a schema: some tools apply it to each event, others to the whole text.
    stream: Schema = {"text/event-stream": {}}
    return {
        "/v1/logs": {
            "get": _read_operation(
                "show_logs",
                "Show the logs of all hosts",
                {"200": _LISTING},
                _NETWORK,
                _query("name", _array_of(_TEXT), "Only of these processors or agents"),
                _query("since", _TIME, f"Start time{_TIME_FORMATS}"),
                _query("until", _TIME, f"End time{_TIME_FORMATS}"),
                _query(
                    "grep",
                    _TEXT | {"format": "regex"},
                    "Only lines that match this regular expression",
                ),
                _query("limit", _integer_up_to(10_000), "Number of lines"),
                _TAG,
            )
        },
        "/v1/events/stream": {
            "get": _read_operation(
                "follow_events",
                "Follow events (server-sent events)",
                {
                    "200": {
                        "description": "A stream without end; "
                        "`data` of each event is a JSON object",
                        "content": stream,
                    }
                },
                _NETWORK,
                _query("channel", _array_of(_TEXT), "Only these channels, such as price.log"),
                _query("processor", _TEXT, "Only events of this processor"),
                header("Last-Event-ID", "Continue after this event"),
            )
        },
    }


def _of_objects() -> dict[str, Schema]:
    name = _path("name", "Name of an object, such as price.total")
    kind = _path(
        "kind",
        "Kind of objects",
        {"type": "string", "enum": [names[0] for names in KINDS.values()]},
    )
    # Runs have a separate operation, because their statuses are not those of calls.
    listed_kinds = [names[0] for name, names in KINDS.items() if name != "run"]
    listed_kind = _path("kind", "Kind of objects", {"type": "string", "enum": listed_kinds})
    statuses = {"type": "string", "enum": [str(status) for status in CallStatus]}

    return {
        "/v1/queues/{name}/messages": {
            "parameters": [name],
            "get": _read_operation(
                "peek_queue",
                "Show the oldest messages of a queue",
                {"200": _LISTING},
                _NETWORK,
                _query("limit", _integer_up_to(1000), "Number of messages"),
            ),
        },
        "/v1/{kind}": {
            "parameters": [listed_kind],
            "get": _read_operation(
                "list_objects",
                "List objects",
                {"200": _LISTING},
                _NETWORK,
                _query("page", _integer_up_to(1_000_000), "calls, approvals, schedules: page"),
                _query("rows", _integer_up_to(1000), "calls, events, changes, versions: rows"),
                _query("status", _array_of(statuses), "calls: only with one of these statuses"),
                _query("since", _TIME, f"calls: only since this time{_TIME_FORMATS}"),
                _query("before", _TIME, f"calls: only before this time{_TIME_FORMATS}"),
                _query("run", _TEXT, "calls: only of this run"),
                _query("ascending", _TEXT, "calls: with any value, the oldest come first"),
                _query("socket", _TEXT, "calls, schedules: only of this socket"),
                _query("agent", _TEXT, "deployments, workers: only on this agent"),
                _query("processor", _TEXT, "Only objects of this processor"),
                _TAG,
                _RAN_BY,
            ),
        },
        "/v1/{kind}/{name}": {
            "parameters": [kind, name],
            "get": _read_operation(
                "show_object",
                "Show an object",
                {"200": _json("The object, as `flowctl show -o json` prints it")},
                _NETWORK,
                _query("rows", _integer_up_to(1000), "versions of a network: rows"),
            ),
        },
    }


def _read_operation(name: str, summary: str, responses: Schema, *parameters: Schema) -> Schema:
    """Return an operation of any method; the caller adds its `requestBody`, if it has one."""
    return {
        "operationId": name,
        "summary": summary,
        "parameters": list(parameters),
        "responses": {**responses, "default": PROBLEM},
    }


def _json(description: str) -> Schema:
    return {"description": description, "content": _ANY_JSON}


def problem(description: str) -> Schema:
    """Return the response for an error."""
    schema = {"$ref": "#/components/schemas/Problem"}
    return {"description": description, "content": {"application/problem+json": {"schema": schema}}}


def accepted_response(description: str) -> Schema:
    """Return the response that names the address of a later result."""
    return {
        "description": description,
        "headers": {
            "Location": {"schema": {"type": "string"}, "description": "Address of the result"}
        },
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Accepted"}}},
    }


def _path(name: str, description: str, schema: Schema | None = None) -> Schema:
    return {
        "name": name,
        "in": "path",
        "required": True,
        "description": description,
        "schema": schema or {"type": "string"},
    }


def _query(name: str, schema: Schema, description: str) -> Schema:
    return {"name": name, "in": "query", "description": description, "schema": schema}


def header(name: str, description: str, **constraints: object) -> Schema:
    """Return an optional header of a request."""
    schema = {"type": "string", **constraints}
    return {"name": name, "in": "header", "description": description, "schema": schema}


def _object_of(**properties: Schema) -> Schema:
    return {"type": "object", "properties": properties, "required": [*properties]}


def _map_of(schema: Schema) -> Schema:
    return {"type": "object", "additionalProperties": schema}


def _array_of(schema: Schema) -> Schema:
    return {"type": "array", "items": schema}


def _integer_up_to(most: int) -> Schema:
    return {"type": "integer", "minimum": 1, "maximum": most}


_TEXT: Schema = {"type": "string"}
_ID = _TEXT | {"pattern": "^[0-9a-f]{32}$"}
_SECONDS = "[0-9]{1,9}([.][0-9]+)?"
_AGE = "[0-9]{1,4}([.][0-9]+)?[smhd]"
_CLOCK = "([01][0-9]|2[0-3]):[0-5][0-9]"
_DATE = "20[0-9]{2}-(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])"
_TIME: Schema = {
    "type": "string",
    "pattern": f"^(|{_SECONDS}|{_AGE}|{_CLOCK}|{_DATE}(T{_CLOCK})?)$",
}
_TIME_FORMATS = (
    ": 10m (ago), 90 (seconds ago), 14:00 or 2026-11-05T14:00 (of the server's time zone)"
)
_NETWORK = _query("network", _TEXT, "Only objects of this network")
_TAG = _query(
    "tag",
    _array_of(_TEXT | {"minLength": 1, "maxLength": MAX_TERM}) | {"maxItems": MAX_TAGS},
    "Only of runs with all these tags, such as order=4711; a value alone matches any tag or key",
)
_RAN_BY = _query(
    "ran_by",
    _TEXT | {"pattern": "^(([A-Za-z][A-Za-z0-9_-]*/)?[A-Za-z][A-Za-z0-9_-]*@[1-9][0-9]{0,8})?$"},
    "Only what this version ran, as NETWORK/PROCESSOR@VERSION",
)
_RUN_FILTERS = (
    _NETWORK,
    _TAG,
    _RAN_BY,
    _query("status", _array_of(_TEXT | {"enum": [*STATUS_NAMES]}), "Only with one of these"),
    _query(
        "waits",
        _array_of(_TEXT | {"enum": [str(kind) for kind in WaitKind]}),
        "Only runs that wait for one of these",
    ),
    _query("socket", _TEXT, "Only runs that began with this task"),
    _query("since", _TIME, f"Only runs that began since{_TIME_FORMATS}"),
    _query("before", _TIME, f"Only runs that began before{_TIME_FORMATS}"),
)
_LISTING: Schema = {
    "description": "The objects, as `flowctl ls -o json` prints them",
    "headers": {
        "Flowctl-Warning": {
            "description": "Only if objects are missing: which, and how to get them",
            "schema": {"type": "string"},
        }
    },
    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Listing"}}},
}
_COUNT: Schema = {"type": "integer", "minimum": 0}
_RUN_SUMMARY: Schema = {
    "description": "`waiting` counts calls by their status, and `parts` by their first socket",
    "content": {
        "application/json": {
            "schema": _object_of(
                id=_ID,
                status=_TEXT | {"enum": [str(status) for status in RunStatus]},
                has_ended={"type": "boolean"},
                reason=_TEXT,
                waiting=_map_of(_COUNT),
                finished=_COUNT,
                failed=_COUNT,
                caught=_COUNT,
                cancelled=_COUNT,
                omitted=_COUNT,
                parts=_map_of(_object_of(done=_COUNT, total=_COUNT, failed=_COUNT)),
            )
        }
    },
}


VALUES: Schema = {
    "description": "One event per value: `id` is its position, `data` its JSON"
    " (event `bytes`: a Base64 string)."
    " The last event is `end` with the result, `failed` with the failure, "
    "or `problem` if the server cannot continue",
    "content": {"text/event-stream": {}},
}
SENT_TAGS = _query(
    "tag",
    _array_of(_TEXT | {"pattern": f"^{NAME}=[ -~]{{1,200}}$"}) | {"maxItems": MAX_TAGS - 1},
    "Tag of the run, such as order=4711",
)
LAST_VALUE = header(
    "Last-Event-ID", "Continue after the value with this id", pattern="^[0-9]{1,9}$"
)
