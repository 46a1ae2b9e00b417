"""One host that has the servers, or will get them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from flowctl.errors import FlowError
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.ssh import Shell, reach
lazy from flowctl.features.hosts.services.servers import setup


class ServersHost:
    """The only host of Postgres and RabbitMQ, or a member of replicated servers."""

    def __init__(self, address: HostAddress, report: Callable[[str, str], None]) -> None:
        """Look at the host; nothing is changed.

        Raises:
            FlowError: it does not answer, or the login cannot become root.
        """
        self.address = address
        self.name = address.name
        self.report = partial(report, address.name)
        with self.connect() as shell:
            self.facts = setup.examine(shell)

    @contextmanager
    def connect(self) -> Iterator[Shell]:
        """Yield a shell of root; errors name this host."""
        connection = reach(self.address.address, key=self.address.key, report=self.report)
        with connection as shell, self.named_in_errors():
            yield shell.as_root()

    @contextmanager
    def named_in_errors(self) -> Iterator[None]:
        """Put the name of this host before the errors of a `with` block."""
        try:
            yield
        except FlowError as error:
            error.message = f"servers on {self.name}: {error.message}"
            raise

    def run(self, script: str, *arguments: str) -> str:
        """Run a script as root, and return its output."""
        with self.connect() as shell:
            return setup.run(shell, script, *arguments)
