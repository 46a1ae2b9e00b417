"""The system calls with which a process gives up its rights: user, capabilities and Landlock.

With the arguments `FOLDER DESCRIPTOR COMMAND...`, `main` confines itself and becomes the command.
The descriptor has the rules and the variables, which must not take effect before the confinement.
It imports nothing from its folder.

Capabilities and Landlock belong to a thread, and pass to the threads and programs that it starts.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import stat
import sys

LIST = 1 << 3
READ = 1 << 0 | 1 << 2 | LIST
"""To execute and read files, and to list folders."""
ALL = (1 << 17) - 1
"""All rights on files that this module knows; the last is to connect to a socket in a folder."""
_OF_FILES = 0b111 | 0b111 << 14
"""The rights that do not need a folder."""
_RIGHTS_SINCE = {1: 13, 2: 14, 3: 15, 5: 16, 9: 17}
"""The number of rights from each version of Landlock on."""
_SCOPES_SINCE = 6
_SCOPES = 0b11
"""Abstract sockets and signals."""
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_SET_GROUPS = {"x86_64": 116, "aarch64": 159, "riscv64": 159, "powerpc64le": 81, "s390x": 206}
"""The number of this system call on each kind of machine."""
_PATH_BENEATH = 1
_PR_SET_DUMPABLE = 4
_PR_SET_NO_NEW_PRIVS = 38
_PR_CAP_AMBIENT = 47
_PR_CAP_AMBIENT_RAISE = 2
_CAPABILITY_VERSION = 0x20080522


def landlock_version() -> int:
    """Return the version of the kernel's Landlock; 0 if it is missing or forbidden."""
    try:
        return _call("syscall", _CREATE_RULESET, 0, 0, 1)
    except OSError:
        return 0


def confine(ids: list[int], rules: list[tuple[str, int]]) -> None:
    """Confine this process, which must have one thread.

    `ids` are the user, its group and further groups; none keep the present ones. `rules` are the
    only paths that it may use, with their rights; none mean no Landlock.
    """
    if ids:
        user, group, *groups = ids
        os.setgroups(groups)
        os.setresgid(group, group, group)
        os.setresuid(user, user, user)
        _call("prctl", _PR_SET_DUMPABLE, 1, 0, 0, 0)  # else /proc/self would belong to root

    _give_up_rights(rules)


def confine_thread(ids: list[int], rules: list[tuple[str, int]]) -> None:
    """Leave this thread, for good, only the access to files that `confine` would."""
    if ids:
        _set_groups_of_thread(ids[2:])
        _call("setfsgid", ids[1])
        _call("setfsuid", ids[0])

    _give_up_rights(rules)


def _set_groups_of_thread(groups: list[int]) -> None:
    """Unlike `os.setgroups`, leave the other threads as they are."""
    machine = getattr(sys.implementation, "_multiarch", "").partition("-")[0]
    if number := _SET_GROUPS.get(machine):
        array = (ctypes.c_uint32 * len(groups))(*groups)
        _call("syscall", number, len(groups), ctypes.addressof(array))


def _set_inheritable(capabilities: int) -> None:
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    sets = (ctypes.c_uint32 * 6)()  # effective, permitted and inheritable, each in two halves
    _call("capget", ctypes.addressof(header), ctypes.addressof(sets))
    sets[2], sets[5] = capabilities, 0
    _call("capset", ctypes.addressof(header), ctypes.addressof(sets))


def pass_on(numbers: tuple[int, ...]) -> None:
    """Let the programs that this thread starts have these capabilities, and no others."""
    _set_inheritable(sum(1 << number for number in numbers))
    for number in numbers:
        _call("prctl", _PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, number, 0, 0)


def forbid_new_privileges() -> None:
    """Let no program that this thread starts gain rights, as one with the setuid bit would."""
    _call("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def _give_up_rights(rules: list[tuple[str, int]]) -> None:
    forbid_new_privileges()
    ruleset = _ruleset(rules) if rules else -1  # first: the paths may need capabilities

    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    sets = (ctypes.c_uint32 * 6)()
    _call("capget", ctypes.addressof(header), ctypes.addressof(sets))
    if any(sets):  # a service without capabilities may not even call `capset`
        sets = (ctypes.c_uint32 * 6)()
        _call("capset", ctypes.addressof(header), ctypes.addressof(sets))

    if rules:
        try:
            _call("syscall", _RESTRICT_SELF, ruleset, 0)
        finally:
            os.close(ruleset)


def _ruleset(rules: list[tuple[str, int]]) -> int:
    version = _call("syscall", _CREATE_RULESET, 0, 0, 1)
    known = (1 << max(count for since, count in _RIGHTS_SINCE.items() if since <= version)) - 1
    handled = (ctypes.c_uint64 * 3)(known, 0, _SCOPES if version >= _SCOPES_SINCE else 0)
    ruleset = _call(
        "syscall", _CREATE_RULESET, ctypes.addressof(handled), ctypes.sizeof(handled), 0
    )

    for path, rights in rules:
        _allow(ruleset, path, rights & known)
    return ruleset


def _allow(ruleset: int, path: str, rights: int) -> None:
    """Add a rule, unless the path is missing or has a link in it, which could lead anywhere."""
    try:
        target = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    except OSError:
        return

    try:
        mode = os.fstat(target).st_mode
        if not stat.S_ISDIR(mode):
            rights &= _OF_FILES
        if rights and not stat.S_ISLNK(mode) and os.readlink(f"/proc/self/fd/{target}") == path:
            rule = rights.to_bytes(8, sys.byteorder) + target.to_bytes(4, sys.byteorder)
            buffer = ctypes.create_string_buffer(rule)
            _call("syscall", _ADD_RULE, ruleset, _PATH_BENEATH, ctypes.addressof(buffer), 0)
    finally:
        os.close(target)


def _call(function: str, *arguments: int) -> int:
    call = getattr(ctypes.CDLL(None, use_errno=True), function)
    result: int = call(*map(ctypes.c_long, arguments))
    if result == -1:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")
    return result


def main() -> None:
    """Confine this process, and become the command in the arguments."""
    descriptor, *command = sys.argv[2:]
    with open(int(descriptor), "rb") as file:
        rules, variables = marshal.load(file)

    confine([], rules)
    try:
        os.execve(command[0], command, variables)
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}")
