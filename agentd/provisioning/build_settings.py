"""How a project wants its packages built, as settings of uv.

Packages that come from the mirror of a host are installed outside of the project, whose own indexes
must not apply to them. These settings still do.
"""

from collections.abc import Mapping
from typing import Any

from packaging.utils import canonicalize_name

from flowctl.recipe.dependencies.collected import Table, dig

_KEYS_OF_UV = (
    "no-binary",
    "no-binary-package",
    "no-build",
    "no-build-package",
    "no-build-isolation",
    "no-build-isolation-package",
    "config-settings",
    "config-settings-package",
    "build-constraint-dependencies",
    "extra-build-dependencies",
    "extra-build-variables",
    "dependency-metadata",
)


def of_uv(settings: Table, versions: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings of uv that affect builds; `versions` are those of the locked packages."""
    uv_settings = {key: settings[key] for key in _KEYS_OF_UV if key in settings}
    if extra := dig(uv_settings, "extra-build-dependencies"):
        uv_settings["extra-build-dependencies"] = {
            name: [_pinned(entry, versions) for entry in entries] for name, entries in extra.items()
        }
    return uv_settings


def _pinned(entry: Any, versions: Mapping[str, str]) -> Any:
    """Replace `match-runtime`, which needs the lock file, by the locked version."""
    if isinstance(entry, dict) and entry.get("match-runtime"):
        name = canonicalize_name(entry.get("requirement", ""))
        if versions.get(name):
            return f"{name}=={versions[name]}"
    return entry


def of_poetry(installer: Table) -> dict[str, Any]:
    """Return the settings of uv for the table `installer` of a poetry.toml.

    >>> of_poetry({"no-binary": "lxml,pillow", "only-binary": ":none:"})
    {'no-binary-package': ['lxml', 'pillow']}
    """
    uv_settings: dict[str, Any] = {}
    for key, key_of_uv in (("no-binary", "no-binary"), ("only-binary", "no-build")):
        value = installer.get(key, [])
        words = value if isinstance(value, list) else str(value).split(",")
        names = [str(word).strip().lower() for word in words]
        if {":all:", "true"} & {*names}:
            uv_settings[key_of_uv] = True
        elif names := [name for name in names if name not in ("", ":none:", "false")]:
            uv_settings[f"{key_of_uv}-package"] = names
    if by_package := dig(installer, "build-config-settings"):
        uv_settings["config-settings-package"] = by_package
    return uv_settings


def needs_environment(settings: Table, name: str) -> bool:
    """Return whether a package is built without isolation, with the packages that are installed."""
    named = settings.get("no-build-isolation-package", ())
    return any(canonicalize_name(package) == name for package in named)
