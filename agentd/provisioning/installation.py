"""Fill a new environment with its code's packages, then with its processor's `requirements`.

A `Site` is where the tools (uv, pip, Poetry) run: on this host, or in a container. The parameter
`site` of `_mask_origins` is the folder `site-packages` instead.
"""

import json
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from agentd.provisioning import download_caches, lfs_files, local_packages
from agentd.provisioning.build_errors import with_indexes
from agentd.provisioning.build_variables import tokens
from agentd.provisioning.builds import BuildLog, run
from agentd.provisioning.installers import Installers, Site
from agentd.provisioning.packages import Packages
from agentd.provisioning.project_install import ProjectInstallation
from flowctl.base.clock import Clock
from flowctl.base.system.programs import package_folders
from flowctl.errors import BuildFailed
from flowctl.recipe.syntax.requirements import local_package

INSTALL_SECONDS = 1200.0
_CHILD_HOOK = (
    "import os; from importlib.machinery import SourceFileLoader; "
    "program = os.environ.get('FLOWCTL_EXECUTOR_PROGRAM', ''); "
    "os.path.isfile(program) and "
    "exec(SourceFileLoader('__child__', program).get_code('__child__'), "
    "{'__name__': '__child__', '__file__': program})\n"
)
"""Lets a Python that a task starts import the project and flowctl, which are not installed."""


def install_on_host(
    folder: Path, base: str, packages: Packages, log: BuildLog, clock: Clock, env: Mapping[str, str]
) -> None:
    """Make `folder` a virtual environment of the interpreter `base`.

    `env` are further variables of the tools.

    Raises:
        BuildFailed: a tool fails, or this host does not allow a locked package.
    """
    install(on_host(base, folder.parent, log, env), folder, packages, log, clock)


def on_host(base: str, tools: Path, log: BuildLog, env: Mapping[str, str]) -> Site:
    """Return the site that runs the tools on this host, with the further variables `env`."""

    def run_here(command: Sequence[str], what: str, more: Mapping[str, str], cwd: Path) -> str:
        return run(command, what, log=log, timeout=INSTALL_SECONDS, env={**env, **more}, cwd=cwd)

    return Site(base, run_here, tools)


def install(site: Site, folder: Path, packages: Packages, log: BuildLog, clock: Clock) -> None:
    """Make `folder` a virtual environment with these packages."""
    caches = download_caches.private(site.tools.parent, packages.owner, clock)
    variables = packages.variables.environment() | caches
    tools = Installers(site, folder, variables, log, clock)
    tools.versions |= packages.project.dependencies.tool_versions
    tools.make_environment(is_empty=not packages.needs_tool)

    work = folder.resolve() / "flowctl-build"
    work.mkdir(mode=0o700)
    project = packages.project
    installation = ProjectInstallation(project, tools, packages.variables, work)

    indexes = (
        [*project.dependencies.addresses, *tools.settings.indexes] if packages.needs_tool else []
    )
    log.hide([token for index in indexes for token in tokens(index)])

    try:
        if project.needs_tool:
            installation.run()
        if packages.requirements:
            installation.add(packages.requirements, _requirement_arguments(packages, work))
    except BuildFailed as error:
        message = with_indexes(error.message, installation.origins, indexes)
        raise type(error)(log.redact(message), log=str(log.path), remedy=error.remedy) from error

    lfs_files.check_packages(tools.site_packages, log)
    local_packages.write_metadata(tools.site_packages, project.dependencies.imported)
    local_packages.write_scripts(Path(tools.python), project.dependencies.imported)
    shutil.rmtree(work)
    _mask_origins(tools.site_packages, log)


def add_child_hook(venv: Path) -> None:
    """Give an environment the `_CHILD_HOOK`, unless it has it."""
    for site in package_folders(venv):
        hook = site / "flowctl-children.pth"
        if not hook.exists():
            hook.write_text(_CHILD_HOOK)


def _mask_origins(site: Path, log: BuildLog) -> None:
    """Remove secrets from the addresses that installers record, which all users may read."""
    for file in site.glob("*.dist-info/direct_url.json"):
        origin = json.loads(file.read_bytes())
        if (url := log.redact(origin["url"])) != origin["url"]:
            file.unlink()  # it may be a link into the cache of uv
            file.write_text(json.dumps(origin | {"url": url}))


def _requirement_arguments(packages: Packages, work: Path) -> list[str]:
    """Write a processor's `requirements` to a file; return the arguments that install them."""
    lines = packages.requirements
    file = work / "requirements.txt"
    file.write_text("".join(f"{packages.variables.renamed(line)}\n" for line in lines), "utf-8")
    options = ["--require-hashes"] if any("--hash=" in line for line in lines) else []
    # From its cache, uv would take the wheel of a local package as it was before an edit.
    for local in filter(None, map(local_package, lines)):
        name = local.before.partition("@")[0].partition("[")[0].strip()
        options.append(f"--refresh-package={name}" if name else "--refresh")
    return [*dict.fromkeys(options), "-r", str(file)]
