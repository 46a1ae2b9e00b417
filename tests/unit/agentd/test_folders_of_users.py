"""An agent with capabilities copies and cleans the folders of an app with only that user's rights."""

import json
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from agentd.execution.os_user import OsUser
from agentd.execution.sandbox import Sandbox
from agentd.execution.temporary_folders import TemporaryPlace
from agentd.host import lasting_folders
from agentd.host.saving_requests import SavingResponse
from agentd.runtime.temporary_cleanup import BEGUN, CREATED, JOURNAL, folder_name
from flowctl.base.config.settings import load
from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.base.system.users import Account
from flowctl.model.cluster.requests import RequestKind
from flowctl.model.networks.flow import NetworkSpec
from flowctl.portable.tasks.lasting_folder import IN_HOME
from flowctl.services.control import open_control
from flowctl.services.daemon_requests import OpenRequest
from flowctl.services.maintenance import saved_folders
from flowctl.services.maintenance.saved_folders import SavingAnswer
from tests.support import stores
from tests.support.cluster import until
from tests.support.pythons import reachable_python
from tests.support.stores import migrate

pytestmark = [
    pytest.mark.slow("systemd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="missing the rights of root"),
    pytest.mark.skipif(not shutil.which("setpriv"), reason="setpriv is not installed"),
]
ROOT = Path(__file__).parents[3]
AGENT, USER = pwd.getpwnam("daemon"), pwd.getpwnam("nobody")
OWNER = OsUser(USER.pw_name, USER.pw_uid, USER.pw_gid, (), "/", "")
CAPABILITIES = "+chown,+dac_override,+fowner,+kill,+setgid,+setuid,+sys_ptrace"


@pytest.fixture
def home() -> Iterator[Path]:
    """A folder that all users can write, unlike those of pytest."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o1777)
        yield Path(name)


def as_agent(function: str, home: Path) -> object:
    """Return the result of a function of this module, in a process with the capabilities."""
    packages = [str(ROOT), *(path for path in sys.path if path.endswith("site-packages"))]
    script = f"from {__name__} import *; print(json.dumps({function}(Path({str(home)!r}))))"
    done = subprocess.run(
        ["setpriv", f"--reuid={AGENT.pw_uid}", f"--regid={AGENT.pw_gid}", "--clear-groups",
         f"--inh-caps={CAPABILITIES}", f"--ambient-caps={CAPABILITIES}",
         reachable_python(OWNER), "-c", script],
        env={"PATH": os.defpath, "PYTHONPATH": os.pathsep.join(packages)},
        capture_output=True, text=True, check=False, cwd="/",
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def save_and_restore(home: Path) -> object:
    account = Account(OWNER.name, OWNER.uid, OWNER.gid, str(home / "user"))
    saved_folders.find_account = saved_folders.find_user = {OWNER.name: account}.get
    settings = load(
        {"FLOWCTL_HOME": str(home / "agent"), "FLOWCTL_APP_USERS": f"shop={OWNER.name}"}
    )
    settings.paths.make()

    with open_control(settings, name="test") as control:
        migrate(control.store)
        stores.apply(control.store, NetworkSpec(name="shop"))
        name = Path(lasting_folders.prepare(control, "shop", "a1", OWNER.name)).name
        (folder := home / "user" / IN_HOME / name).mkdir(parents=True)
        (folder / "ledger").touch()
        (folder / "foreign").mkdir(0o700)
        (folder / "foreign/secret").mkdir()

        kind = RequestKind.SAVE_FOLDERS
        with OpenRequest(control.store, control.clock, kind, {}, SavingAnswer, lifetime=60) as sent:
            (request,) = control.store.requests.open([kind], control.clock.now())
            response = SavingResponse(request, "a1")

            def last_answers() -> list[SavingAnswer]:
                response.respond(control)
                return [answer for answer in sent.take() if answer.is_done]

            until(last_answers, "the agent has copied")

        shutil.rmtree(home / "user")
        keep_capabilities()  # as the thread of a build does
        lasting_folders.prepare(control, "shop", "a1", OWNER.name)
    return {path.name: path.stat().st_uid for path in folder.rglob("*")}


def clean_up(home: Path) -> None:
    sandbox = Sandbox(network="shop", folder=str(home), user=OWNER)
    TemporaryPlace(str(home), sandbox).clean_up("flow-aaaaaaaa")


def test_the_folder_of_a_user_returns_without_the_files_that_it_cannot_read(home: Path) -> None:
    assert as_agent("save_and_restore", home) == {"ledger": OWNER.uid, "foreign": OWNER.uid}


def test_the_record_of_a_killed_call_deletes_no_file_of_another_user(home: Path) -> None:
    (record := home / folder_name("a" * 32)).mkdir()
    (home / "closed").mkdir()
    own, foreign = home / "own", home / "closed/foreign"
    for file in (own, foreign, record / BEGUN):
        file.touch()
    (record / JOURNAL).write_text(f"{CREATED}{own}\0{CREATED}{foreign}\0")
    for path in (own, record):
        os.chown(path, OWNER.uid, OWNER.gid)

    as_agent("clean_up", home)

    assert (own.exists(), foreign.exists()) == (False, True)
