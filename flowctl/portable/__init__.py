"""The parts of flowctl that also run in executors: tasks, their values, and the integrations.

Executors import this package where flowctl is not installed, also in containers. So it uses only
the standard library, runs on Python 3.11, and raises built-in exceptions or their subclasses.

The ready-made processors in `flowctl/recipe/library/` import it too. A network keeps the code of
such a processor, so every function that any released version of them calls must remain.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from flowctl.portable import former_paths

load_cluster_dispatcher: Callable[[], Any] | None = None
"""Returns the `Dispatcher` that sends to the cluster. The package with the client sets it."""

former_paths.install()
