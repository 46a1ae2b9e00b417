"""The user's own settings of the cockpit: keys, columns and plugins."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from flowctl.base.config import toml_source
from flowctl.output.render.basics import layouts
from flowctl.output.render.basics.layouts import Layouts
from flowctl.tui.commands.plugin_runner import PluginRunner
from flowctl.tui.core import keymap, plugins
from flowctl.tui.core.actions import Registry, on
from flowctl.tui.core.keymap import Keymap
from flowctl.tui.core.plugins import Plugin
from flowctl.tui.core.view_tabs import ViewTab


@dataclass(frozen=True)
class UserConfig:
    """Settings that were read and checked together."""

    registry: Registry
    """All actions, including those of plugins."""
    keymap: Keymap
    layouts: Layouts


def load(registry: Registry, folder: Path, preset: str, tabs: Sequence[ViewTab]) -> UserConfig:
    """Read the files of a folder; each is optional.

    Raises:
        Misconfigured: a file cannot be read or is invalid.
    """
    source = toml_source.read(folder / plugins.FILE)
    user_plugins = [
        _with_handler(plugin) for plugin in plugins.read(source, [tab.name for tab in tabs])
    ]
    registry.add(*(plugin.action for plugin in user_plugins))
    keys = keymap.load(registry, folder / keymap.FILE, preset)
    scope_sets = [tab.scopes for tab in tabs]
    for plugin in user_plugins:
        if reason := keymap.clash(plugin.action, keys, registry, scope_sets):
            raise plugins.clash(source, plugin.name, reason)
    keys = replace(keys, own=keys.own | {plugin.action.id for plugin in user_plugins})
    listings = [tab.name for tab in tabs if "list" in tab.scopes]
    looks = layouts.layouts_of(
        toml_source.read(folder / layouts.FILE), [*listings, "flows", "find"]
    )
    if "flows" in looks.looks:  # the former name
        looks = Layouts(looks.source, {"networks": looks.of("flows"), **looks.looks})
    return UserConfig(registry, keys, looks)


def _with_handler(plugin: Plugin) -> Plugin:
    handler = on(PluginRunner, lambda runner: runner.do_plugin(plugin))
    return replace(plugin, action=replace(plugin.action, handler=handler))
