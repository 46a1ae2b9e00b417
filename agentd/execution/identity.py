"""The assignment file that agentd writes for a worker.

It names the deployment that the worker serves, and its built environment. The worker reads the
processor and its sockets from the database.
"""

from pathlib import Path

import msgspec

from agentd.execution.sandbox import Sandbox
from flowctl.base import decoding
from flowctl.errors import Misconfigured


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the assignment file."""

    worker: str
    deployment: str
    network: str
    agent: str
    python: str
    """The interpreter. For a container: that of the image, or the folder of the one to mount."""
    paths: tuple[str, ...] = ()
    """Folders that go on its import path."""
    status: str
    """Path of the status file."""
    commit: str = ""
    generation: int = -1
    """`Processor.generation` of the uploaded project in `paths`; -1 for other sources.

    The agent rewrites both fields when it has fetched another version of the project.
    """
    built_generation: int = -1
    """The generation for which `python`, `paths` and `commit` were built; -1 if it is unknown.

    The agent rewrites them when it has built another environment.
    """
    engine: str = ""
    """Path of the program that runs containers; empty if the code runs without one."""
    image: str = ""
    """The id of the container image."""
    packages: str = ""
    """Folder with the packages that were installed for the image."""
    preload: str = ""
    """The variable LD_PRELOAD of the image."""
    files: str = ""
    """The lasting folder of the network."""
    token: str = ""
    """Identifies the worker and all processes that its executors started."""
    crashes: tuple[float, ...] = ()
    """The monotonic times at which the last workers died, perhaps through one of their calls."""
    secret_keys: str = ""
    """Path of the file with the keys that decrypt secrets."""
    allowed_sources: tuple[str, ...] = ()
    """The agent's setting of this name."""
    sandbox: Sandbox | None = None
    """None if the code runs with all rights of the agent's user."""
    predecessors: tuple[int, ...] = ()
    """The workers of the app with its former user; its files change hands after their end."""
    cache: str = ""
    """Folder of the environments and checkouts."""
    cluster_variables: dict[str, str] = {}
    """Select the cluster of the agent; see `agentd.execution.cluster_variables`."""
    imports_only: bool = False
    """Whether executors only show that the code loads: no hook or signal of a worker runs."""
    wakeup_pipe: str = msgspec.field(default="", name="bell")
    """Pipe that the agent writes to when an assignment may have changed; empty if there is none."""

    def has_project(self, generation: int) -> bool:
        """Return whether `paths` has the project of a generation; true for other sources."""
        return self.generation in (-1, generation)


def read_identity(path: str) -> Identity:
    """Read the assignment file at `path`.

    Raises:
        Misconfigured: it is missing or invalid.
    """
    try:
        return decoding.decode(Path(path).read_bytes(), Identity)
    except (OSError, msgspec.DecodeError, msgspec.ValidationError) as error:
        raise Misconfigured(f"invalid assignment file {path}: {error}") from error
