"""Processors and sockets of a PYFI file, as values of a recipe.

The tables for `Section.close` have the keys without an equivalent, each with a hint for the user.
"""

from urllib.parse import parse_qs, urlsplit

from flowctl.model.addresses import socket_name, socket_queue
from flowctl.recipe.load.build import default_task
from flowctl.recipe.pyfi.draft import ConversionDraft, Values, valid_name
from flowctl.recipe.pyfi.section import Section

_PROCESSOR = {
    "pyfirepo": "agents use the flowctl that is installed on their host",
    "status": "flowctl observes it: flowctl status",
    "requested_status": "use `flowctl start` and `flowctl stop`",
    "password": "processors need none",
    "retries": "write `retry` in the recipe",
    "timelimit": "write `timeout` in the recipe",
    "ratelimit": "write `rate` in the recipe",
    "requirements": "write `requirements` in the recipe",
}
_USUAL = ("status: ready", "requested_status: ready", "detached: true", "detached: false")
_PACKAGES = "PYFI installed the packages that its repositories need; list them in `requirements`"
_SOCKET = {"wait": "write `wait: all` in the recipe if the socket waits for all its plugs"}


def add_processor(draft: ConversionDraft, name: str, section: Section) -> tuple[str, int]:
    """Add a processor to the recipe; return its name there and its concurrency.

    PYFI uses the first of several processors with the same name, so it is added once.
    """
    given = (section.number("cpus"), section.number("workers"))
    concurrency = max(0, next((number for number in given if number is not None), 1))

    if name in draft.names:
        if section.values() != draft.originals[name]:
            section.note("", f'differs from the first processor "{name}"', "the first is used")
        return draft.names[name], concurrency

    draft.originals[name] = section.values()
    new_name = draft.names[name] = valid_name(name, draft.processors)
    path = f"processors.{new_name}"
    draft.origins[path] = section.path
    if new_name != name:
        draft.comments.above(path, f'formerly "{name}"')

    values = draft.processors[new_name] = {"source": _source(draft, path, section)}
    _note_container(draft, path, section)

    beat = section.flag("beat", default=False)
    sockets: Values = {}
    for socket, inner in section.sections("sockets"):
        _add_socket(draft, new_name, sockets, socket, inner, beat=beat)
    values["sockets"] = sockets

    section.close(_PROCESSOR, _USUAL)
    return new_name, concurrency


def _source(draft: ConversionDraft, path: str, section: Section) -> Values:
    address = section.text("gitrepo")
    module = section.text("module")
    branch = section.text("branch")
    commit = section.text("commit")

    if not address:
        note = "PYFI imported an installed module; write the folder or repository that contains it"
        draft.comments.above(f"{path}.source", note)
        return {"path": ".", "module": module}

    if not any("git" in values["source"] for values in draft.processors.values()):
        draft.comments.above(f"{path}.source", _PACKAGES)

    keys = git_source(address)
    if urlsplit(address).netloc not in keys["git"]:
        remedy = "use SSH keys or a git credential helper"
        section.note("gitrepo", "the password in the address was left out", remedy)

    pinned = {"ref": commit or branch} if commit or branch else {}
    return {**keys, **pinned, "module": module}


def git_source(address: str) -> dict[str, str]:
    """Return the keys of a source from an address as pip reads it.

    The user of an HTTP address is left out: it often is a token.

    >>> git_source("git+https://example.org/shop.git@v2#egg=shop&subdirectory=src")
    {'git': 'https://example.org/shop.git', 'ref': 'v2', 'path': 'src'}
    >>> git_source("https://token@example.org/shop.git"), git_source("git@example.org:shop.git")
    ({'git': 'https://example.org/shop.git'}, {'git': 'git@example.org:shop.git'})
    """
    url, _, fragment = address.removeprefix("git+").partition("#")
    host = url.find("://") + 3 if "://" in url else 0
    path = url.find("/" if host else ":", host)
    ref = ""
    if (at := url.rfind("@")) > path >= 0:
        ref = url[at + 1 :]
        url = url[:at]
    if host and "@" in url[host:path]:
        user, _, place = url[host:path].rpartition("@")
        kept = "" if url.startswith("http") else f"{user.partition(':')[0]}@"
        url = url[:host] + kept + place + url[path:]
    folder = parse_qs(fragment).get("subdirectory", [""])[0]
    keys = {"git": f"file://{url}" if url.startswith("/") else url, "ref": ref, "path": folder}
    return {key: value for key, value in keys.items() if value}


def _note_container(draft: ConversionDraft, path: str, section: Section) -> None:
    """Leave the container to the user: its image contains PYFI, and needs a container engine."""
    image = section.text("container_image")
    version = section.text("container_version")
    if section.flag("use_container", default=False) and image:
        name = f"{image}:{version}" if version else image
        where = f"{path}.source"
        draft.comments.above(
            where, "PYFI ran this in a container; to do so here, remove '# ' from the next line"
        )
        draft.comments.above(where, f"container: {name}")
        remedy = "the recipe has it as a comment"
        section.note("container_image", "the processor runs without a container", remedy)


def _add_socket(
    draft: ConversionDraft,
    processor: str,
    sockets: Values,
    name: str,
    section: Section,
    *,
    beat: bool,
) -> None:
    task = section.section("task", short="function")
    function = task.section("function", short="name")
    short = valid_name(name.rpartition(".")[2], sockets)
    path = f"processors.{processor}.sockets.{short}"
    draft.origins[path] = section.path

    function.flag("arguments", default=True)  # flowctl always reads them from the code
    is_zip = function.flag("resetonexecute", default=True)
    sockets[short] = {
        "task": function.text("name") or default_task(short),
        **({} if is_zip else {"join": "latest"}),
        **_schedule(draft, path, section, beat=beat),
        **draft.queue(path, section, socket_queue(draft.network, processor, short)),
    }

    if name in draft.sockets:
        other = draft.sockets[name]
        section.note("", f'there is another socket "{name}"', f"its plugs belong to {other}")
    draft.sockets.setdefault(name, socket_name(processor, short))

    for part in (function, task, section):
        part.close(_SOCKET)


def _schedule(draft: ConversionDraft, path: str, section: Section, *, beat: bool) -> Values:
    interval = section.number("interval") or 0
    cron = section.text("cron")
    if interval <= 0 and not cron:
        return {}
    schedule: Values = {"cron": cron} if cron else {"every": interval}
    if beat:
        return schedule
    note = "PYFI runs schedules only with `beat: true`; remove `paused` to start this one"
    draft.comments.above(path, note)
    return {**schedule, "paused": True}
