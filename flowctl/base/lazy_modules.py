"""Packages whose modules are imported at their first use.

After `load_on_first_use(__name__)` in a package, `from package import module` costs nothing until
an attribute of the module is read. `from package.module import name` imports it at once, as always.
So a program pays only for the code that it runs, while imports stay at the top of files, where type
checkers and import rules see them.
"""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from importlib.util import find_spec
from types import MappingProxyType, ModuleType
from typing import Any, cast

_named: dict[str, _DeferredModule] = {}
"""The modules that were named before their import."""
_imported: dict[str, ModuleType] = {}
_is_deferring = True


class _DeferredModule:
    """Forwards everything to a module; Python's own locks make its import thread-safe.

    Unlike with `importlib.util.LazyLoader`, it is not in `sys.modules`, where reloaders and
    freezegun would touch it.
    """

    __slots__ = ("name",)

    def __init__(self, name: str) -> None:
        object.__setattr__(self, "name", name)

    def __getattribute__(self, attribute: str) -> Any:
        module = _module_of(self)
        # Later reads go straight to the module; each send makes several.
        members = {"__slots__": (), "__getattribute__": module.__getattribute__}
        object.__setattr__(self, "__class__", type("_LoadedModule", (_DeferredModule,), members))
        return getattr(module, attribute)

    def __setattr__(self, attribute: str, value: object) -> None:
        setattr(_module_of(self), attribute, value)

    def __delattr__(self, attribute: str) -> None:
        delattr(_module_of(self), attribute)

    def __repr__(self) -> str:
        return repr(_module_of(self))


class _Placeholder(_DeferredModule):
    """Stands in `sys.modules` for a short time; see `deferring`."""

    __slots__ = ()

    def __getattribute__(self, attribute: str) -> Any:
        if attribute == "__spec__" and _is_registered(self):  # each `import` reads it
            return None
        return super().__getattribute__(attribute)


def _is_registered(deferred: _DeferredModule) -> bool:
    return cast("object", sys.modules.get(object.__getattribute__(deferred, "name"))) is deferred


def _unregister(deferred: _DeferredModule) -> None:
    if _is_registered(deferred):
        sys.modules.pop(object.__getattribute__(deferred, "name"), None)


@contextmanager
def deferring(name: str) -> Iterator[None]:
    """Let `import NAME` inside the block wait for the first use of that module.

    This is for a library that imports a large module for a part of it that flowctl does not use.
    """
    placeholder = _Placeholder(name)
    sys.modules.setdefault(name, cast("ModuleType", placeholder))
    try:
        yield
    finally:
        _unregister(placeholder)


def _module_of(deferred: _DeferredModule) -> ModuleType:
    name = object.__getattribute__(deferred, "name")
    if name not in _imported:
        _unregister(deferred)
        _imported[name] = import_module(name)
    return _imported[name]


def load_on_first_use(package: str, exports: Mapping[str, str] = MappingProxyType({})) -> None:
    """Defer the modules of a package.

    `exports` has the module of each name that the package itself offers.
    """

    def find(attribute: str) -> object:
        if attribute in exports:
            return getattr(import_module(f"{package}.{exports[attribute]}"), attribute)
        name = f"{package}.{attribute}"
        if _is_deferring and _is_module_name(attribute) and find_spec(name):
            return _named.setdefault(name, _DeferredModule(name))
        raise AttributeError(f"module {package!r} has no attribute {attribute!r}")

    members = vars(sys.modules[package])
    members["__getattr__"] = find
    members["__dir__"] = lambda: sorted({*members, *exports})


def _is_module_name(attribute: str) -> bool:
    return attribute.isidentifier() and not attribute.startswith("_")


def stop_deferring() -> None:
    """Import all modules that were named, and further ones at once.

    Daemons call this: an upgrade may replace their files while they run, and a first call must not
    wait.
    """
    global _is_deferring
    _is_deferring = False
    for name in list(_named):
        import_module(name)
