"""Start the executor: `python executor.py SOCKET PARENT [PERMITS]`.

The files of this folder are imported as a package with a private name, so that no `import` in the
user's code finds one of them.

SOCKET and PERMITS are descriptors, and PARENT is the pid of the worker. With `exec PARENT
COMMAND...`, the process becomes the program of a `command` source. With `discover`, it describes an
application instead of running calls.
"""

import importlib
import os
import sys
import types

PACKAGE = "flowctl_executor"
FOLDER = os.path.dirname(os.path.abspath(__file__))


def load(name: str) -> types.ModuleType:
    """Return a module of this folder."""
    if PACKAGE not in sys.modules:
        package = sys.modules[PACKAGE] = types.ModuleType(PACKAGE)
        package.__path__ = [FOLDER]
    return importlib.import_module(f"{PACKAGE}.{name}")


def prepare_child() -> None:
    """Let a process that a task has started import flowctl and Django as the task does."""
    load("authoring").provide_flowctl()
    load("django_data").follow_settings()


if __name__ == "__main__":
    sys.path[:] = [path for path in sys.path if path != FOLDER]
    if sys.argv[1] == "exec":
        load("process").become(int(sys.argv[2]), sys.argv[3:])
    if sys.argv[1] == "discover":
        load("process").activate_environment()
        load("authoring").provide_flowctl()
        if sys.argv[2] == "modules":  # a script that applies its own app must not do so again
            sys.meta_path.insert(0, load("authoring").Unmarked)
        _discovery = importlib.import_module("flowctl.portable.applications.discovery")
        _discovery.main(load("process").peak_memory, load("system").alarm, *sys.argv[2:])
    sys.exit(load("main").main())
elif __name__ == "__child__":  # a Python of an environment that the agent built, started by a task
    _folders = os.environ.get("FLOWCTL_IMPORT_PATH", "").split(os.pathsep)
    sys.path[:0] = [folder for folder in _folders if folder and folder not in sys.path]
    prepare_child()
elif __name__ == "__mp_main__":  # a process that multiprocessing started for the user's code
    prepare_child()
elif __name__ == "__process__":  # the same a little later; see `child_processes.py`
    prepare_child()
    preparation = load("child_processes").prepare(**globals()["parent"])
