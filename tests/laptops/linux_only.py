"""The code that does not run on macOS and Windows.

`python -m tests.laptops.linux_only` checks with mypy that all other code uses only names that these
systems have.
"""

import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).parents[2]
SYSTEMS = ("darwin", "win32")
NOT_IMPORTED = (
    "agentd/__main__.py",
    "agentd/daemon.py",
    "agentd/health.py",
    "agentd/host/app_records.py",
    "agentd/host/isolation.py",
    "agentd/host/processes.py",
    "agentd/host/resources.py",
    "agentd/host/user_numbers.py",
    "agentd/runtime/confinement.py",
    "agentd/supervisor/",
    "agentd/system/instance_lock.py",
    "agentd/worker/preloaded.py",
    "flowctl/broker/embedded/",
    "flowctl/extensions/__main__.py",
    "flowctl/extensions/process.py",
    "flowctl/portable/formats/appending.py",
    "flowctl/state/backends/worker_channel.py",
)
"""Only daemons and executors import these."""
IN_PARTS = (
    "agentd/containers/",
    "agentd/execution/launch.py",
    "agentd/execution/os_user.py",
    "agentd/execution/ownership.py",
    "agentd/host/user_builds.py",
    "agentd/machine/exit_reasons.py",
    "agentd/runtime/call_programs.py",
    "agentd/runtime/call_usage.py",
    "agentd/runtime/console.py",
    "agentd/runtime/container.py",
    "agentd/runtime/event_loop.py",
    "agentd/runtime/fork",
    "agentd/runtime/interrupts.py",
    "agentd/runtime/log_files.py",
    "agentd/runtime/many_calls.py",
    "agentd/runtime/native_threads.py",
    "agentd/runtime/orderly_exit.py",
    "agentd/runtime/piping.py",
    "agentd/runtime/process.py",
    "agentd/runtime/shared_import.py",
    "agentd/runtime/temporary_",
    "agentd/runtime/thread_usage.py",
    "agentd/worker/executors/",
    "flowctl/base/daemons/",
    "flowctl/base/failpoints.py",
    "flowctl/base/system/folder_archive.py",
    "flowctl/cli/ssh/host.py",
    "flowctl/features/hosts/services/host_logins.py",
    "flowctl/features/hosts/services/host_trial.py",
    "flowctl/services/daemons/local_daemons.py",
    "flowctl/services/maintenance/saved_folders.py",
)
"""Laptops may import these, but only hosts call their functions that need Linux."""
_SYSTEM_MODULES = "os|signal|select|selectors|socket|time|fcntl|resource|pwd|grp|termios|msvcrt"
_USES_SYSTEM = re.compile(rf"^ *(?:import|from) (?:{_SYSTEM_MODULES})\b", re.MULTILINE)


def portable_files() -> list[str]:
    """Return the files that run on laptops and use the operating system."""
    files = (file for package in ("flowctl", "agentd") for file in (ROOT / package).rglob("*.py"))
    names = (str(file.relative_to(ROOT)) for file in files if _USES_SYSTEM.search(file.read_text()))
    return sorted(name for name in names if not name.startswith((*NOT_IMPORTED, *IN_PARTS)))


def missing_names(system: str, files: list[str]) -> list[str]:
    """Return the messages of mypy about names of the standard library that a system lacks."""
    # Without the imported modules, this takes a small part of the time of the whole check.
    options = [
        "--config-file=",
        "--follow-imports=skip",
        "--no-site-packages",
    ]
    options += [f"--platform={system}", f"--cache-dir=.mypy_cache/{system}"]
    command = [sys.executable, "-m", "mypy", *options, *files]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode > 1:
        raise RuntimeError(done.stdout + done.stderr)

    return re.findall(
        r"^.*: error: (?:Module .*has no attribute|Name .* is not defined).*",
        done.stdout,
        re.MULTILINE,
    )


if __name__ == "__main__":
    _files = portable_files()
    with ThreadPoolExecutor() as _pool:
        _found = {system: _pool.submit(missing_names, system, _files) for system in SYSTEMS}
    _errors = [f"{system}: {line}" for system, lines in _found.items() for line in lines.result()]
    print("\n".join(_errors) or f"{len(_files)} files use only what macOS and Windows have")
    sys.exit(bool(_errors))
