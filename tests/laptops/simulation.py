"""Shows the modules of flowctl the standard library of macOS or Windows, on Linux.

Each of these modules gets its own `__import__`, which returns views of `os`, `signal` and others.
Libraries and the code of tasks see Linux, as their code for other systems cannot run here.

A `.pth` file calls `install` at the start of each interpreter, so this file imports only the
standard library.
"""

import builtins
import errno
import fcntl
import os
import re
import resource
import signal
import stat
import subprocess
import sys
import threading
from importlib.machinery import SourceFileLoader
from types import ModuleType, SimpleNamespace

# From the notes "Availability" in the documentation of Python 3.11.
LINUX_NAMES = {
    "os": "waitid fdatasync sched_.* O_PATH O_TMPFILE .*xattr pipe2 eventfd memfd_create pidfd_open",
    "select": "epoll EPOLL.*",
    "socket": "SO_PEERCRED SO_PASSCRED SOCK_CLOEXEC SOCK_SEQPACKET TCP_KEEPIDLE",
    "time": "CLOCK_BOOTTIME",
    "resource": "prlimit",
    "fcntl": "F_SETSIG F_SETPIPE_SZ",
}
UNIX_NAMES = {
    "os": "fork register_at_fork gete?[ug]id killpg setsid setpgid f?chown fchmod fchdir mkfifo "
    "pread pwrite readv [gs]et_blocking environb uname statvfs getloadavg WNOHANG "
    "O_(CLOEXEC|DIRECTORY|NOFOLLOW|NONBLOCK)",
    "select": "poll POLL.* PIPE_BUF",
    "signal": "SIG(KILL|ALRM|HUP|USR.|CHLD|PIPE|PROF|QUIT|WINCH|STOP|CONT|TSTP) alarm .etitimer "
    "ITIMER_.* pthread_.*",
    "socket": "AF_UNIX CMSG_.* MSG_(DONTWAIT|NOSIGNAL) (send|recv)_fds",
    "time": "clock_.* CLOCK_.* tzset",
}
UNIX_MODULES = {"fcntl", "grp", "pty", "pwd", "readline", "resource", "termios", "tty"}
OPEN_FILES = 256
"""The default limit of macOS."""
_NEW_PROCESS_GROUP = 0x200


class _View(ModuleType):
    """A module without the names that match `missing`, and with some others replaced."""

    def __init__(self, module, missing, replaced):
        object.__setattr__(self, "parts", (module, re.compile("|".join(missing.split())), replaced))

    def __getattribute__(self, name):
        module, missing, replaced = object.__getattribute__(self, "parts")
        if missing.fullmatch(name):
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return replaced[name] if name in replaced else getattr(module, name)

    def __setattr__(self, name, value):
        setattr(object.__getattribute__(self, "parts")[0], name, value)


def _is_socket(file):
    return stat.S_ISSOCK(os.fstat(file if isinstance(file, int) else file.fileno()).st_mode)


def _lock_bytes(descriptor, mode, _count):
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB if mode else fcntl.LOCK_UN)
    except BlockingIOError:
        raise PermissionError(errno.EACCES, "Permission denied") from None


def _open_file(path, *arguments, **options):
    if os.path.isdir(path):  # noqa: PTH112
        raise PermissionError(errno.EACCES, "Permission denied", path)
    return os.open(path, *arguments, **options)


def _duplicate_file(descriptor):
    if descriptor > 2 and _is_socket(descriptor):
        raise OSError(errno.EBADF, "Bad file descriptor")
    return os.dup(descriptor)


def _select_sockets(readers, writers, *others):
    if not all(map(_is_socket, (*readers, *writers))):
        raise OSError(errno.ENOTSOCK, "not a socket")
    return sys.modules["select"].select(readers, writers, *others)


def _raise_signal(number):
    """On Windows, SIGINT ends a sleep of the main thread, whichever thread raises it."""
    signal.pthread_kill(threading.main_thread().ident, number)


class _WindowsProcess(subprocess.Popen):
    def __init__(self, *arguments, creationflags=0, **options):
        if options.get("pass_fds") or options.get("preexec_fn"):
            raise ValueError("pass_fds and preexec_fn are not supported on Windows")
        options["start_new_session"] = creationflags == _NEW_PROCESS_GROUP
        super().__init__(*arguments, **options)


_OF_WINDOWS = {
    "os": {"name": "nt", "open": _open_file, "dup": _duplicate_file},
    "select": {"select": _select_sockets},
    "signal": {"raise_signal": _raise_signal},
    "subprocess": {"Popen": _WindowsProcess, "CREATE_NEW_PROCESS_GROUP": _NEW_PROCESS_GROUP},
}


def _importer(system):
    """Return the `__import__` of the modules of flowctl."""
    is_windows = system == "win32"
    replaced = {"sys": {"platform": system}, **(_OF_WINDOWS if is_windows else {})}
    tables = (LINUX_NAMES, UNIX_NAMES) if is_windows else (LINUX_NAMES,)

    def import_module(name, members=None, variables=None, names=(), level=0):
        if is_windows and not level and name in UNIX_MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        if is_windows and name == "msvcrt":
            return SimpleNamespace(LK_UNLCK=0, LK_NBLCK=2, locking=_lock_bytes)

        module = builtins.__import__(name, members, variables, names, level)
        missing = " ".join(table.get(name, "") for table in tables).strip()
        if level or not (missing or name in replaced):
            return module
        return _View(module, missing, replaced.get(name, {}))

    return import_module


def install(system, packages):
    """Simulate `darwin` or `win32` for the modules below the folders `packages`."""
    own_builtins = vars(builtins) | {"__import__": _importer(system)}
    execute = SourceFileLoader.exec_module
    standard_library = os.path.dirname(os.__file__)  # noqa: PTH120

    def exec_module(loader, module):
        if loader.path.startswith(packages):
            module.__builtins__ = own_builtins
        execute(loader, module)

    def hide_kernel_files(event, arguments):
        if event != "open" or not str(arguments[0]).startswith(("/proc/", "/sys/")):
            return

        frame = sys._getframe(1)
        while frame.f_back and frame.f_code.co_filename.startswith(standard_library):
            frame = frame.f_back
        if frame.f_code.co_filename.startswith(packages):
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", arguments[0])

    SourceFileLoader.exec_module = exec_module
    sys.addaudithook(hide_kernel_files)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard))
