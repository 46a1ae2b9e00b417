"""Maps the module paths of 0.5.0, such as `flowctl.portable.tables`, to the modules in folders.

The code of library entries (`flowctl/recipe/library/`) imports them, also as it is stored in
networks.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import ModuleType

_MODULES = {
    "applications": "discovery",
    "converters": "conversion record_types scalar_types",
    "formats": (
        "appending charsets json_values pandas_tables references tables value_files value_formats"
    ),
    "http_requests": "http_client http_exchange",
    "smtp": "mail",
    "sql": "sql_rows",
    "tasks": "app attempts derived_ids durations hooks sending signatures tags",
}
PRESENT = {
    f"flowctl.portable.{name}": f"flowctl.portable.{folder}.{name}"
    for folder, names in _MODULES.items()
    for name in names.split()
}
"""The present path of each former one."""


class _FormerPaths:
    """Finds a module by its former path.

    Both paths lead to one module, so that its state is shared.
    """

    @classmethod
    def find_spec(cls, name: str, *_: object) -> ModuleSpec | None:
        """Return a spec for a former path."""
        return ModuleSpec(name, cls) if name in PRESENT else None  # type: ignore[arg-type]

    @staticmethod
    def create_module(_spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    @staticmethod
    def exec_module(module: ModuleType) -> None:
        """Put the present module in the place of the empty one."""
        sys.modules[module.__name__] = importlib.import_module(PRESENT[module.__name__])


def install() -> None:
    """Make the former paths importable."""
    sys.meta_path.append(_FormerPaths)
