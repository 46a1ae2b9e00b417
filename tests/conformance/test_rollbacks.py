"""A rollback keeps what operators have changed, and brings back the variables of the old code."""

import json
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from agentd.execution.variables import executor_variables
from flowctl.errors import Conflict, Refused
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.services.networks import applying, recipe_reading, restoring, undo, versions
from tests.conformance.test_state_rollouts import NEW, OLD, apply, assignment, connect, deployed
from tests.support.advice import run_command

pytestmark = pytest.mark.slow


@pytest.fixture
def me(store, state_url, tmp_path) -> Iterator[Control]:
    with connect(state_url, tmp_path) as control:
        yield deployed(control.for_user("cli"))


def command(control, line):
    code, output = run_command(control.for_user("cli"), line.split())
    assert code == 0, output
    return output


def processor(control):
    return control.store.flows.processor("p", "n").spec


def latest(control):
    return versions.list_versions(control, "n", limit=1)[0]


@pytest.mark.parametrize("verb", ["restore n@2", "restore n/p@2", "undo"])
def test_a_rollback_undoes_only_the_fields_of_the_release(me, verb):
    apply(me, OLD, timeout="5s", env={"ZONE": "north", "MODE": "a"})
    apply(me, NEW, timeout="9s", concurrency=2, env={"ZONE": "north", "MODE": "b"})
    release = latest(me)
    command(me, "scale n/p=7")
    command(me, "update processor n/p --env ZONE=south --env MODE=b -y")

    command(me, f"undo {release.id} -y" if verb == "undo" else f"{verb} -y")
    spec = processor(me)
    assert (spec.source.code, spec.timeout, spec.concurrency) == (OLD, 5, 7)
    assert spec.env == {"ZONE": "south", "MODE": "a"}
    assert versions.spec(me, versions.VersionAddress("n", "", 3)).processors[0].concurrency == 2


def test_a_restore_without_a_release_undoes_the_changes_of_operators(me):
    before = processor(me)
    command(me, "scale n/p=7")
    restoring.restore(me, "n@1")
    assert processor(me) == before


@pytest.mark.parametrize("line", ["restore n@2 -y", "undo -y"])
def test_a_change_that_was_undone_keeps_no_value_of_the_release(me, line):
    apply(me, OLD, timeout="5s")
    apply(me, NEW, timeout="9s")
    command(me, "update processor n/p --timeout 20s -y")
    command(me, "undo -y")

    command(me, line)
    assert processor(me).timeout == 5


def test_the_plan_names_what_stays_and_a_later_release_still_prevents_an_undo(me):
    apply(me, NEW)
    release = latest(me)
    command(me, "scale n/p=7")
    assert restoring.plan(me, "n@1").warnings == (
        "changed since, and kept: concurrency of processor p",
    )

    apply(me, f"{NEW}\n# third")
    with pytest.raises(Conflict):
        undo.undo(me, release.id)


class Shop:
    """Releases with an env file; the first has the version 2."""

    def __init__(self, control, folder):
        self.control, self.file, self.releases = control, folder / ".env", 0

    def release(self, **variables):
        self.releases += 1
        self.file.write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
        apply(self.control, f"{OLD}\n# {self.releases}", env_file=str(self.file))

    def release_password(self, place, value):
        """Release DB_PASSWORD in a `file`, in `env`, as a `named` secret, or `plain` as 0.9.0 did."""
        if place == "file":
            return self.release(DB_PASSWORD=value)
        if place == "named":
            secret_values.set_value(self.control, "n/db", value)
            value = {"secret": "db"}

        self.releases += 1
        keys = {"source": {"code": f"{OLD}\n# {self.releases}"}, "sockets": {"f": {}}}
        document = {"network": "n", "processors": {"p": keys | {"env": {"DB_PASSWORD": value}}}}
        recipe = recipe_reading.parse_recipe(json.dumps(document), "n.yaml", self.file.parent)
        recipe = replace(recipe, keeps_variables=place == "plain")
        return applying.apply(self.control, *applying.plan(self.control, [recipe]))

    @property
    def variables(self):
        key_file = str(self.control.settings.secret_keys)
        return executor_variables(assignment(self.control), key_file).values


@pytest.fixture
def shop(me, tmp_path):
    secret_values.new_key(me)
    return Shop(me, tmp_path)


@pytest.mark.parametrize("line", ["restore n@2 -y", "undo -y"])
def test_removed_variables_return_and_others_keep_todays_values(shop, line):
    shop.release(BANK_URL="one", MAIL_TOKEN="unchanged", DB_PASSWORD="first")
    shop.release(BANK_ENDPOINT="two", DB_PASSWORD="second")
    command(shop.control, line)

    today = {"BANK_ENDPOINT": "two", "DB_PASSWORD": "second"}
    assert shop.variables == today | {"BANK_URL": "one", "MAIL_TOKEN": "unchanged"}
    assert len(secret_values.list_secrets(shop.control, "n")) == 1

    restored = latest(shop.control).version
    shop.release(DB_PASSWORD="third")
    assert shop.variables == {"DB_PASSWORD": "third"}
    restoring.restore(shop.control, f"n@{restored}")
    assert (shop.variables["BANK_URL"], shop.variables["DB_PASSWORD"]) == ("one", "third")


def test_a_renamed_secret_has_the_value_to_which_it_was_rotated(shop):
    shop.release(BANK_PASSWORD="first", ZONE="north")
    shop.release(BANK_TOKEN="first", ZONE="north")
    shop.release(BANK_TOKEN="second", ZONE="north")
    restoring.restore(shop.control, "n@2")
    assert shop.variables["BANK_PASSWORD"] == "second"


def test_a_secret_that_may_have_been_rotated_stops_the_rollback(shop):
    shop.release(BANK_PASSWORD="first")
    shop.release(BANK_TOKEN="second")
    with pytest.raises(Refused, match=r"needs BANK_PASSWORD.* has BANK_TOKEN"):
        restoring.plan(shop.control, "n@2")

    command(shop.control, "update processor n/p --env BANK_PASSWORD=second -y")
    restoring.restore(shop.control, "n@2")
    assert shop.variables["BANK_PASSWORD"] == "second"


@pytest.mark.parametrize("lines", [["restore n@2"], ["undo", "redo", "undo"]], ids=" ".join)
@pytest.mark.parametrize("places", ["file env", "env named", "plain env", "plain plain"])
def test_a_secret_keeps_its_value_if_it_was_rotated_in_another_place(shop, places, lines):
    for place, value in zip(places.split(), ("first", "second"), strict=True):
        shop.release_password(place, value)

    for line in lines:
        command(shop.control, f"{line} -y")
        assert shop.variables == {"DB_PASSWORD": "second"}
    assert processor(shop.control).source.code == f"{OLD}\n# 1"


@pytest.mark.parametrize(("place", "verb"), [("env", "restore"), ("plain", "undo")])
def test_a_secret_that_has_moved_into_a_file_stops_the_rollback(shop, place, verb):
    shop.release_password(place, "first")
    shop.release_password("file", "second")
    line = "restore n@2 -y" if verb == "restore" else f"undo {latest(shop.control).id} -y"
    code, output = run_command(shop.control.for_user("cli"), line.split())
    assert (code, "needs DB_PASSWORD" in output) == (5, True)

    command(shop.control, "update processor n/p --env DB_PASSWORD=second -y")
    command(shop.control, line)
    assert shop.variables == {"DB_PASSWORD": "second"}


def test_a_removed_secret_that_an_earlier_release_kept_in_the_version_returns(shop):
    shop.release_password("plain", "first")
    apply(shop.control, NEW)
    restoring.restore(shop.control, "n@2")
    assert shop.variables == {"DB_PASSWORD": "first"}


def test_former_values_get_a_new_key_and_end_with_their_secret(shop):
    shop.release(BANK_URL="one")
    shop.release(BANK_ENDPOINT="two")
    secret_values.new_key(shop.control)
    secret_values.reencrypt(shop.control)
    restoring.restore(shop.control, "n@2")
    assert shop.variables["BANK_URL"] == "one"

    secrets = shop.control.store.secrets
    assert len({secret.key_id for secret in secrets.list_with_former("n")}) == 1
    secrets.delete("n", secrets.list_secrets("n")[0].name)
    assert secrets.list_with_former("n") == []


def test_a_deleted_secret_stops_the_rollback(shop):
    me = shop.control
    secret_values.set_value(me, "n/bank", "first")
    apply(me, NEW, env={"BANK": {"secret": "bank"}})
    apply(me, OLD)
    me.store.secrets.delete("n", "bank")
    with pytest.raises(Refused, match="would need BANK"):
        restoring.plan(me, "n@2")
