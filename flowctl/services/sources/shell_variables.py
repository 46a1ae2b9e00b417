"""Chooses the variables of a shell that an application needs."""

import os
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from flowctl.base.text.formatting import first_of

_OF_SESSION = re.compile(
    r"PATH|HOME|LANG(?:UAGE)?|TZ|TE?MP(?:DIR)?|USER(?:NAME)?|LOGNAME|SHELL"
    r"|(?:OLD)?PWD|SHLVL|HOSTNAME"
    r"|_.*|PS\d|MAIL|EDITOR|VISUAL|\w*PAGER|\w*DISPLAY"
    r"|COLOR(?:TERM|FGBG)|(?:NO|FORCE|LS|GREP|GCC)_COLORS?|CLICOLOR\w*"
    r"|COLUMNS|LINES|CI|(?:MAN|INFO)PATH|TERM(?:INAL|INFO.*|CAP|_PROGRAM.*|_SESSION_ID)?"
    r"|LESS(?:OPEN|CLOSE)?"
    r"|(?:LC|XDG|DBUS|UV|PIP|PIPENV|POETRY|PYENV|CONDA|NVM|PYTEST|FLOWCTL|SUDO)_.*"
    r"|SSH_(?:AUTH_SOCK|AGENT_PID|ASKPASS.*|CLIENT|CONNECTION|TTY)|GPG_(?:TTY|AGENT_INFO)"
    r"|GIT_(?:DIR|WORK_TREE|INDEX_FILE|ASKPASS|EDITOR|CONFIG.*)|COVERAGE_PROCESS_START"
    r"|(?:PYTHON(?!_)|TMUX|VIRTUAL_ENV|VSCODE).*"
    # Of macOS.
    r"|(?:XPC|HOMEBREW|DYLD)_.*|COMMAND_MODE|SECURITYSESSIONID|LaunchInstanceID|OSLogRateLimit"
    # Of Windows.
    r"|(?:LOCAL)?APPDATA|(?:ALLUSERS|USER)PROFILE|(?:COMMON)?PROGRAM(?:FILES|W6432|DATA)"
    r"|SYSTEM(?:ROOT|DRIVE)|WINDIR|HOME(?:DRIVE|PATH|SHARE)|COMSPEC|PATHEXT|PSMODULEPATH|PROMPT"
    r"|PROCESSOR_(?:ARCHITE\w+|IDENTIFIER|LEVEL|REVISION)|NUMBER_OF_PROCESSORS|OS|PUBLIC"
    r"|COMPUTERNAME|USER(?:DNS)?DOMAIN\w*|LOGONSERVER|SESSIONNAME|DRIVERDATA|ONEDRIVE\w*"
)
"""Variables that describe a machine, a terminal or a tool, and so must not reach other hosts."""
_OF_PROGRAMS = re.compile(
    r"LANG(?:UAGE)?|LC_(?!TERMINAL).*|TZ|TMPDIR|CONDA_PREFIX|XDG_(?:CONFIG|DATA|CACHE|STATE)_HOME"
    r"|PYTHON(?:HASHSEED|UTF8|IOENCODING|WARNINGS|OPTIMIZE|DONTWRITEBYTECODE|TZPATH)"
)
"""The variables of a session that change what programs do on this machine."""
_OF_FRAMEWORKS = ("DJANGO_", "CELERY_", "FLASK_", "DYNACONF_", "PG")
"""Beginnings of names that are not looked up by their name, or not in Python."""
_LIKELY = re.compile(r"URL|URI|DSN|HOST|KEY|SECRET|TOKEN|PASS|AWS_")


def own(environ: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that may be meant for an application.

    >>> own({"PATH": "/bin", "SSH_AUTH_SOCK": "/s", "SQL_HOST": "db", "BASH_FUNC_f%%": ""})
    ['SQL_HOST']
    >>> own({"TERM": "xterm", "TERMS_URL": "/terms", "LS_COLORS": "", "BRAND_COLOR": "red"})
    ['BRAND_COLOR', 'TERMS_URL']
    >>> of_git = {"GIT_BRANCH": "b", "GIT_DIR": "/c"}
    >>> own({"SSH_HOST": "a", **of_git, "LESSON_BUCKET": "d", "LESS": "-R"})
    ['GIT_BRANCH', 'LESSON_BUCKET', 'SSH_HOST']
    >>> own({"APPDATA": "", "PROCESSOR_LEVEL": "6", "PROCESSOR_URL": "", "XPC_FLAGS": "0"})
    ['PROCESSOR_URL']
    """
    names = (name for name in environ if name.isascii() and name.isidentifier())
    return sorted(name for name in names if not _OF_SESSION.fullmatch(name))


def other_spellings(looked_up: Iterable[str], names: Collection[str]) -> list[str]:
    """Return the other spellings by which an application finds these variables.

    On Windows, Python finds a variable in any case and lists it in upper case. A host does not.
    """
    others = (name for name in looked_up if name not in names and name.upper() in names)
    return sorted(name for name in others if name in os.environ and name not in [*os.environ])


def of_session(environ: Mapping[str, str], interpreter: str) -> dict[str, str]:
    """Return the variables of the session that tasks on this machine need; none of them is secret.

    PATH is the same whether or not the environment of the interpreter is active.

    >>> of_session({"PATH": "/bin:/opt/bin:/bin", "TZ": "UTC", "TERM": "xterm"}, "/opt/bin/python")
    {'TZ': 'UTC', 'PATH': '/bin:/opt/bin'}
    """
    variables = {name: environ[name] for name in sorted(environ) if _OF_PROGRAMS.fullmatch(name)}
    folders = environ.get("PATH", os.defpath).split(os.pathsep)
    programs = Path(interpreter).parent
    if (programs.parent / "pyvenv.cfg").exists():  # executors put it first
        folders = [folder for folder in folders if Path(folder) != programs]
    return variables | {"PATH": os.pathsep.join(dict.fromkeys(folders))}


def used(names: Iterable[str], looked_up: Collection[str]) -> list[str]:
    """Return the names that an application looks up.

    >>> used(["SQL_HOST", "APP_DEBUG", "PGHOST", "GITHUB_TOKEN"], {"SQL_HOST", "APP_"})
    ['SQL_HOST', 'APP_DEBUG', 'PGHOST']
    """
    prefixes = (*_OF_FRAMEWORKS, *(name for name in looked_up if name.endswith("_")))
    return [name for name in names if name in looked_up or name.startswith(prefixes)]


def sentence(passed: list[str], shell: Iterable[str]) -> str:
    """Return which variables tasks get and lack; empty if the shell has none.

    >>> sentence(["SQL_HOST"], ["A", "AWS_PROFILE", "SQL_HOST"])
    'of the variables of this shell, tasks get SQL_HOST, but not AWS_PROFILE, A; \
a recipe with `env_file` chooses them'
    """
    others = (name for name in shell if name not in passed)
    lacking = first_of(sorted(others, key=lambda name: not _LIKELY.search(name)))
    remedy = "a recipe with `env_file` chooses them"
    if not passed:
        return lacking and f"tasks get no variables of this shell, such as {lacking}; {remedy}"
    got = f"of the variables of this shell, tasks get {first_of(passed, 20)}"
    return f"{got}, but not {lacking}; {remedy}" if lacking else got
