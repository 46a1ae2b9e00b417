"""flowctl's own kind of application: the tasks of an `App`, or functions of a module or class.

`overrides` in the setup has source text that replaces single functions.
"""

from __future__ import annotations

import importlib
import linecache
import os
import sys
import types
import zlib
from collections.abc import Sequence
from typing import Any

from .application import Application, Host
from .failures import explain
from .tasks import Task
from .values import Fault

_APPS = "flowctl.portable.tasks.app"


class ModuleApplication(Application):
    """The loaded module of a processor."""

    starts_calls = False

    def __init__(self, host: Host) -> None:
        from flowctl.portable.django.loading import with_models  # not importable earlier

        setup = host.setup
        self._wait = host.wait
        self._overrides: dict[str, str] = setup.get("overrides") or {}
        self.name, _, self._class = str(setup.get("module") or "").partition(":")
        self._texts: dict[str, Any] = {}
        """The entries of `linecache` for code without a file."""
        self._code_folder = ""
        """Where child processes import such code from."""
        self._is_typed = bool(setup.get("typed"))
        self._is_built_in = bool(setup.get("built_in"))
        """Whether it is from flowctl's library, whose tasks hand JSON to files and servers."""
        self._batches = setup.get("batches") or ()
        """The names of the functions that take lists."""
        self._webhooks = setup.get("webhooks") or ()
        """The names of the functions that ignore unknown fields."""
        self._started: list[Any] = []
        """The apps whose `on_start` hooks have run."""
        self._module = self._load(setup)
        self.owner = with_models(self._instantiate) if self._class else self._module

    def prepare(self) -> None:
        """Run the `on_import` hooks of the module's apps."""
        for value in list(vars(self._module).values()):
            if type(value).__module__ == _APPS and type(value).__name__ == "App":
                value.hooks.prepare_import(self._wait)

    def task(self, name: str) -> Task:
        """Return the function with a name, or with the address `module:function`."""
        module, owner, function_name = self._find_function(name)
        function = (
            self._override(name) if name in self._overrides else getattr(owner, function_name, None)
        )
        if not callable(function):
            where = f"module {module.__name__}" if owner is module else f"class {self._class}"
            raise Fault("task", _describe_missing(function_name, owner, where))
        is_typed = self._is_typed or type(function).__module__ == _APPS
        is_webhook = name in self._webhooks
        if name in self._batches:
            from .batches import BatchTask

            return BatchTask(function, self._wait, is_typed, is_webhook=is_webhook)
        if is_typed:
            from .typed import TypedTask  # its imports take time

            return TypedTask(function, self._wait, is_webhook=is_webhook)

        task = Task(function)
        task.reads_json = task.keeps_digits = self._is_built_in
        return task

    def faulty_task(self, name: str) -> Task:
        """Return the function as the module has it."""
        _, owner, function_name = self._find_function(name)
        return Task(getattr(owner, function_name, None) or (lambda: None))

    def module_of(self, task_name: str) -> str:
        """Return the module in the address of a task, or else that of the processor."""
        return self._find_function(task_name)[0].__name__ if ":" in task_name else self.name

    def start(self, tasks: Sequence[Task]) -> None:
        """Run the `on_start` hooks of the apps of these tasks."""
        for app in dict.fromkeys(task.declared.app for task in tasks if task.declared):
            app.hooks.start(self._wait)
            self._started.append(app)

    def reset(self) -> None:
        """Restore what code without a file needs: processors may have the same module name."""
        linecache.cache.update(self._texts)
        if self._code_folder and self._code_folder not in sys.path:
            sys.path.append(self._code_folder)

    def stop(self) -> None:
        """Run the `on_stop` hooks."""
        while self._started:
            self._started.pop().hooks.stop(self._wait)

    def _load(self, setup: dict[str, Any]) -> types.ModuleType:
        if setup["kind"] != "code":
            return importlib.import_module(self.name)
        name = self.name or "processor_code"  # the code of a processor `email` may import email
        is_taken = any(finder.find_spec(name, None) for finder in sys.meta_path)
        self.name = f"{name}_code" if is_taken else name
        module = sys.modules[self.name] = types.ModuleType(self.name)
        if setup.get("scratch"):
            self._code_folder, module.__file__ = _save(setup["code"], self.name, setup["scratch"])
            sys.path.append(self._code_folder)
        self._execute(setup["code"], f"<code of {self.name}>", module)
        return module

    def _execute(self, code: str, filename: str, module: types.ModuleType) -> None:
        """Run text as part of a module, so that tracebacks can show its lines."""
        self._texts[filename] = (len(code), None, code.splitlines(True), filename)
        linecache.cache.update(self._texts)
        exec(compile(code, filename, "exec", dont_inherit=True), vars(module))

    def _instantiate(self) -> Any:
        maker = getattr(self._module, self._class, None)
        if not callable(maker):
            raise Fault("task", _describe_missing(self._class, self._module, f"module {self.name}"))
        return maker()

    def _find_function(self, name: str) -> tuple[types.ModuleType, Any, str]:
        """Return the module of `function` or `module:function`, its owner object, and its name."""
        module_name, _, function_name = name.rpartition(":")
        module = importlib.import_module(module_name) if module_name else self._module
        return module, module if module_name else self.owner, function_name

    def _override(self, name: str) -> Any:
        module, owner, function_name = self._find_function(name)
        before = vars(module).get(function_name)
        try:
            self._execute(self._overrides[name], f"<override of {name}>", module)
        except Exception as error:
            message = f'the override of "{name}": {type(error).__name__}: {explain(error)}'
            raise Fault("override", message) from error
        function = vars(module).get(function_name)
        if function is before or not callable(function):
            raise Fault("override", f'the override of "{name}" does not define it')
        return function if owner is module else types.MethodType(function, owner)


def _describe_missing(name: str, owner: Any, where: str) -> str:
    import difflib

    near = difflib.get_close_matches(
        name, [attribute for attribute in dir(owner) if attribute[0] != "_"], 1
    )
    hint = f' (did you mean "{near[0]}"?)' if near else ""
    what = "is not a function of" if hasattr(owner, name) else "is not in"
    place = getattr(owner, "__file__", None)
    return f'"{name}" {what} {where}{hint}' + (f", {place}" if place else "")


def _save(code: str, name: str, scratch: str) -> tuple[str, str]:
    """Write a module where child processes can import it; return its import folder and its file.

    Executors with other code may run at the same time, so each version has a folder.
    """
    folder = os.path.join(scratch, f".code-{zlib.crc32(code.encode('utf-8', 'replace')):08x}")
    file = os.path.join(folder, *name.split(".")) + ".py"
    os.makedirs(os.path.dirname(file), exist_ok=True)
    part = f"{file}.{os.getpid()}"
    with open(part, "w", encoding="utf-8", errors="surrogatepass") as output:
        output.write(code)
    os.replace(part, file)  # another executor may be importing it
    return folder, file
