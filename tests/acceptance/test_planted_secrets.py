"""Made-up secrets reach the tasks, and no output, log, report, saved plan or reply of the API."""

import json
import shutil
import stat
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.model.networks.library import LibraryEntry
from flowctl.services.networks import recipe_reading, recipes
from tests.acceptance import payload_markers
from tests.acceptance.planted_secrets_app import printed_forms
from tests.support.api import Api
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

PLANTED = {
    name: f"{name}/4711 größe+&"
    for name in ("token", "stored", "dotenv", "argument", "changed", "former", "planned")
} | {name: f"4711-{name}-{len(name)}-planted" for name in ("url", "former-url", "key-file", "env")}
URL = f"postgresql://shop:{PLANTED['url']}@db/shop"
FORMER = {
    "API_TOKEN": PLANTED["former"],
    "DATABASE_URL": f"postgresql://shop:{PLANTED['former-url']}@db/shop",
}
FORMER_CODE = "import os\ndef f(x):\n    print(os.environ)\n    return len(os.environ['API_TOKEN'])"


@pytest.fixture(scope="module")
def cluster(request):
    return start_cluster(request, slots=8)


@pytest.fixture(scope="module")
def project(cluster, tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).with_name("planted_secrets_app.py"), folder / "vault.py")
    (folder / "requirements.txt").touch()
    (folder / ".gitignore").write_text("values.json")
    (folder / ".env").write_text(f"STRIPE_KEY='{PLANTED['dotenv']}'")
    (folder / ".env.production").write_text(f"KEY={PLANTED['env']}")
    (folder / "bank.pem").write_text(f"-----BEGIN PRIVATE KEY-----\n{PLANTED['key-file']}")

    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        declare(PLANTED["token"])
        cluster.flowctl("apply", "vault:app")
        cluster.flowctl("secret", "set", "vault/bank", "--wait", stdin=PLANTED["stored"])
        yield folder


def declare(token):
    values = {"API_TOKEN": token, "DATABASE_URL": URL}
    Path("values.json").write_text(json.dumps(values))


@pytest.fixture(scope="module")
def former(cluster, project):
    """An app, its history and a library entry with secrets in `env`, as 0.9.0 has stored them."""
    processor = {"source": {"code": FORMER_CODE}, "env": FORMER, "sockets": {"f": "f"}}
    text = json.dumps({"network": "former", "processors": {"p": processor}})
    recipe = recipe_reading.parse_recipe(text, "", project)

    with cluster.control() as anonymous:
        control = anonymous.for_user("cli")
        recipe = structs.replace(recipe, keeps_variables=True)
        recipes.apply(control, recipes.plan(control, recipe))
        now = control.clock.now()
        entry = LibraryEntry(
            name="old", version=0, description="", recipe=recipe.spec, created_by="", created_at=now
        )
        control.store.library.add(entry)


def call(cluster, task, **arguments):
    return json.loads(cluster.flowctl("call", f"vault/tasks.{task}", json.dumps(arguments)))


def send(cluster, task, **arguments):
    return cluster.flowctl("-q", "send", f"vault/{task}", json.dumps(arguments)).strip()


def status_of(cluster, call_id):
    shown = cluster.invoke("show", "call", call_id, "-o", "json")
    return shown.returncode == 0 and json.loads(shown.stdout)["status"]


def leaks(places):
    """Return `NAME in PLACE` for each secret of which a place has the distinctive part of a form."""
    return [
        f"{name} in {place}"
        for name, secret in PLANTED.items()
        for place, text in places.items()
        if f"{name}/4711" in text or any(form[4:-4] in text for form in printed_forms(secret))
    ]


def test_tasks_get_their_secrets_but_no_key_files(cluster, project):
    values = PLANTED["token"], URL, PLANTED["stored"], PLANTED["dotenv"]
    assert call(cluster, "lengths") == [len(value) for value in values]
    assert call(cluster, "files") == [".gitignore", "requirements.txt", "vault.py"]
    assert "nothing to change" in cluster.invoke("apply", "vault:app").stderr


def test_a_handler_and_a_retry_get_a_hidden_argument(cluster, project, tmp_path):
    password = PLANTED["argument"]
    assert call(cluster, "guarded", user="ann", password=password) == len(password)

    needed = tmp_path / "repaired"
    failed = send(cluster, "tasks.log_in", user="ann", password=password, needs=str(needed))
    until(lambda: status_of(cluster, failed) == "failed", "the call has failed")
    assert '"user":"ann","password":"(hidden)"' in cluster.json("show", "call", failed)["input"]

    needed.touch()
    cluster.flowctl("errors", "retry", failed)
    until(lambda: status_of(cluster, failed) == "finished", "the retry has finished")
    assert cluster.flowctl("result", failed) == f"{len(password)}\n"


def test_a_replay_takes_no_stand_in_for_the_secret(cluster, project):
    sent = send(cluster, "tasks.log_in", user="ann", password=PLANTED["argument"])
    until(lambda: status_of(cluster, sent) == "finished", "the call has finished")
    recorded = cluster.json("show", "call", sent)["input"]

    assert "is hidden" in cluster.invoke("replay", sent).stderr
    assert "only the stand-in" in cluster.invoke("replay", sent, "--input", recorded).stderr
    cluster.flowctl("replay", sent, "--input", recorded.replace("(hidden)", "other"))


def test_people_see_no_secret_in_a_value_that_programs_get_whole(cluster, project):
    secret = PLANTED["stored"]
    disclosed = cluster.flowctl("-q", "send", "vault/tasks.disclose").strip()
    assert cluster.flowctl("result", disclosed) == f'["is {secret}","open"]\n'
    document = cluster.json("show", "call", disclosed)
    assert (document["result"][0], document["progress"]) == (f"is {secret}", {"key": secret})

    cluster.flowctl("pause", "vault/idle.remember")
    waiting = cluster.flowctl("-q", "send", "vault/idle.remember", json.dumps(secret)).strip()
    commands = [
        ("show", "call", disclosed),
        ("events", "call", disclosed),
        ("ls", "calls", "--task", "disclose", "--columns", "id,result"),
        ("show", "call", waiting),
        ("queue", "peek", "vault.idle.remember"),
    ]
    places = {" ".join(words): cluster.flowctl(*words) for words in commands}
    assert [place for place, text in places.items() if "***" not in text or "u00" in text] == []
    assert leaks(places) == []

    cluster.flowctl("resume", "vault/idle.remember")
    cluster.flowctl("result", waiting)
    cluster.flowctl("delete", "call", disclosed, "-y")  # its JSON has the secret, for programs


def test_a_copy_reads_only_its_own_env_file(cluster, project):
    def apply_copy():
        return cluster.invoke("--environment", "pr-1", "apply", "vault:app").stderr

    def stored_length():
        return json.loads(cluster.flowctl("--environment", "pr-1", "call", "lengths"))[-1]

    assert "gets no variables from" in apply_copy()
    cluster.flowctl("--environment", "pr-1", "secret", "set", "vault/bank", stdin="sandbox")
    assert stored_length() == 0

    (project / ".env.pr-1").write_text("STRIPE_KEY=sandbox")
    apply_copy()
    until(lambda: stored_length() == len("sandbox"), "the copy has its own key")
    cluster.flowctl("--environment", "pr-1", "stop", "tasks")


def test_an_export_of_an_earlier_release_keeps_its_hidden_values(cluster, project, former):
    exported = cluster.flowctl("export", "former")
    assert "shop:***@db" in exported
    assert cluster.flowctl("call", "former/p.f", "1") == f"{len(PLANTED['former'])}\n"

    renamed = exported.replace("network: former", "network: other")
    assert "is hidden by ***" in cluster.invoke("apply", "-", stdin=renamed).stderr
    plan = cluster.invoke("plan", "-", stdin=exported)
    assert ("env-p-API_TOKEN" in plan.stdout, leaks({"plan": plan.stdout})) == (True, [])


def test_no_place_shows_a_secret(cluster, project, former, tmp_path):
    password = PLANTED["argument"]
    calls = [
        send(cluster, "tasks.spill"),
        send(cluster, "tasks.log_in", user="ann", password=password, note=PLANTED["stored"]),
        send(cluster, "tasks.log_in", user="ann", password=password, needs="/missing"),
        send(cluster, "tasks.guarded", user="ann", password=password),
        cluster.flowctl("-q", "send", "former/p.f", "1").strip(),
    ]
    until(lambda: {status_of(cluster, id_) for id_ in calls} == {"finished", "failed"}, "all end")
    cluster.flowctl("pause", "vault/idle.later")
    calls.append(cluster.flowctl("-q", "send", "vault/idle.later", json.dumps(password)).strip())

    places = change_variables(cluster, tmp_path / "plan")
    cluster.flowctl("library", "add", "new", "former/p")
    cluster.flowctl("copy", "network", "former", "twin")
    names = {
        "call": calls,
        "run": calls[3:4],
        "network": ["vault", "former", "twin"],
        "processor": ["vault/idle", "former/p"],
        "socket": ["vault/tasks.log_in", "former/p.f"],
        "queue": ["vault.idle.later", "vault.tasks.log_in.dead"],
        "version": ["former@1", "vault@2"],
        "change": [str(entry["id"]) for entry in cluster.json("history")["items"]],
    }
    places |= payload_markers.try_commands(cluster.env, names)
    for entry in ("old", "new"):
        for form in ("table", "json"):
            places[f"library {entry} {form}"] = cluster.flowctl(
                "library", "show", entry, "-o", form
            )
    places |= payload_markers.log_files(cluster.settings.paths.logs)

    api = Api(cluster)
    try:
        places |= payload_markers.read_routes(api, "", payload_markers.route_paths(api, names))
    finally:
        api.stop()

    # A dump is a backup: it has the waiting messages, and what earlier releases have stored.
    dumps = {place: places.pop(place) for place in list(places) if place.startswith("db ")}
    assert {leak.split()[0] for leak in leaks(dumps)} <= {"argument", "former", "former-url"}
    assert "north" in places["export"]
    assert leaks(places) == []


def change_variables(cluster, plan):
    """Change a token by a command and by a saved plan; return what that has printed and written."""
    assignment = f"API_TOKEN={PLANTED['changed']}"
    runs = {"update": cluster.invoke("update", "processor", "vault/idle", "--env", assignment)}

    declare(PLANTED["planned"])
    runs["plan"] = cluster.invoke("plan", "vault:app", "--out", str(plan), "-o", "json")
    runs["apply"] = cluster.invoke("apply", "--plan", str(plan))
    runs["export"] = cluster.invoke("export", "vault")
    assert [run.stderr for run in runs.values() if run.returncode] == []
    assert stat.S_IMODE(plan.stat().st_mode) == 0o600
    until(lambda: call(cluster, "lengths")[0] == len(PLANTED["planned"]), "the plan has its effect")

    printed = {name: run.stdout + run.stderr for name, run in runs.items()}
    return printed | {"the saved plan": plan.read_text()}
