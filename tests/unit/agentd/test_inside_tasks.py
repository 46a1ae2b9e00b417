"""What surrounds a function in its executor: hooks, sends, `logging`, Sentry and OpenTelemetry."""

import gzip
import json
import site
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from flowctl.features.monitoring.jobs.otlp import span_of
from tests.support.inbox import TIMEOUT
from tests.unit.executors import Bench, printed_text

HEAD = "import asyncio, logging, os\nfrom flowctl import App, Retry\napp = App('shop')\n"
PLACE = {"network": "shop", "processor": "tasks", "home": "shop", "prefix": ""}
HOOKS = """
@app.on_start
async def start():
    app.loop = asyncio.get_running_loop()

@app.on_stop
async def stop():
    print("stopped", app.loop is asyncio.get_running_loop())

@app.on_stop
def broken_stop():
    1 / 0

@app.around_call
def outer(context):
    print("outer", context.call_id)
    try:
        yield
    except KeyError:
        raise Retry(after="2s")
    finally:
        print("/outer")

@app.around_call
async def inner(context):
    print("inner")
    try:
        yield
    except Exception:
        print("caught")

@app.task
def plain(key: str) -> int:
    return {"a": 1}[key]

@app.task
async def coroutine(key: str) -> int:
    assert app.loop is asyncio.get_running_loop()
    return plain(key)

@app.task
def generator(key: str):
    yield plain(key)

@app.task
async def async_generator(key: str):
    yield plain(key)
"""


def output_until_exit(bench: Bench) -> str:
    bench.send(Kind.STOP)
    text = ""
    try:
        while True:
            text += bench.next().body.decode()
    except EOFError:
        return text


@pytest.mark.slow
def test_hooks_surround_each_kind_of_task_and_cannot_hide_its_failure(load: Any) -> None:
    names = ("plain", "coroutine", "generator", "async_generator")
    bench = load(HEAD + HOOKS, *names)
    for name in names:
        frames = bench.call(name, "a")
        assert (frames[-1].kind, printed_text(frames)) == (Kind.DONE, "outer c1\ninner\n/outer\n")
        frames = bench.call(name, "b")
        assert printed_text(frames) == "outer c1\ninner\ncaught\n/outer\n"
        assert (frames[-1].head["type"], frames[-1].head["retry_after"]) == ("Retry", 2)
    text = output_until_exit(bench)
    assert text.endswith("ZeroDivisionError: division by zero\nstopped True\n")


@pytest.mark.slow
@pytest.mark.parametrize("code", ["f.send()", "app.on_start(f.send)", "app.before_import(f.send)"])
def test_a_send_outside_of_a_call_breaks_the_executor(benches: Any, code: str) -> None:
    bench = benches(code=f"{HEAD}@app.task\ndef f(): ...\n{code}", tasks=["f"])
    while (frame := bench.next()).kind is Kind.OUTPUT:
        pass
    assert frame.kind is Kind.BROKEN
    assert frame.head["message"].startswith("f() was sent outside of a call")


SENDS = """
@app.task
def other(text: str = "") -> None: ...

@app.task
def run(code: str) -> None:
    exec(code)

def in_child():
    from concurrent.futures import ProcessPoolExecutor
    with ProcessPoolExecutor(1) as pool:
        pool.submit(run, "other.send()").result()
"""


@pytest.mark.slow
def test_waiting_and_sends_beyond_the_limits_are_refused(load: Any, tmp_path: Path) -> None:
    bench = load(HEAD + SENDS, "run", place=PLACE, scratch=str(tmp_path))
    for code, expected in {
        "other.call()": "cannot wait",
        "asyncio.run(other.acall())": "cannot wait",
        "other.send().result()": "cannot wait",
        "other.send().astatus": "cannot wait",
        "assert hasattr(other.send(), 'plugs'), 'no route'": "no route",
        "in_child()": "outside of a call",
        "other.options(delay=-1).send()": "must not be negative",
        "other.send('x' * (16 << 20))": "the limit is 16 MiB",
        "[other.send('x' * (13 << 20)) for _ in range(5)]": "64 MiB in total",
        "[other.send() for _ in range(10_001)]": "10,000 messages",
    }.items():
        assert expected in bench.failure("run", code)["message"]
    count, done = bench.call("run", "other.options(delay='1m', key='k').send('a')")
    assert count.kind is Kind.COLLECTED
    assert done.head["sends"] == [["tasks.other", "k", 60, '{"text":"a"}', "", 0]]


LEFTOVERS = """
import queue, threading
from concurrent.futures import ThreadPoolExecutor
pool, go, answers = ThreadPoolExecutor(1), threading.Event(), queue.Queue()

def late():
    go.wait()
    try:
        answers.put(other.send("late").id)
    except RuntimeError as error:
        answers.put(error)

async def late_task():
    await asyncio.to_thread(go.wait)
    late()

@app.task
async def leave() -> None:
    app.kept = asyncio.create_task(late_task())

@app.task
async def resume() -> None:
    go.set()
    await app.kept
"""
RESUME = "go.set(); print(answers.get())"


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [
        "threading.Thread(target=late).start()",
        "threading.Timer(0, late).start()",
        "pool.submit(late)",
        "threading.Thread(target=lambda: (go.wait(), pool.submit(late))).start()",
    ],
)
def test_a_thread_that_outlives_its_call_cannot_send_in_the_next(load: Any, start: str) -> None:
    bench = load(HEAD + SENDS + LEFTOVERS, "run", place=PLACE)
    bench.call("run", start)
    frames = bench.call("run", RESUME)
    assert "a thread that has outlived its call" in printed_text(frames)
    assert (frames[-1].kind, frames[-1].head.get("sends")) == (Kind.DONE, None)


@pytest.mark.slow
def test_a_pool_sends_for_each_call_that_uses_it(load: Any) -> None:
    bench = load(HEAD + SENDS + LEFTOVERS, "run", place=PLACE)
    for _ in range(2):
        count, done = bench.call("run", "pool.submit(other.send, text='a').result()")
        assert count.kind is Kind.COLLECTED
        assert len(done.head["sends"]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (("run", "threading.Thread(target=late, daemon=True).start()"), ("run", RESUME)),
        (("leave",), ("resume",)),
    ],
)
def test_what_may_serve_later_calls_sends_independently_of_them(
    load: Any, first: tuple[str, ...], second: tuple[str, ...]
) -> None:
    bench = load(HEAD + SENDS + LEFTOVERS, "run", "leave", "resume", place=PLACE)
    bench.call(*first)
    task, *value = second
    body = json.dumps(next(iter(value), None)).encode()
    bench.send(Kind.CALL, body, id="c2", task=task, content_type="application/json")

    request = bench.next()
    parent, (send,) = request.head["head"]
    assert (request.kind, parent, send[0]) == (Kind.REQUEST, "", "tasks.other")
    bench.send(Kind.CREDIT, number=request.head["number"], answer=None)
    while (frame := bench.next()).kind is Kind.OUTPUT:
        pass
    assert (frame.kind, frame.head.get("sends")) == (Kind.DONE, None)


@pytest.mark.slow
def test_the_copy_of_a_network_sends_to_its_copies(load: Any) -> None:
    place = {"network": "mall", "processor": "a-b-tasks", "home": "street", "prefix": "a-"}
    count, done = load(HEAD + SENDS, "run", place=place).call("run", "other.send()")
    assert count.kind is Kind.COLLECTED
    assert done.head["sends"][0][0] == "a-b-tasks.other"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "expected"),
    [
        ("", [("info", "INFO shop: one\n"), ("error", "ERROR shop: two\n")]),
        ("logging.basicConfig(format='%(message)s')", [("info", "one\n"), ("error", "two\n")]),
        ("logging.basicConfig(filename='log', level='ERROR')", [("error", "ERROR shop: two\n")]),
    ],
)
def test_records_are_shown_once_with_their_level(load: Any, setup: str, expected: object) -> None:
    code = "log = logging.getLogger('shop')\ndef f(): log.debug('zero'); log.info('one'); log.error('two')"
    *frames, _ = load(f"import logging\n{setup}\n{code}", "f").call("f")
    assert [(frame.head["stream"], frame.body.decode()) for frame in frames] == expected


@pytest.mark.slow
def test_sentry_receives_new_failures_but_no_retries(load: Any) -> None:
    events: list[dict[str, Any]] = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            events.extend(
                item for item in map(json.loads, body.splitlines()) if "exception" in item
            )
            self.send_response_only(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        dsn = f"http://key@127.0.0.1:{server.server_port}/1"
        # Without its default integrations, the SDK does not flush at the exit.
        code = f"import sentry_sdk\nsentry_sdk.init({dsn!r}, default_integrations=False, auto_enabling_integrations=False, _experiments={{'transport_compression_algo': 'gzip'}})\n"
        bench = load(code + HEAD + SENDS, "run", paths=site.getsitepackages())
        bench.failure("run", "sentry_sdk.set_tag('left', 'over'); raise Retry()")
        bench.failure("run", "1 / 0")
        kept = "Failure('ZeroDivisionError', call_id='c0')"
        bench.failure("run", f"from flowctl import Failure; raise {kept}")
        received = "Failure('cancelled')"
        bench.failure(
            "run",
            f"from flowctl.portable.formats.failure_values import *; f = {received}; set_input(f, True); raise f",
        )
        output_until_exit(bench)
        bench.launched.process.wait(TIMEOUT)
        server.shutdown()
    (event,) = events
    assert event["exception"]["values"][0]["type"] == "ZeroDivisionError"
    assert (event["tags"]["flowctl.call_id"], "left" in event["tags"]) == ("c1", False)


SPANS = """
from opentelemetry.sdk.trace import TracerProvider
tracer = TracerProvider().get_tracer("shop")

async def f():
    with tracer.start_as_current_span("work") as span:
        return span.is_recording() and [f"{span.context.trace_id:032x}", f"{span.parent.span_id:016x}"]
"""


@pytest.mark.slow
def test_spans_of_the_code_have_the_tracestate_of_the_run(load: Any) -> None:
    code = SPANS + "def g(): return tracer.start_span('work').context.trace_state.to_header()"
    bench = load(code, "g", paths=site.getsitepackages())
    traceparent = f"00-{'a' * 32}-{'b' * 16}-01"
    for state in ("", "ot=th:8,shop=1"):
        assert bench.result("g", traceparent=traceparent, tracestate=state) == state


@pytest.mark.slow
def test_spans_of_the_code_are_children_of_the_exported_span(load: Any) -> None:
    bench = load(SPANS, "f", paths=site.getsitepackages())
    document = dict.fromkeys(("parent", "socket", "plug", "worker", "agent"), "") | {
        "name": "c1", "run": "r1", "attempt": 1, "status": "finished", "duration": 0, "at": "2030-01-01T00:00Z",
    }  # fmt: skip
    for traceparent in ("", f"00-{'a' * 32}-{'b' * 16}-01", f"00-{'a' * 32}-{'b' * 16}-00"):
        span = span_of(document | {"traceparent": traceparent})
        expected = [span["traceId"], span["spanId"]] if span else False
        assert bench.result("f", traceparent=traceparent) == expected
