"""The ways in which a task can reach another broker although the settings name flowctl."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable
from traceback import walk_stack
from typing import Any

URL = "flowctl://"
_URL_SETTINGS = ("broker_url", "broker_write_url", "broker_read_url")
_TEST_RUNNERS = ("_pytest.main", "unittest.suite")
_OF_SEND = "the `connection` or `producer` of the send"


def uses_flowctl(app: Any) -> bool:
    """Return whether the settings of an application name flowctl's transport."""
    if transport := app.conf.broker_transport:
        return "flowctl" in str(transport)
    return str(app.conf.broker_write_url).startswith(URL)


def names_flowctl(app: Any) -> bool:
    """Return whether an application uses flowctl, or would if no old URL were left.

    The results of another broker's tasks never reach flowctl's result backend.
    """
    written = app.conf["broker_url"], app.backend_cls or app.conf["result_backend"]
    return uses_flowctl(app) or any(str(url).startswith(URL) for url in written)


def overriding_url(app: Any) -> str:
    """Return an error message if a URL replaces flowctl's transport; else an empty text."""
    if not (app.conf.broker_transport and uses_flowctl(app)):
        return ""
    for setting in _URL_SETTINGS:
        if scheme := scheme_with_transport(getattr(app.conf, setting)):
            name = _written_name(app, setting)
            return (
                f'{name} begins with "{scheme}://", which overrides broker_transport, '
                "so tasks go to "
                f"that broker instead of flowctl: remove {name}"
            )
    return ""


def _written_name(app: Any, setting: str) -> str:
    """Return the name of a setting as the user wrote it.

    That may be a variable, or a name with the namespace of Django's settings.
    """
    variable = f"CELERY_{setting.upper()}"
    if os.environ.get(variable):
        return variable
    written = app.loader.conf or ()
    names = f"{app.namespace}_{setting}".upper(), setting.upper()
    return next((name for name in names if name in written), setting)


def scheme_with_transport(urls: Any) -> str:
    """Return the scheme of the first URL if it has a plus sign.

    kombu then ignores the transport that it is given.

    >>> scheme_with_transport(["redis+socket:///run/redis"]), scheme_with_transport("amqp://a+b@c")
    ('redis+socket', '')
    """
    first = urls if isinstance(urls, str) else next(iter(urls or ()), "")
    scheme, separator, _ = str(first).partition(";")[0].partition("://")
    return scheme if separator and "+" in scheme else ""


def checked(send: Callable[..., Any], refuse: Callable[[str], None]) -> Callable[..., Any]:
    """Wrap `send_task_message`, so that `refuse` gets each task that is for another broker."""

    def send_task_message(producer: Any, name: str, *args: Any, **options: Any) -> Any:
        driver = producer.connection.transport.driver_type
        is_other = isinstance(driver, str) and driver != "flowctl"  # tests have mocks
        if is_other and not (driver == "memory" and _is_testing()):
            refuse(name)
        return send(producer, name, *args, **options)

    return send_task_message


def _is_testing() -> bool:
    """Return whether pytest or unittest runs this process; their tasks need not run."""
    main = sys._current_frames().get(threading.main_thread().ident or 0)  # noqa: SLF001
    modules = (frame.f_globals.get("__name__") for frame, _ in walk_stack(main))
    return any(module in _TEST_RUNNERS for module in modules)


def watched(send: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `send_task_message` in an executor, where only a connection can lead elsewhere.

    Clients import this name: in a task, this package may be that of another release.
    """

    def refuse(task: str) -> None:
        raise RuntimeError(_sentence(task, _OF_SEND, "omit that option"))

    return checked(send, refuse)


def why_elsewhere(app: Any, task: str) -> str:
    """Return why an application would send a task to another broker, and the remedy."""
    if uses_flowctl(app):
        return _sentence(task, _OF_SEND, "omit that option")

    is_write_url = app.conf.broker_write_url != app.conf.broker_url
    setting = _written_name(app, "broker_write_url" if is_write_url else "broker_url")
    return _sentence(task, setting, f'set it to "{URL}"')


def _sentence(task: str, cause: str, remedy: str) -> str:
    return (
        f"{task} was not sent: {cause} leads to another broker, although the application names "
        f"flowctl; {remedy}, or use a separate Celery object for the other broker"
    )
