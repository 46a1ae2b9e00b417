"""The features of the HTTP API, of Celery and of Django's tasks."""

import http.client
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from tests.bench.breadth.sites import Row, Site, own_cost
from tests.bench.race import peers
from tests.servers.rabbitmq import RabbitServer
from tests.servers.redis import RedisServer
from tests.support.cluster import until

_CELERY_CASES = {
    "delay().get()": 50, "delay()": 200, "group": 500, "chord": 500, "10,000 dicts and back": 3,
}  # fmt: skip
"""The cases of `project/celery_app.py`, and how many calls each makes."""


def http_api(site: Site) -> Iterator[Row]:
    """Requests on one connection."""
    token = max(site.flowctl("token", "add", "bench", "--role", "operator").split(), key=len)
    hook = re.findall(r"/hooks/\w+", site.flowctl("show", "task", "shop/hook"))[0]
    task = "/v1/networks/shop/sockets/bare"
    large = json.dumps({"items": [{"id": n, "name": f"item {n}"} for n in range(25_000)]})

    with ExitStack() as stack:
        link = _serve(stack, site)

        def request(path: str, body: object = None, **headers: str) -> str | None:
            headers |= {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
            link.request("GET" if body is None else "POST", path, body and str(body), headers)
            response = link.getresponse()
            content = response.read()
            assert response.status < 300, content
            return response.headers.get("Flowctl-Call")

        ended = request(task, 1)
        request(hook, "{}")
        site.measure_idle()

        for feature, act, yardstick in (
            ("HTTP call", partial(request, task), site.call),
            ("HTTP send", partial(request, task, Prefer="respond-async"), site.send),
            ("HTTP result", lambda _: request(f"/v1/calls/{ended}/result"), site.call),
            ("HTTP summary", lambda _: request(f"/v1/runs/{ended}/summary"), site.call),
            ("HTTP health", lambda _: request("/health"), site.call),
            ("webhook", lambda n: request(hook, json.dumps({"id": n})), site.send),
        ):
            link.close()  # the server ends a connection that was idle; a request opens a new one
            yield Row(feature, site.each(act, range(1, 61)), *yardstick)

        ours = site.each(partial(request, hook), [large] * 5)
        yield Row("webhook of 1 MB", ours, "json.loads", own_cost(partial(json.loads, large)))

    site.measure_idle()


def _serve(stack: ExitStack, site: Site) -> http.client.HTTPConnection:
    log = site.home / "serve.log"
    output = stack.enter_context(log.open("w"))
    words = (sys.executable, "-m", "flowctl", "serve", "--port", "0")
    stack.enter_context(site.process(*words, stdout=output, stderr=output))

    port = until(lambda: re.search(r"127\.0\.0\.1:(\d+)", log.read_text()), "the HTTP API")[1]
    return stack.enter_context(closing(http.client.HTTPConnection("127.0.0.1", int(port))))


def celery(site: Site) -> Iterator[Row]:
    """One application on flowctl, and on Celery's workers with RabbitMQ and Redis."""
    python = peers.python("celery")
    site.apply("--celery", "celery -A celery_app worker -c 2")
    ours = _celery_costs(site, Path(sys.executable), dict(os.environ))

    with ExitStack() as stack:
        rabbit = stack.enter_context(closing(RabbitServer()))
        redis = stack.enter_context(closing(RedisServer()))
        for server in (rabbit, redis):
            server.start()

        env = os.environ | {"BREADTH_BROKER": rabbit.url, "BREADTH_RESULTS": redis.url}
        worker = (python, "-m", "celery", "-A", "celery_app", "worker", "-c", "2")
        options = {"env": env | {"C_FORCE_ROOT": "1"}, "stdout": subprocess.DEVNULL}
        stack.enter_context(site.process(*worker, *peers.CELERY_OPTIONS, **options))
        theirs = _celery_costs(site, python, env)

    site.measure_idle()
    for name in _CELERY_CASES:
        yield Row(f"Celery's {name}", ours[name], "Celery", theirs[name])


def _celery_costs(site: Site, python: Path, env: dict[str, str]) -> dict[str, float]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with site.process(python, "celery_app.py", env=env, **pipes) as sender:

        def run(name: str, times: int) -> None:
            print(name, times, file=sender.stdin, flush=True)
            assert sender.stdout.readline() == "done\n"

        for name in _CELERY_CASES:
            run(name, 2)
        site.measure_idle()
        return {
            name: site.cost(partial(run, name, times), times)
            for name, times in _CELERY_CASES.items()
        }


def django_tasks(site: Site) -> Iterator[Row]:
    """The backend of `django.tasks`."""
    site.apply("--django", "site_settings")
    os.environ["DJANGO_SETTINGS_MODULE"] = "site_settings"
    import_module("django").setup()
    del os.environ["DJANGO_SETTINGS_MODULE"]  # commands would use it
    echo = import_module("site_app.tasks").echo

    def enqueue(count: int) -> Any:
        last = [echo.enqueue(n) for n in range(count)].pop()
        until(lambda: last.refresh() or last.is_finished, "the tasks", pause=0.3)
        return last

    ended = enqueue(1)
    yield Row("Django's enqueue", site.cost(partial(enqueue, 200), 200), *site.send)
    yield Row("Django's get_result", site.each(echo.get_result, [ended.id] * 200), *site.call)


CASES = (http_api, celery, django_tasks)
