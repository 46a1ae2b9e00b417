"""The value of `--celery`: the name of an application, or the command lines of its processes. Pure.

There is one command on each line. `launcher` is the part before `worker` or `beat`, such as
`celery -A shop` or `python manage.py celery`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from itertools import dropwhile
from typing import Any, NamedTuple

from flowctl.portable.celery.names import name_of

WORKER, BEAT = "worker", "beat"
_NAME = re.compile(r"\w+(?:\.\w+)*(?::\w+(?:\.\w+)*)?", re.ASCII)
_APP_OPTION = re.compile(r"(?:^| )(?:-A ?|--app[ =])(\S+)")
_INTERPRETER = re.compile(r"(?:.*/)?python[\d.]*|-[um]")
_OF_SHELL = re.compile(r"^(?:[&|;#<]|\d?>)|[$`]|;$")
_TYPOGRAPHIC = re.compile("[\u2010-\u2015\u2018-\u201f]")
_REFUSED_OPTIONS = {
    r"--workdir(?:=.*)?": "remove --workdir, and use its folder as that of the source",
    r"-b.*|--broker(?:=.*)?": "remove --broker: the tasks would send to that broker",
}
"""The options before `worker` or `beat` that would lead away from what is applied."""


class Line(NamedTuple):
    """One command."""

    launcher: list[str]
    kind: str
    """`WORKER` or `BEAT`; empty if only the launcher knows."""
    arguments: list[str]

    @property
    def words(self) -> list[str]:
        """The whole command."""
        return [*self.launcher, *filter(None, [self.kind]), *self.arguments]

    @property
    def application(self) -> str:
        """The value of `-A`, or else the launcher."""
        launcher = " ".join(self.launcher)
        option = _APP_OPTION.search(launcher)
        return option[1] if option else launcher

    @property
    def is_plain(self) -> bool:
        """Whether its program is Celery's own."""
        program = self.launcher[2:3] if self.launcher[1:2] == ["-m"] else self.launcher[:1]
        return any(map(_is_celery, program))

    @property
    def global_options(self) -> list[str]:
        """The words of the launcher from `celery` on."""
        return list(dropwhile(lambda word: not _is_celery(word), self.launcher))


def _is_celery(word: str) -> bool:
    return word.rpartition("/")[2] == "celery"


class Command(NamedTuple):
    """A command as Celery reads it."""

    kind: str
    options: dict[str, Any]
    """Those that are given, by the names of their parameters."""

    @property
    def queues(self) -> list[str]:
        """Those of `-Q`."""
        return _names(self.options.get("queues"))

    @property
    def excluded(self) -> list[str]:
        """The queues of `-X`."""
        return _names(self.options.get("exclude_queues"))

    def excludes(self, queue: str) -> bool:
        """Return whether `-X` names a queue."""
        return name_of(queue) in map(name_of, self.excluded)

    def takes(self, queue: str) -> bool:
        """Return whether it is a worker for a queue; without `-Q`, it is one for all."""
        if self.kind != WORKER or self.excludes(queue):
            return False
        return not self.queues or name_of(queue) in map(name_of, self.queues)


def _names(value: str | list[str] | None) -> list[str]:
    names = value.split(",") if isinstance(value, str) else value or []
    return [name.strip() for name in names if name.strip()]


def worker_for(queue: str, commands: Iterable[Command]) -> Command | None:
    """Return the worker that gets a queue: of several, the one that names the fewest."""
    workers = (command for command in commands if command.takes(queue))
    return min(workers, key=lambda worker: (not worker.queues, len(worker.queues)), default=None)


def lines_of(target: str) -> list[Line]:
    """Return the commands in a value, the workers first; none for the name of an application.

    >>> lines_of("shop.celery:app"), lines_of("celery -A worker worker -Q a")
    ([], [Line(launcher=['celery', '-A', 'worker'], kind='worker', arguments=['-Q', 'a'])])

    Raises:
        ValueError: a quote is not closed.
    """
    if len(target.split()) < 2:
        return []
    texts = re.sub(r"\\\r?\n", " ", target).splitlines()
    lines = [_line(words) for words in map(shlex.split, texts) if words]
    return sorted(lines, key=lambda line: line.kind == BEAT)


def _line(words: list[str]) -> Line:
    for index, word in enumerate(words):
        if index and word in (WORKER, BEAT) and words[index - 1] not in ("-A", "--app", "-m"):
            return Line(words[:index], word, words[index + 1 :])
    return Line(words, "", [])


def application_of(target: str) -> str:
    """Return the name of an application, which does not depend on the options of its workers.

    >>> application_of("celery --app=shop worker -c 2"), application_of("shopctl celery worker")
    ('shop', 'shopctl celery')
    """
    lines = lines_of(target)
    return lines[0].application if lines else target


def default_name(target: str, settings_module: str) -> str:
    """Return the name for an application that has none; it is the same in each checkout.

    That is its package or its program; for a script with Django, the package of its settings.

    >>> [default_name(f"{launcher} worker", "site.settings") for launcher in (
    ...     "celery -A shop.celery", "/opt/bin/shopctl celery", "python3 -u -m shop.cli",
    ...     "python manage.py celery", "./manage.py celery")]
    ['shop', 'shopctl', 'shop', 'site', 'site']
    >>> default_name("python bin/shop.py worker", "")
    'shop'
    """
    words = application_of(target).split()
    program = next((word for word in words if not _INTERPRETER.fullmatch(word)), words[0])
    named = settings_module if settings_module and program.endswith(".py") else program
    return name_of(re.split("[:.]", named.rpartition("/")[2])[0])


def problem_of(target: str) -> str:
    """Return why a value is invalid; an empty text if it is valid."""
    try:
        lines = lines_of(target)
    except ValueError:
        return "a quote is not closed"
    if not lines:
        return "" if _NAME.fullmatch(target) else "it is neither a name nor a command"
    if problem := next(filter(None, map(_problem_of_line, lines)), ""):
        return problem
    if lines[1:] and not all(line.kind for line in lines):
        return 'each of several commands needs the word "worker" or "beat"'
    if len({line.application for line in lines}) > 1:
        return "the commands start different applications"
    return ""


def _problem_of_line(line: Line) -> str:
    for word in line.words:
        if _OF_SHELL.search(word):
            return f'no shell reads "{word}": give one command, with the values of its variables'
        if _TYPOGRAPHIC.search(word):
            return f'"{word}" has a typographic quote or dash'
    if line.is_plain and (not line.kind or "multi start" in " ".join(line.launcher)):
        return "it is neither a worker nor beat"
    for pattern, problem in _REFUSED_OPTIONS.items():
        if any(re.fullmatch(pattern, word) for word in line.global_options):
            return problem
    return ""
