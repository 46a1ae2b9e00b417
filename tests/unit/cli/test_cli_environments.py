"""The names, schedules, links and rights of copies in environments, on the command line."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from agentd.execution.cluster_variables import of_environment
from agentd.host import lasting_folders
from flowctl import Flow
from flowctl.api.access import Limits
from flowctl.api.application import application
from flowctl.base import exit_codes
from flowctl.base.config.cluster_use import OLD_SENDER_GUARD
from flowctl.base.config.settings import load
from flowctl.errors import Conflict, NotFound, Refused
from flowctl.services.calls.known_access import KnownAccess
from flowctl.services.control import open_control
from flowctl.services.networks import environment_removal
from tests.options.trials import Trials, open_trials
from tests.support import stores

SHOP = """
network: shop
processors:
  price:
    source: {code: "def do(x): return x"}
    sockets: {do: do, tick: {task: do, every: 1h%s}, hook: {task: do, webhook: true}%s}
"""
BOOKS = """
network: books
processors:
  entry: {source: {code: "def add(x): return x"}, sockets: {add: add}}
  line: {type: pipeline, steps: [shop/price.do, entry.add]}
  inner: {network: shop}
plugs: [shop/price.tick -> entry.add, entry.add -> shop/price.hook]
"""
STAGING = "--environment staging"

pytestmark = pytest.mark.slow


class Shell:
    """Runs command lines whose changes stay."""

    def __init__(self, trials: Trials) -> None:
        self.trials = trials

    def __call__(self, line: str, code: int = 0) -> str:
        returned, out, err = self.trials._execute(f"--no-input {line}")
        assert returned == code, err
        return out + err

    def write_shop(self, schedule: str = "", socket: str = "") -> None:
        (self.trials.folder / "shop.yaml").write_text(SHOP % (schedule, socket))

    def is_paused(self, network: str) -> bool:
        with open_control(load()) as control:
            schedule = control.store.flows.socket("price.tick", network).spec.schedule
        assert schedule
        return schedule.paused


@pytest.fixture
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    with open_trials(tmp_path_factory.mktemp("environments")) as trials:
        stores.migrate_home(trials.folder / "home")
        made = Shell(trials)
        made.write_shop()
        (trials.folder / "books.yaml").write_text(BOOKS)
        made("apply shop.yaml")
        made(f"apply shop.yaml {STAGING}")
        yield made


def test_an_empty_or_invalid_name_never_means_production(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    line = "delete app shop -y"
    assert "--environment is empty" in shell(f"{line} --environment ''", exit_codes.USAGE)
    assert "such as fix-login" in shell(f"{line} --environment Fix/Login", exit_codes.USAGE)
    assert "such as a-b" in shell(f"{line} --environment a--b", exit_codes.USAGE)
    monkeypatch.setenv("FLOWCTL_ENVIRONMENT", "")
    assert "FLOWCTL_ENVIRONMENT is empty" in shell(line, exit_codes.USAGE)
    assert shell("ls apps -o name --environment production").split() == ["shop"]


def test_a_copy_starts_schedules_only_on_request_and_keeps_that(shell: Shell) -> None:
    def is_paused_after_apply() -> bool:
        shell(f"apply shop.yaml {STAGING}")
        return shell.is_paused("shop--staging")

    assert not shell.is_paused("shop")
    assert is_paused_after_apply()
    shell(f"schedule resume price.tick {STAGING}")
    assert not is_paused_after_apply()
    shell(f"schedule pause price.tick {STAGING}")
    assert is_paused_after_apply()
    shell.write_shop(schedule=", paused: false")
    assert not is_paused_after_apply()
    shell("copy network shop shop--test")
    assert shell.is_paused("shop--test")


def test_plugs_steps_and_subnetworks_lead_to_copies(shell: Shell) -> None:
    shell(f"apply books.yaml {STAGING}")
    exported = shell(f"export books {STAGING}")
    assert exported.count("shop--staging") == exported.count("shop") == 4
    assert "nothing to change" in shell(f"apply books.yaml {STAGING}")
    refusal = shell("add plug price.do books--staging/entry.add -n shop", exit_codes.CONFLICT)
    assert "shop cannot be connected with books--staging" in refusal
    shell("add plug entry.add shop/price.do -n books--staging --allow-cycle")
    assert "shop/" not in shell("export books--staging")
    shell("delete environment staging -y")
    assert shell("ls apps -o name").split() == ["shop"]
    shell("delete environment staging -y", exit_codes.NOT_FOUND)
    shell("delete environment production -y", exit_codes.USAGE)


def test_short_names_keep_their_meaning_in_production(shell: Shell) -> None:
    shell.write_shop(socket=", new: do")
    shell(f"apply shop.yaml {STAGING}")
    for line in ("send price.do 1", "send do 1", "scale price=2", "export", "queue peek price.do"):
        assert "staging" not in shell(line)
    assert "only in environment staging" in shell("send price.new 1", exit_codes.NOT_FOUND)
    assert "use --environment staging" in shell("-n staging apply shop.yaml", exit_codes.USAGE)
    shell("rename network shop--staging other", exit_codes.CONFLICT)


def test_a_copy_has_separate_secrets_and_webhooks(shell: Shell) -> None:
    shell("secret set shop/key < shop.yaml")
    assert json.loads(shell(f"secret ls -q -o json {STAGING}"))["items"] == []
    with Flow("shop") as original, Flow("shop--staging") as copy:
        assert original.webhook_path("price.hook") != copy.webhook_path("price.hook")


def test_a_pattern_of_rights_covers_only_copies(shell: Shell) -> None:
    for pattern in ("*", "shop*", "*--production", "*-*"):
        assert "invalid pattern" in shell(f"token add bad -n '{pattern}'", exit_codes.USAGE)
    shell("token add ci -n '*--sta*'")
    with open_control(load()) as control:
        (token,) = control.store.tokens.list_tokens()
        visible = control.limit_to(token).store.flows.networks()
    assert [network.name for network in visible] == ["shop--staging"]


def test_the_http_server_of_an_environment_serves_only_its_copies(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell("apply books.yaml")
    token = shell("token add web --role operator -q").strip()
    with Flow("shop") as original:
        hook = original.webhook_path("price.hook")
    monkeypatch.setenv("FLOWCTL_ENVIRONMENT", "staging")
    with Flow() as flow:
        server = application(flow._session, Limits(), KnownAccess())[0]
        headers = {"Authorization": f"Bearer {token}", "Prefer": "respond-async"}
        client = TestClient(server, headers=headers)
        assert client.post("/v1/networks/shop/sockets/price.do", json=1).status_code == 202
        assert client.post("/v1/networks/books/sockets/entry.add", json=1).status_code == 404
        assert client.post(hook, json=1).status_code == 404
        assert client.get("/v1/networks/shop").json()["name"] == "shop--staging"
    assert _filled_queues() == ["shop--staging.price.do"]


def _filled_queues() -> list[str]:
    with open_control(load()) as control:
        depths = control.broker.depth(control.broker.queues())
    return [name for name, depth in depths.items() if depth.ready]


def test_a_client_in_a_task_stays_in_the_environment_of_that_task(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell("apply books.yaml")
    monkeypatch.setenv("FLOWCTL_PARENT_NETWORK", "shop--staging")
    monkeypatch.setenv("FLOWCTL_ENVIRONMENT", "production")
    with Flow("shop") as flow:
        flow["price.do"].send(1)
        with pytest.raises(NotFound, match="books has no copy in environment staging"):
            flow["books/entry.add"].send(1)
    assert _filled_queues() == ["shop--staging.price.do"]
    with pytest.raises(Refused):
        load(overrides={"environment": "production"})


def test_daemons_and_their_tasks_do_not_inherit_an_environment() -> None:
    of_shell = {"FLOWCTL_HOME": "/nowhere", "FLOWCTL_ENVIRONMENT": "staging"}
    assert load(of_shell | load(of_shell).environment()).environment_name == ""
    assert load(of_shell | of_environment("shop", "")).environment_name == ""


@pytest.mark.parametrize("of_previous_worker", [{}, dict([OLD_SENDER_GUARD])])
def test_the_variables_of_a_copy_select_its_environment(of_previous_worker: dict[str, str]) -> None:
    variables = of_environment("shop--staging", "staging") | of_previous_worker
    settings = load(variables | {"FLOWCTL_HOME": "/nowhere"})
    assert (settings.environment_name, settings.production) == ("staging", False)


def test_apps_are_listed_with_the_status_of_their_processors(shell: Shell) -> None:
    shell(f"stop app shop {STAGING}")
    listed = json.loads(shell("ls apps -o json"))["items"]
    assert [(app["environment"], app["status"]) for app in listed] == [
        ("production", "starting"),
        ("staging", "stopped"),
    ]


def test_only_a_network_of_an_earlier_release_is_renamed_to_production(shell: Shell) -> None:
    shell("rename network shop--staging shop_eu", exit_codes.CONFLICT)
    with closing(sqlite3.connect(load().state.removeprefix("sqlite:///"))) as database, database:
        database.execute("UPDATE network SET created_at = 1")
    shell("rename network shop--staging shop--eu", exit_codes.CONFLICT)
    shell("rename network shop--staging shop_eu")
    shell("rename network shop_eu shop--staging")
    assert shell("ls apps -o name --environment production").split() == ["shop", "shop--staging"]


def test_a_trial_uses_the_copy_of_a_subnetwork(shell: Shell) -> None:
    (folder := shell.trials.folder / "other").mkdir()
    (folder / "outer.yaml").write_text("network: outer\nprocessors: {inner: {network: shop}}")
    (shell.trials.folder / "more.yaml").write_text(
        'processors: {price: {source: {code: "def do(x): return x + 4000"}}}'
    )
    shell(f"apply shop.yaml -f more.yaml {STAGING}")
    assert "4321" in shell(f"try other/outer.yaml --input inner.do=321 {STAGING}")


def test_strict_accepts_what_a_pipeline_cannot_avoid(shell: Shell) -> None:
    assert "is new" in shell("apply shop.yaml --environment pr-1 --canary 10% --strict")
    shell("schedule pause shop/price.tick")
    for command in ("plan", "apply"):
        printed = shell(f"{command} shop.yaml --canary 10% --strict")
        assert printed.count("stays paused") == 1


def test_the_advice_to_apply_names_the_environment(shell: Shell) -> None:
    assert "--environment pr-1 apply" in shell("export --environment pr-1", exit_codes.USAGE)


def test_a_new_copy_does_not_get_the_files_of_a_deleted_one(shell: Shell) -> None:
    def folder() -> Path:
        with open_control(load()) as control:
            return Path(lasting_folders.prepare(control, "shop--staging"))

    (folder() / "ledger").touch()
    shell("delete environment staging -y")
    shell(f"apply shop.yaml {STAGING}")
    assert not any(folder().iterdir())


@pytest.mark.parametrize("switch", ["", "--environment production"])
def test_undo_and_redo_of_production_pass_over_other_environments(
    shell: Shell, switch: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell("scale shop/price=2")
    shell(f"scale shop/price=3 {STAGING}")
    assert "undone: scale, processor price concurrency 1 > 2" in shell(f"undo {switch}")
    assert "undone in shop--staging: scale" in shell(f"undo {STAGING}")
    assert "1 > 2" in shell(f"redo {switch}")
    line = "scale shop--staging/price=4"
    monkeypatch.setattr("sys.argv", ["flowctl", *line.split()])  # for the history
    shell(line)
    assert "--environment staging undo" in shell(f"undo {switch}", exit_codes.CONFLICT)


def test_the_option_production_limits_listings_and_selections(shell: Shell) -> None:
    shell(f"send price.do 1 {STAGING}")
    assert "staging" in shell("ls queues")
    assert "staging" not in shell("ls queues --environment production")
    assert "shop.price.do" in shell("ls queues --all --environment production")
    shell("errors retry --all -y --environment production")


def test_an_unfinished_deletion_is_shown_and_refuses_apply(shell: Shell) -> None:
    with open_control(load()) as control:
        user = control.for_user("cli", "flowctl delete environment staging")
        next(environment_removal.remove(user, ["shop--staging"], purge=True))
    assert "is being deleted" in shell(f"apply shop.yaml {STAGING}", exit_codes.CONFLICT)
    listed = json.loads(shell("ls apps -o json"))["items"]
    assert (listed[1]["environment"], listed[1]["status"]) == ("staging", "deleting")
    for switch in ("", STAGING):
        assert "delete environment staging" in shell.trials._execute(f"status {switch}")[1]
    shell("delete environment staging -y")
    shell(f"apply shop.yaml {STAGING}")
    shell(f"delete app shop -y {STAGING}")
    shell(f"apply shop.yaml {STAGING}")


def test_a_deletion_ends_when_a_copy_returns(shell: Shell) -> None:
    with open_control(load()) as control:
        user = control.for_user("cli", "flowctl delete environment staging")
        steps = environment_removal.remove(user, ["shop--staging"], purge=True)
        next(steps)
        shell(f"undo {STAGING}")
        with pytest.raises(Conflict, match="came back during the deletion"):
            next(steps)


def test_messages_about_copies_are_true(shell: Shell) -> None:
    assert "did you mean" not in shell("delete environment staging2 -y", exit_codes.NOT_FOUND)
    shell.write_shop(schedule=", paused: false")
    assert "schedule.paused: yes -> no" in shell.trials._execute(f"plan shop.yaml {STAGING}")[1]
    (shell.trials.folder / "rel.yaml").write_text("network: a\ndescription: ${rel}")
    assert 'did you mean "rel"' in shell("plan rel.yaml --var REL=4", exit_codes.USAGE)


def test_a_task_of_another_environment_is_not_called_missing(shell: Shell) -> None:
    refusal = shell("send shop--staging/price.do 1 --environment pr-1", exit_codes.NOT_FOUND)
    assert "environment pr-1 is selected" in refusal


def _apply_as(shell: Shell, name: str, code: int = 0) -> str:
    recipe = (SHOP % ("", "")).replace("network: shop", f"network: {name}")
    (shell.trials.folder / "named.yaml").write_text(recipe)
    return shell("apply named.yaml --strict", code)


def _environments(shell: Shell) -> dict[str, str]:
    return {
        app["name"]: app["environment"] for app in json.loads(shell("ls apps -o json"))["items"]
    }


def test_two_hyphens_in_a_name_make_no_copy(shell: Shell) -> None:
    assert "shop--eu is in production" in _apply_as(shell, "shop--eu")
    assert not shell.is_paused("shop--eu")

    shell("add plug price.do shop--eu/price.hook -n shop")
    shell("undo")
    shell("delete app shop--eu -y")
    shell("undo")
    shell("copy network shop--eu shop--us")
    shell("rename network shop shop--uk")
    assert _environments(shell) == {"shop--staging": "staging"} | dict.fromkeys(
        ["shop--eu", "shop--uk", "shop--us"], "production"
    )


def test_a_copy_stays_one_without_the_option(shell: Shell) -> None:
    shell("delete app shop--staging -y")
    assert "shop--staging is a copy in environment staging" in _apply_as(shell, "shop--staging")
    shell("plan shop.yaml --environment pr-1 --out saved.plan")
    shell("apply --plan saved.plan")
    assert list(_environments(shell).values()) == ["production", "pr-1", "staging"]


def test_an_environment_does_not_reach_production_with_its_suffix(shell: Shell) -> None:
    _apply_as(shell, "shop--eu")
    shell("send shop--eu/price.do 1")
    shell("copy network shop other--eu")
    before = shell("export shop--eu")

    for line in ("apply shop.yaml", "plan shop.yaml", "apply named.yaml", "apply books.yaml"):
        refusal = shell(f"{line} --environment eu", exit_codes.CONFLICT)
        assert "shop--eu is an app in production" in refusal
    for line in (
        "delete app shop -y --purge",
        "send shop/price.do 1",
        "scale shop/price=3",
        "queue purge shop.price.do -y",
        "queue peek shop--eu.price.do",
        "secret set shop/key < shop.yaml",
        "rename network other shop",
    ):
        code = shell.trials._execute(f"--no-input --environment eu {line}")[0]
        assert code in (exit_codes.CONFLICT, exit_codes.NOT_FOUND), line
    assert "shop" not in shell("ls queues --all --environment eu")

    shell("delete environment eu -y --purge")
    shell("delete environment eu -y --purge", exit_codes.NOT_FOUND)
    assert (shell("export shop--eu"), _filled_queues()) == (before, ["shop--eu.price.do"])


def test_a_copy_gets_the_name_of_production_only_after_a_deletion(shell: Shell) -> None:
    _apply_as(shell, "shop--eu")
    shell("rename network shop--eu shop_eu")
    shell("rename network shop_eu europe")
    assert "former name of europe" in shell("apply shop.yaml --environment eu", exit_codes.CONFLICT)

    _apply_as(shell, "shop--us")
    shell("delete app shop--us -y")
    shell("delete environment us -y", exit_codes.NOT_FOUND)
    shell("apply shop.yaml --environment us")
    assert _environments(shell)["shop--us"] == "us"


def test_no_pattern_matches_an_app_of_production(shell: Shell) -> None:
    _apply_as(shell, "shop--eu")
    assert "matches shop--eu" in shell("token add web -n '*--e*'", exit_codes.USAGE)
    for limit in ("", "-n shop", "--role caller --task shop/price.do"):
        assert "production" in shell.trials._execute(f"token add web --environment eu {limit}")[2]
    shell("token add web -n shop--eu")

    shell("token add ci -n '*--pr-*'")
    assert "token ci" in _apply_as(shell, "shop--pr-1", exit_codes.CONFLICT)
    assert "token ci" in shell("rename network shop shop--pr-1", exit_codes.CONFLICT)


def test_a_client_in_a_task_of_production_ignores_two_hyphens() -> None:
    of_task = {"FLOWCTL_HOME": "/nowhere", "FLOWCTL_PARENT_NETWORK": "shop--eu"}
    assert load(of_task | of_environment("shop--eu", "")).environment_name == ""
    assert load(of_task | of_environment("shop--eu", "eu")).environment_name == "eu"


def test_a_selected_app_permits_settings_that_change_no_other_app(shell: Shell) -> None:
    rules = shell.trials.folder / "rules.toml"
    rule = '[deep]\nkind = "queue"\nmetric = "ready"\nabove = 5\n'
    rules.write_text(f'{rule}objects = "shop/*"')
    shell("-n shop alerts set rules.toml")

    rules.write_text(rule)
    for line in ("alerts set rules.toml", "gc --keep calls=90d"):
        assert "also concerns shop--staging" in shell(f"-n shop {line}", exit_codes.USAGE)
        shell(line)
        assert "-n shop has no effect" in shell(f"-n shop {line}")


@pytest.mark.parametrize(
    ("options", "has_canary"),
    [
        ("", True),
        (STAGING, False),
        (f"{STAGING} -f own.yaml", True),
        (f"{STAGING} --canary 5%", True),
    ],
)
def test_a_copy_does_not_inherit_the_canary_of_its_app(
    shell: Shell, options: str, has_canary: bool
) -> None:
    folder = shell.trials.folder
    module = f"canary_app_{folder.name}"  # Python keeps the modules of the other cases
    (folder / "own.yaml").write_text("processors: {tasks: {canary: 10%}}")
    head = 'from flowctl import App\napp = App("tea", canary="10%")\n@app.task\n'
    for result in (1, 22):
        (folder / f"{module}.py").write_text(f"{head}def price() -> int: return {result}\n")
        printed = shell(f"apply {module}:app {options}")

    assert "gets all runs" not in printed
    assert ("% of the new runs" in printed) is has_canary
