"""The connection of a process to its cluster, and the Celery or Django applications there.

Senders name only a task and a queue, so this module chooses the network:

1. If the settings name a network, that network is used.
2. Otherwise the candidates are the networks that have the task, in the sender's environment.
3. Among several candidates, `_preferred_network` wins. Usually that is the network of the sending
   task, or outside of tasks the network that is named after the application.

`app_name` is the name in `Celery("shop")`, and empty for Django. `parent` is the network of the
sending task, and empty outside of tasks. Workers report the `app_name` of their network once they
have loaded the application; a choice that needs this name waits for it.
"""

import atexit
import os
from abc import ABC, abstractmethod
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from flowctl.base.config import cluster_use
from flowctl.base.config.dev_instances import sender_settings
from flowctl.base.forking import Lock
from flowctl.base.text.environments import (
    apply_command,
    environment_in_name,
    in_environment,
    original_of,
)
from flowctl.client.session import FRESH, ClientSession
from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.networks.flow import Socket
from flowctl.portable.celery.names import (
    APPLICATION_PREFIX,
    OTHER_TASKS,
    name_of,
    receiver_of,
    shared_sockets,
    socket_of,
)
from flowctl.services.control import current_revision
from flowctl.services.networks.sockets import of_applications
from flowctl.services.object_names import environment_of
from flowctl.services.outages import LastKnown, needing_database
lazy from flowctl.base.system.polling import poll

_REPORT_TIMEOUT = 30.0
_REPORT_PAUSE = 0.25
Applications = dict[str, dict[str, Socket]]
"""The sockets of the framework's processors, by network and name."""


class _Applied(NamedTuple):
    until: float
    """Monotonic seconds until which it is used without a check."""
    revision: int
    networks: Applications
    shared: Mapping[str, Mapping[str, str]] = {}
    """The `shared_sockets` of each network."""


class ApplicationCluster[App](ABC):
    """Shared by all threads; the connections open at the first use, and again after a fork."""

    framework: str
    """The key of sources, and the option of `apply`."""
    queue_setting: str
    network_setting: str
    """Where an application names its queues, and its network."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._session: ClientSession | None = None
        self._last = LastKnown[_Applied]()
        """Has one answer, under the name of the framework."""
        self._production: set[str] = set()
        """The networks of that answer that are no copies."""
        self._report_due = 0.0
        """When the wait for reports ends; a process waits only once."""

    @abstractmethod
    def names(self, app: App) -> tuple[str, str]:
        """Return the network that an application's settings choose, and the application's name.

        Both may be empty.
        """

    @property
    def session(self) -> ClientSession:
        """The session of this process, from flowctl's settings.

        Raises:
            Refused: a `LocalFlow` is open.
        """
        if cluster_use.local_flows:
            remedy = "use the `send` of the LocalFlow, or run the task eagerly"
            message = (
                f"{self.framework.title()} would reach a real cluster, also inside of LocalFlow"
            )
            raise Refused(f"{message}; {remedy}", remedy=remedy)
        if self._session is None:
            with self._lock:
                if self._session is None:
                    session = ClientSession(sender_settings())
                    session.open()
                    atexit.register(self.close)
                    self._session = session
        return self._session

    def close(self) -> None:
        """Close the connections; the next use reads the settings again."""
        with self._lock:
            session = self._session
            self._session = None
            self._last.answers.clear()
        if session:
            atexit.unregister(self.close)
            session.close()

    def network(self, app: App, task: str = "") -> str:
        """Return the network of an application; among several, one that has `task` is preferred.

        Raises:
            NotFound: the application is not applied.
            InvalidInput: several networks may be meant.
        """
        if parent := os.environ.get(cluster_use.PARENT_NETWORK):
            self._await_reports(app, parent, task)
        try:
            return self._choose(self._networks(), app, task)
        except NotFound:  # it may have been applied a moment ago
            return self._choose(self._networks(is_urgent=True), app, task)

    def applied_networks(self) -> set[str]:
        """Return the networks of all applications in the sender's environment."""
        return set(filter(self._is_in_environment, self._networks()))

    def sockets(self, app: App, task: str = "") -> dict[str, Socket]:
        """Return the sockets of an application by name; raises as `network` does."""
        network = self.network(app, task)
        return self._networks().get(network, {})

    def socket(self, app: App, queue: str, task: str) -> Socket:
        """Return the socket that receives a task in a queue.

        Raises:
            NotFound: the application or the queue is not applied.
        """
        if socket := self._receiver(app, queue, task):
            return socket
        self._networks(is_urgent=True)
        if socket := self._receiver(app, queue, task):
            return socket
        message = (
            f'cannot send {task}: the queue "{queue}" is not applied in network '
            f"{self.network(app, task)}"
        )
        remedy = f"name it in {self.queue_setting}, and run `{self._apply_command()}` again"
        raise NotFound("processor", name_of(queue), message=f"{message}; {remedy}", remedy=remedy)

    def _receiver(self, app: App, queue: str, task: str) -> Socket | None:
        network = self.network(app, task)
        applied = self._applied()
        sockets = applied.networks.get(network, {})
        socket_name = socket_of(queue, task)
        return sockets.get(receiver_of(socket_name, sockets, applied.shared.get(network)))

    def _await_reports(self, app: App, parent: str, task: str) -> None:
        """Wait until workers report their applications, if a task's choice depends on that."""
        named, app_name = self.names(app)
        if named or os.environ.get("FLOWCTL_NETWORK"):
            return
        if not _needs_report(
            self._by_original(self._networks()), app_name, self._original(parent), task
        ):
            return

        now = self.session.control.clock.monotonic()
        self._report_due = self._report_due or now + _REPORT_TIMEOUT
        for _ in poll(_REPORT_PAUSE, timeout=self._report_due - now):
            applied = self._read(None)  # a report changes no revision
            self._last.answers[self.framework] = applied
            networks = self._by_original(applied.networks)
            if not _needs_report(networks, app_name, self._original(parent), task):
                return

    def _apply_command(self) -> str:
        return f"{apply_command(self.session.settings.environment_name)} --{self.framework}"

    def _by_original(self, networks: Applications) -> Applications:
        """Return the networks of the sender's environment, by their names in production."""
        return {
            self._original(name): sockets
            for name, sockets in networks.items()
            if self._is_in_environment(name)
        }

    def _is_in_environment(self, network: str) -> bool:
        environment = "" if network in self._production else environment_in_name(network)
        return environment == self.session.settings.environment_name

    def _original(self, network: str) -> str:
        return original_of(network) if self.session.settings.environment_name else network

    def _choose(self, networks: Applications, app: App, task: str) -> str:
        named, app_name = self.names(app)
        parent = os.environ.get(cluster_use.PARENT_NETWORK, "")
        # A network in a file of settings is meant for commands; the tasks of all networks read it.
        if not named and (os.environ.get("FLOWCTL_NETWORK") or parent not in networks):
            named = self.session.settings.network

        environment = self.session.settings.environment_name
        if (named := in_environment(named, environment)) in networks:
            return named

        networks = self._by_original(networks)
        if named or not networks:
            scope = f"environment {environment}" if environment else "this cluster"
            where = f'network "{named}"' if named else scope
            remedy = f"run `{self._apply_command()} MODULE`, or check `flowctl config view`"
            message = f"no {self.framework.title()} application is applied in {where}; {remedy}"
            raise NotFound("network", named, message=message, remedy=remedy)

        chosen = self._choose_by_task(networks, app_name, self._original(parent), task)
        return in_environment(chosen, environment)

    def _choose_by_task(self, networks: Applications, app_name: str, parent: str, task: str) -> str:
        preferred = _preferred_network(networks, app_name, parent)
        candidates = _networks_with_task(networks, task, preferred) or list(networks)
        if _needs_report(networks, app_name, parent, task):
            candidates = list(networks)
        elif len(candidates) == 1:
            return candidates[0]
        elif preferred in candidates:
            return preferred
        raise InvalidInput(
            f"several networks have a {self.framework.title()} application "
            f"({', '.join(sorted(candidates))}); choose one with "
            f"FLOWCTL_NETWORK, or with {self.network_setting}"
        )

    def _networks(self, *, is_urgent: bool = False) -> Applications:
        return self._applied(is_urgent=is_urgent).networks

    def _applied(self, *, is_urgent: bool = False) -> _Applied:
        """Return the applied applications.

        They may be `FRESH` seconds old, or older while the database is unavailable.
        """
        control = self.session.control
        applied = self._last.answers.get(self.framework)
        if is_urgent:
            with needing_database(control, "a task that is not known to be applied"):
                applied = self._last.answers[self.framework] = self._read(applied)
        elif applied is None or control.clock.monotonic() >= applied.until:
            read = partial(self._read, applied)
            applied = self._last.read(control, self.framework, read, "the first send")
        return applied

    def _read(self, known: _Applied | None) -> _Applied:
        control = self.session.control
        # Read first, so that a change in between is noticed the next time.
        revision = current_revision(control)
        until = control.clock.monotonic() + FRESH
        if known and known.revision == revision:
            return known._replace(until=until)
        networks = of_applications(control, self.framework)
        shared = {network: _shared_of(sockets) for network, sockets in networks.items()}
        self._production = {name for name in networks if not environment_of(control, name)}
        return _Applied(until, revision, networks, shared)


def _shared_of(sockets: dict[str, Socket]) -> dict[str, str]:
    """Return the `shared_sockets` of a network."""
    if not any(socket.spec.celery_queue for socket in sockets.values()):
        return {}
    return shared_sockets((name, s.spec.task, s.spec.celery_queue) for name, s in sockets.items())


def _reported_app_name(sockets: dict[str, Socket]) -> str | None:
    """Return the application name that the workers of a network reported; None until one has."""
    modules = (socket.task.module for socket in sockets.values() if socket.task)
    names = (module for module in modules if module.startswith(APPLICATION_PREFIX))
    return next((name.removeprefix(APPLICATION_PREFIX) for name in names), None)


def _needs_report(networks: Applications, app_name: str, parent: str, task: str) -> bool:
    """Return whether choosing a network in a task of `parent` needs a name not yet reported."""
    if not app_name or parent not in networks or name_of(app_name) == parent:
        return False
    parent_app_name = _reported_app_name(networks[parent])
    candidates = _networks_with_task(networks, task, "")
    if parent_app_name is None:
        return len(candidates) != 1 or candidates != _networks_with_task(networks, task, parent)
    if parent_app_name == app_name or name_of(app_name) in networks:
        return False
    return len(candidates) > 1 and any(
        _reported_app_name(networks[name]) is None for name in candidates
    )


def _preferred_network(networks: Applications, app_name: str, parent: str) -> str:
    """Return the network that a sender prefers; empty if it has none.

    `parent` is the network of the task that sends; it is empty outside of tasks.
    """
    namesake = name_of(app_name)
    if parent not in networks:
        return namesake if namesake in networks else ""
    parent_app_name = _reported_app_name(networks[parent])
    if not app_name or parent_app_name == app_name or namesake == parent:
        return parent
    if namesake not in networks:
        is_applied = app_name in map(_reported_app_name, networks.values())
        return "" if is_applied else parent
    # A task of a duplicate, such as staging, must not reach the original of another application.
    return namesake if parent_app_name is not None and parent == name_of(parent_app_name) else ""


def _networks_with_task(networks: Applications, task: str, preferred: str) -> list[str]:
    """Return the networks that have a task, except for duplicates of the preferred network.

    A duplicate, such as staging with newer code, has more than half of the preferred one's tasks.
    """
    if len(networks) == 1:
        return list(networks)
    tasks = {name: {s.spec.task for s in sockets.values()} for name, sockets in networks.items()}
    preferred_tasks = tasks.get(preferred, set()) - {OTHER_TASKS}
    return [
        name
        for name in networks
        if task in tasks[name]
        and (name == preferred or 2 * len(tasks[name] & preferred_tasks) <= len(preferred_tasks))
    ]
