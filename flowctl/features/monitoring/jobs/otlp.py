"""Exports calls as OpenTelemetry spans, as OTLP over HTTP in JSON.

This is an adaptor of the event stream: workers do not take part in it, and what the collector does
not accept in time is sent later, or counted as dropped.

The ID of a span follows from that of its call, so a span that is sent twice is the same one, and
the parent of each call is known without asking for it.
"""

import gzip
import logging
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from os import environ
from typing import Any
from urllib.parse import unquote, urlsplit

import msgspec
lazy import requests

from flowctl.base.config import tls
from flowctl.errors import Unavailable
from flowctl.features.monitoring.jobs.event_sinks import reason_of
from flowctl.model.states import CallStatus
from flowctl.portable.tasks.derived_ids import derived_id, span_id, trace_of

log = logging.getLogger(__name__)

MOST_SPANS = 2000
"""Spans in one request."""
_PREFIX = "OTEL_EXPORTER_OTLP_"
_CONSUMER = 5
"""The kind of a span, as OTLP numbers it."""
_ERROR = 2
"""The status of a failed span, as OTLP numbers it."""
_REJECTED = frozenset({400, 413, 422})
"""The collector will never accept these spans."""

Span = dict[str, Any]


def adaptors(variables: Mapping[str, str]) -> tuple[str, ...]:
    """Return the adaptor URL that OpenTelemetry's variables demand; none without an endpoint.

    They are often set for all programs of a host. So the scheduler also runs if it cannot use them.
    """
    endpoint = variables.get(f"{_PREFIX}TRACES_ENDPOINT", "")
    if not endpoint and (base := variables.get(f"{_PREFIX}ENDPOINT", "")):
        endpoint = f"{base.rstrip('/')}/v1/traces"
    is_off = variables.get("OTEL_SDK_DISABLED", "").lower() == "true"
    if not endpoint or is_off or variables.get("OTEL_TRACES_EXPORTER", "otlp") != "otlp":
        return ()
    if why := _obstacle(endpoint, variables):
        log.warning("no traces are exported: %s%s", _PREFIX, why)
        return ()
    # After `#`, the URL of an adaptor selects its events: here those of calls.
    return (f"otlp+{endpoint}#task",)


def _obstacle(endpoint: str, variables: Mapping[str, str]) -> str:
    """Return the end of an unusable variable's name, with the reason; empty if there is none."""
    if urlsplit(endpoint).scheme not in ("http", "https"):
        shown = endpoint.rpartition("@")[2]  # without a password
        return f'ENDPOINT: "{shown}" is not a URL such as http://localhost:4318'
    if _exporter_option("PROTOCOL", variables) == "grpc":
        return "PROTOCOL: use http/json and the HTTP port of the collector, usually 4318, not gRPC"
    timeout = _exporter_option("TIMEOUT", variables)
    if timeout and not (timeout.isdecimal() and int(timeout)):
        return f'TIMEOUT: "{timeout}" is not a number of milliseconds, such as 10000'
    return ""


def export(url: str, documents: Sequence[dict[str, Any]]) -> None:
    """Send the calls among these documents to the URL after `otlp+`.

    Raises:
        Unavailable: the collector does not accept them now.
    """
    ended = [document for document in documents if document["action"] == "postrun"]
    spans = [(document, span) for document in ended if (span := span_of(document))]
    for start in range(0, len(spans), MOST_SPANS):
        _post_spans(url.removeprefix("otlp+"), spans[start : start + MOST_SPANS])


def span_of(document: Mapping[str, Any]) -> Span | None:
    """Return the span of an attempt at a call, or None if its trace is not sampled."""
    call = document["name"]
    run = document["run"]
    attempt = document["attempt"]

    trace_id, parent, is_sampled = trace_of(run, document.get("traceparent", ""))
    if not is_sampled:
        return None

    if document["parent"]:
        parent = span_id(document["parent"])
    # The last attempt gets the span ID of the call, which its children name as their parent.
    is_repeated = document["status"] == CallStatus.RETRYING
    ended = _nanoseconds(document["at"])

    span: Span = {
        "traceId": trace_id,
        "spanId": span_id(derived_id(call, str(attempt)) if is_repeated else call),
        "parentSpanId": parent,
        "name": document["socket"],
        "kind": _CONSUMER,
        "startTimeUnixNano": str(ended - round(document["duration"] * 1e9)),
        "endTimeUnixNano": str(ended),
        "attributes": _as_attributes(
            {
                "flowctl.call": call,
                "flowctl.run": run,
                "flowctl.attempt": attempt,
                "flowctl.status": document["status"],
                "flowctl.plug": document["plug"],
                "flowctl.worker": document["worker"],
                "host.name": document["agent"],
            }
        ),
    }

    if state := document.get("tracestate"):
        span["traceState"] = state
    if document["status"] != CallStatus.FINISHED:
        span["status"] = {"code": _ERROR, "message": document["error"]}
    return span


def _nanoseconds(text: str) -> int:
    moment = datetime.fromisoformat(text)
    return int(moment.replace(microsecond=0).timestamp()) * 10**9 + moment.microsecond * 1000


def _as_attributes(values: Mapping[str, object]) -> list[dict[str, object]]:
    return [
        {"key": key, "value": {"intValue" if isinstance(value, int) else "stringValue": str(value)}}
        for key, value in values.items()
        if value != ""
    ]


def _request_body(spans: Sequence[tuple[Mapping[str, Any], Span]]) -> dict[str, object]:
    """Return the body of a request: each processor is a service."""
    groups: dict[tuple[str, str], list[Span]] = {}
    for document, span in spans:
        groups.setdefault((document["network"], document["processor"]), []).append(span)

    common = dict(_pairs(environ.get("OTEL_RESOURCE_ATTRIBUTES", "")))
    if name := environ.get("OTEL_SERVICE_NAME"):
        common["service.name"] = name

    resources = []
    for (network, processor), group in groups.items():
        service = {"service.namespace": network, "service.name": processor} | common
        resources.append(
            {
                "resource": {"attributes": _as_attributes(service)},
                "scopeSpans": [{"scope": {"name": "flowctl"}, "spans": group}],
            }
        )

    return {"resourceSpans": resources}


def _pairs(text: str) -> Iterator[tuple[str, str]]:
    """Yield the pairs of a variable.

    >>> list(_pairs("api-key=a%20b, team=flow"))
    [('api-key', 'a b'), ('team', 'flow')]
    """
    for part in filter(None, text.split(",")):
        key, _, value = part.partition("=")
        yield unquote(key.strip()), unquote(value.strip())


def _exporter_option(name: str, variables: Mapping[str, str] = environ) -> str:
    """Return OTEL_EXPORTER_OTLP_TRACES_NAME, or else OTEL_EXPORTER_OTLP_NAME."""
    return variables.get(f"{_PREFIX}TRACES_{name}") or variables.get(f"{_PREFIX}{name}", "")


def _post_spans(endpoint: str, spans: Sequence[tuple[Mapping[str, Any], Span]]) -> None:
    body = msgspec.json.encode(_request_body(spans))
    headers = dict(_pairs(_exporter_option("HEADERS"))) | {"Content-Type": "application/json"}
    if _exporter_option("COMPRESSION") == "gzip":
        body = gzip.compress(body, 1)
        headers["Content-Encoding"] = "gzip"
    client = _exporter_option("CLIENT_CERTIFICATE"), _exporter_option("CLIENT_KEY")
    session = requests.Session()
    if authority := _exporter_option("CERTIFICATE"):
        tls.allow_in_session(session)
    try:
        answer = session.post(
            endpoint,
            data=body,
            headers=headers,
            timeout=int(_exporter_option("TIMEOUT") or 10_000) / 1000,
            verify=authority or True,
            cert=client if all(client) else None,
            allow_redirects=False,
        )
    except requests.RequestException as error:
        raise Unavailable(f"cannot send traces: {reason_of(error)}") from None
    except OSError as error:  # a file with a certificate
        raise Unavailable(f"cannot send traces: {error}") from error
    finally:
        session.close()
    if answer.status_code in _REJECTED:
        log.warning(
            "the collector rejected %d spans with status %d", len(spans), answer.status_code
        )
    elif not answer.ok or answer.is_redirect:
        raise Unavailable(f"cannot send traces: the collector answers {answer.status_code}")
