"""The first line of a failed build names the reason; these are real outputs, shortened."""
# ruff: noqa: RUF001

import sys
from pathlib import Path

import pytest

from agentd.provisioning.build_errors import reason_in
from agentd.provisioning.builds import BuildLog, run
from flowctl.errors import BuildFailed

UV = """
Using Python 3.11.7 environment at: /tmp/v
error: No solution found when resolving dependencies
  cause: Because acme-ratse was not found in the package registry and you require acme-ratse, we can conclude that your requirements are unsatisfiable.
"""
OLD_UV = """
Using Python 3.11.7 environment at: /tmp/v
  × No solution found when resolving dependencies:
  ╰─▶ Because acme-ratse was not found in the package registry and you
      require acme-ratse, we can conclude that your requirements are
      unsatisfiable.

hint: Packages were unavailable because the network was disabled
"""
UV_NETWORK = """
error: Failed to fetch: http://127.0.0.1:9/simple/six/
  cause: error sending request for url (http://127.0.0.1:9/simple/six/)
  cause: client error (Connect)
  cause: tcp connect error
  cause: Connection refused (os error 111)
"""
UV_COMPILER = """
Resolved 1 package in 5.61s
   Building cext==1.0
error: Failed to build `cext==1.0`
  cause: The build backend returned an error
  cause: Call to `setuptools.build_meta:__legacy__.build_wheel` failed (exit status: 1)

         [stdout]
         building 'x' extension

         [stderr]
         x.c:1:10: fatal error: nofoo.h: No such file or directory
             1 | #include "nofoo.h"
               |          ^~~~~~~~~
         compilation terminated.
         error: Command '['gcc', '-c', 'x.c']' returned non-zero exit status 1.

hint: This error likely indicates that you need to install a library that provides `nofoo.h`
"""
UV_SETUP = """
error: Failed to build `broken==1.0`
  cause: The build backend returned an error
  cause: Call to `setuptools.build_meta:__legacy__.get_requires_for_build_wheel` failed (exit status: 1)

         [stderr]
         Traceback (most recent call last):
           File "<string>", line 3, in <module>
         RuntimeError: needs libfoo headers

hint: Build failures usually indicate a problem with the package or the build environment
"""
PIP = """
Looking in indexes: http://127.0.0.1:5711/simple/
WARNING: Location 'file:///opt/pypi/simple/broken/' is ignored: it is neither a file nor a directory.
ERROR: Could not find a version that satisfies the requirement acme-ratse (from versions: none)
ERROR: No matching distribution found for acme-ratse
"""
PIP_NETWORK = """
WARNING: Retrying (Retry(total=0)) after connection broken by 'NewConnectionError('<pip._vendor.urllib3.connection.HTTPConnection object at 0x7fb6048f8cd0>: Failed to establish a new connection: [Errno 111] Connection refused')': /simple/seven/
ERROR: Could not find a version that satisfies the requirement seven (from versions: none)
ERROR: No matching distribution found for seven
"""
PIP_SETUP = """
Collecting broken (from -r /tmp/r.txt (line 1))
  Getting requirements to build wheel: finished with status 'error'
  error: subprocess-exited-with-error

  × Getting requirements to build wheel did not run successfully.
  │ exit code: 1
  ╰─> [21 lines of output]
      Traceback (most recent call last):
        File "<string>", line 3, in <module>
      RuntimeError: needs libfoo headers
      [end of output]

  note: This error originates from a subprocess, and is likely not a problem with pip.
error: subprocess-exited-with-error

× Getting requirements to build wheel did not run successfully.
│ exit code: 1
╰─> See above for output.
"""
VENV = """
The virtual environment was not created successfully because ensurepip is not
available.  On Debian/Ubuntu systems, you need to install the python3-venv
package using the following command.

    apt install python3.11-venv

Failing command: /tmp/v/bin/python3
"""
SSH = """
No ED25519 host key is known for git.example.org and you have requested strict checking.
Host key verification failed.
fatal: Could not read from remote repository.

Please make sure you have the correct access rights
and the repository exists.
"""


@pytest.mark.parametrize(
    ("output", "reason"),
    [
        (UV, "No solution found when resolving dependencies: Because acme-ratse was not found in "),
        (OLD_UV, "No solution found when resolving dependencies: Because acme-ratse was not found in "),
        (UV_NETWORK, "Failed to fetch: http://127.0.0.1:9/simple/six/: Connection refused (os error 111)"),
        (UV_COMPILER, "Failed to build `cext==1.0`: x.c:1:10: fatal error: nofoo.h: No such file or directory"),
        (UV_SETUP, "Failed to build `broken==1.0`: RuntimeError: needs libfoo headers"),
        (PIP, "Could not find a version that satisfies the requirement acme-ratse (from versions: none)"),
        (PIP_NETWORK, "Could not find a version that satisfies the requirement seven (from versions: none): Failed to establish a new connection: [Errno 111] Connection refused"),
        (PIP_SETUP, "broken: Getting requirements to build wheel did not run successfully: RuntimeError: needs libfoo headers"),
        (VENV, "the venv module of Python lacks ensurepip: install the package python3-venv"),
        (SSH, "Host key verification failed."),
        ("remote: Repository not found.\nfatal: repository 'https://h/x/' not found", "repository 'https://h/x/' not found"),
        ("error: No solution found\nhint: An index URL (https://h/s) could not be queried (401 Unauthorized)", "No solution found; An index URL (https://h/s) could not be queried (401 Unauthorized)"),
        ("one\ntwo", "two"),
        ("", ""),
    ],
)  # fmt: skip
def test_reason_is_extracted_from_the_output(output: str, reason: str) -> None:
    found = reason_in(output.splitlines())
    assert found.startswith(reason)
    assert "\n" not in found
    assert reason or not found


def test_last_output_lines_follow_the_reason(tmp_path: Path) -> None:
    log = BuildLog(tmp_path / "b.log", ["hunter2"])
    program = "print('hello', 'error: no hunter2', 'bye', sep='\\n'); exit(2)"
    with pytest.raises(BuildFailed) as caught:
        run([sys.executable, "-c", f"{program}"], "making it", log=log, timeout=60)
    lines = str(caught.value).splitlines()
    assert lines == ["making it failed: no ***", "hello", "error: no ***", "bye"]
