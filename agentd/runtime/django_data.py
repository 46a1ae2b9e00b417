"""Keeps Django's media and SQLite files out of the copy of a project, where no web process looks.

If this host has the folder from which the project was uploaded, the settings lead there instead.
Otherwise each use of such a file raises an error. The variable `PROJECT` has both folders, so the
same applies to the child processes of a task.
"""

from __future__ import annotations

import os
from functools import wraps
from typing import Any

from .import_hooks import after_import

PROJECT = "FLOWCTL_PROJECT_COPY"
_REMEDY = "in a copy of the project, which no web process uses"

_unshared_folders: set[str] = set()
_unshared_databases: set[str] = set()


def note_copy(inner: str, original: str) -> None:
    """Set `PROJECT`; the working directory is the folder `inner` of the copy."""
    copy = os.getcwd().removesuffix(f"{os.sep}{os.path.normpath(inner)}")
    os.environ[PROJECT] = f"{copy}{os.pathsep}{original}"


def follow_settings() -> None:
    """Correct Django's settings when they are loaded, before any code has read them."""
    if PROJECT in os.environ:
        after_import("django.conf", _correct_new_settings)


def _correct_new_settings(module: Any) -> None:
    load = module.Settings.__init__

    @wraps(load)
    def load_and_correct(settings: Any, *args: Any, **kwargs: Any) -> None:
        load(settings, *args, **kwargs)
        _correct(vars(settings))

    module.Settings.__init__ = load_and_correct


def _correct(settings: dict[str, Any]) -> None:
    from flowctl.portable.django.data_paths import databases, is_within, media

    copy, _, original = os.environ.get(PROJECT, os.devnull).partition(os.pathsep)
    files = [one for one in databases(settings) if is_within(one.path, copy)]
    folders = [one for one in media(settings) if is_within(one.path, copy)]

    if original and os.access(original, os.X_OK):
        for one in (*files, *folders):
            one.replace(os.path.normpath(os.path.join(original, os.path.relpath(one.path, copy))))
        return

    _unshared_databases.update(one.path for one in files)
    _unshared_folders.update(one.path for one in folders)
    after_import("django.db.backends.sqlite3.base", _guard_databases)
    after_import("django.core.files.storage.filesystem", _guard_storages)


def _guard_databases(module: Any) -> None:
    connect = module.DatabaseWrapper.get_new_connection

    @wraps(connect)
    def connect_if_shared(wrapper: Any, parameters: dict[str, Any]) -> Any:
        if (path := os.path.realpath(parameters["database"])) in _unshared_databases:
            raise RuntimeError(
                f"the database {os.path.relpath(path)} is {_REMEDY}; "
                "use a database server, or an absolute path outside of the project"
            )
        return connect(wrapper, parameters)

    module.DatabaseWrapper.get_new_connection = connect_if_shared


def _guard_storages(module: Any) -> None:
    path_of = module.FileSystemStorage.path

    @wraps(path_of)
    def path_if_shared(storage: Any, name: str) -> Any:
        path = path_of(storage, name)
        # Files that were uploaded with the code can be read.
        if os.path.realpath(storage.location) in _unshared_folders and not os.path.isfile(path):
            raise RuntimeError(
                f"the file {os.path.relpath(path)} would be {_REMEDY}; "
                "set MEDIA_ROOT or STORAGES to a storage that the hosts share"
            )
        return path

    module.FileSystemStorage.path = path_if_shared
