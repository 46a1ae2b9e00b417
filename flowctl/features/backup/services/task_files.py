"""Has each host renew the copies of its folders `FLOWCTL_FILES`, which are part of a backup."""

from collections.abc import Callable
from socket import gethostname

from flowctl.base.system.folder_archive import CACHE_TAG
from flowctl.base.text.formatting import first_of, size
from flowctl.errors import Unavailable
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.requests import RequestKind
from flowctl.model.states import ALIVE
from flowctl.services.control import Control
from flowctl.services.daemon_requests import OpenRequest
from flowctl.services.maintenance import saved_folders
from flowctl.services.maintenance.saved_folders import SavingAnswer

BEGIN = 5.0
"""Seconds to wait for an agent that has reported no files; a task may just have written some."""
BEGIN_WITH_FILES = 60.0
FINISH = 1200.0


def renew_copies(control: Control, report: Callable[[str], object]) -> list[str]:
    """Renew the copies on all hosts that can be reached, and return what the copies lack."""
    problems: dict[str, list[str]] = {}
    if running := _running(control):
        report("copying the files of tasks")
        problems = _request_copies(control, running)

    # Without a running agent, as after `flowctl down`, the files of this host are still at hand.
    here = {node.name for node in control.store.fleet.nodes() if node.hostname == gethostname()}
    for agent in control.store.fleet.agents():
        if agent.name in problems:
            continue
        if agent.node in here and saved_folders.is_data_of(control, agent.name):
            problems[agent.name] = saved_folders.save_all(control, agent.name)
        else:
            problems[agent.name] = _without_copy(control, agent)

    return [f"on {agent}: {problem}" for agent in sorted(problems) for problem in problems[agent]]


def refuse_incomplete(problems: list[str]) -> None:
    """Raise `Unavailable` if a backup that was written lacks files."""
    if problems:
        raise Unavailable(
            f"the backup has everything but some files in FLOWCTL_FILES: {first_of(problems)}",
            remedy=f"start, upgrade or remove that host; or put a file {CACHE_TAG} into each folder"
            f" that needs no backup, and keep the rest below {size(saved_folders.LIMIT)}",
        )


def _running(control: Control) -> list[Agent]:
    return [agent for agent in control.store.fleet.agents() if agent.status in ALIVE]


def _request_copies(control: Control, agents: list[Agent]) -> dict[str, list[str]]:
    """Return the problems of each agent that has begun."""
    answers: list[SavingAnswer] = []

    def wait(names: set[str], timeout: float, *, until_done: bool = False) -> None:
        def is_complete(new: list[SavingAnswer]) -> bool:
            counted = [answer for answer in (*answers, *new) if answer.is_done or not until_done]
            awaited = names - {answer.agent for answer in counted}
            return not awaited or awaited.isdisjoint(agent.name for agent in _running(control))

        answers.extend(request.wait(is_complete, timeout))

    lifetime = BEGIN + BEGIN_WITH_FILES + FINISH
    with OpenRequest(
        control.store, control.clock, RequestKind.SAVE_FOLDERS, {}, SavingAnswer, lifetime=lifetime
    ) as request:
        wait({agent.name for agent in agents}, BEGIN)
        with_files = {agent.name for agent in agents if agent.resources.networks_with_files}
        wait(with_files, BEGIN_WITH_FILES)
        wait({answer.agent for answer in answers}, FINISH, until_done=True)

    unfinished = [f"its agent has ended during the copy, or needs more than {FINISH:g} s"]
    return {
        answer.agent: list(answer.problems) if answer.is_done else unfinished for answer in answers
    }


def _without_copy(control: Control, agent: Agent) -> list[str]:
    """Return the problems of a silent agent; an earlier copy is the best that a stopped one has."""
    networks = {network.name for network in control.store.flows.networks()}
    if agent.status not in ALIVE:
        networks -= control.store.saved_folders.ever_copied(agent.name)

    missing = sorted(networks.intersection(agent.resources.networks_with_files))
    return [f"its agent does not answer for {first_of(missing)}"] if missing else []
