"""Functions receive secrets, and their values appear nowhere else."""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import pytest

from tests.acceptance.network_driver import Stage, stage
from tests.support.cluster import Cluster
from tests.support.command import Command

CODE = '''
import hashlib, logging, os, subprocess, sys

def digest(_):
    """Return what proves that the value is known, without the value."""
    return hashlib.sha256(os.environ["API_KEY"].encode()).hexdigest()

def reveal(_):
    key = os.environ["API_KEY"]
    print("whole", key)
    sys.stdout.write("half " + key[:7])
    sys.stdout.flush()
    sys.stdout.write(key[7:] + "\\n")
    logging.warning("logged %s", key)
    subprocess.run(["sh", "-c", 'echo "child $API_KEY"'], check=True)
    raise ValueError(f"refused {key}")
'''
FIRST = "sk_live_first_8f1c\nsecond line: 4eC39HqL"
SECOND = "sk_live_second_77ab"


@pytest.fixture(scope="module")
def shop(cluster: Cluster) -> Iterator[Stage]:
    """`pay` uses a secret that has no value yet, `other` uses none."""
    with stage(cluster, "shop") as net:
        env = {"API_KEY": {"secret": "api-key"}}
        file = net.write(
            {
                "pay": net.code_processor(CODE, "digest", "reveal", env=env),
                "other": net.code_processor("def step(n): return n", "step"),
            }
        )
        applied = cluster.invoke("apply", str(file), "-y")
        assert "secret shop/api-key has no value: flowctl secret set shop/api-key" in applied.stderr
        yield net


def set_secret(shop: Stage, value: str) -> None:
    shop.cluster.flowctl("secret", "set", "shop/api-key", "--wait", stdin=f"{value}\n")


def digest(shop: Stage) -> object:
    return json.loads(shop.command("call", "pay.digest", "null"))


def digest_of(value: str) -> str:
    return sha256(value.encode()).hexdigest()


def await_error(shop: Stage, part: str) -> None:
    shop.until_processor("pay", lambda found: part in found.error, f"reports {part}")
    assert part in shop.command("why", "pay")


def read_files(top: Path) -> dict[Path, bytes]:
    """Return the contents of all files below a folder, in which daemons replace and delete some."""
    contents = {}
    for folder, _, names in os.walk(top):
        for path in (Path(folder, name) for name in names):
            with suppress(FileNotFoundError):
                if path.is_file():
                    contents[path] = path.read_bytes()
    return contents


def test_calls_wait_until_the_secret_has_a_value(shop: Stage) -> None:
    await_error(shop, 'secret "api-key" has no value; flowctl secret set shop/api-key')
    waiting = shop.send("pay.digest", [None])
    set_secret(shop, FIRST)
    assert shop.values(waiting) == [digest_of(FIRST)]


def test_a_new_value_replaces_only_the_executors_that_use_it(shop: Stage) -> None:
    set_secret(shop, FIRST)
    mine, others = shop.until_executors("pay", 1), shop.until_executors("other", 1)
    set_secret(shop, SECOND)
    assert digest(shop) == digest_of(SECOND)
    assert shop.until_executors("pay", 1) != mine
    assert shop.executors("other") == others


def test_secret_value_is_never_exposed(shop: Stage) -> None:
    cluster = shop.cluster
    for value in (FIRST, SECOND):
        set_secret(shop, value)
        (call_id,) = shop.send("pay.reveal", [None])
        call = shop.wait_for_end([call_id])[call_id]
        assert call.failure is not None
        assert call.failure.message == "refused ***"
        printed = shop.command("show", "call", call_id)
        for line in ("whole ***", "half ***", "logged ***", "child ***"):
            assert line in printed
    outputs = [
        cluster.flowctl(*words)
        for words in (
            ("secret", "ls", "-o", "json"),
            ("ls", "processors", "-o", "json"),
            ("show", "processor", "pay", "-o", "json"),
            ("export", "shop"),
            ("history", "-o", "json"),
            ("events", "-o", "json"),
            ("logs", "pay"),
            ("db", "dump"),
        )
    ]
    files = read_files(cluster.home)
    assert any(path.name.startswith("state.db") for path in files)
    contents = [*(text.encode() for text in outputs), *files.values()]
    for part in (*FIRST.splitlines(), SECOND):
        assert [content for content in contents if part.encode() in content] == []
    assert "secret api-key set" in cluster.flowctl("history")


def test_a_listing_has_names_and_users(shop: Stage) -> None:
    set_secret(shop, FIRST)
    (item,) = shop.cluster.json("secret", "ls")["items"]  # type: ignore[index]
    assert (item["name"], item["network"], item["used_by"]) == ("api-key", "shop", ["pay"])


def test_a_secret_in_use_is_deleted_only_by_force(shop: Stage) -> None:
    set_secret(shop, FIRST)
    refused = shop.cluster.invoke("secret", "rm", "shop/api-key")
    assert refused.returncode != 0
    assert "secret shop/api-key is used by 1 processor: pay" in refused.stderr
    shop.cluster.flowctl("secret", "rm", "shop/api-key", "--force")
    await_error(shop, 'secret "api-key" has no value')
    set_secret(shop, SECOND)
    assert digest(shop) == digest_of(SECOND)


def test_a_host_without_the_key_reports_it(shop: Stage) -> None:
    set_secret(shop, FIRST)
    file = shop.cluster.settings.secret_keys
    keys = file.read_text()
    assert file.stat().st_mode & 0o777 == 0o600
    shop.cluster.flowctl("secret", "new-key")
    added = file.read_text()
    assert added.startswith(keys)
    file.write_text(keys)
    shop.cluster.flowctl("secret", "set", "shop/api-key", stdin=SECOND)
    await_error(shop, f"{file} does not contain key")
    file.write_text(added)
    shop.command("restart", "pay", "--wait")
    assert digest(shop) == digest_of(SECOND)


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ("", "the value is empty"),
        ("key", "fewer than 4 characters"),
        ("key\0abc", "NUL"),
        ("x" * 70_000, "70,000 bytes"),
    ],
)
def test_values_that_cannot_be_used_or_masked_are_refused(
    shop: Stage, value: str, problem: str
) -> None:
    done = shop.cluster.invoke("secret", "set", "shop/other", stdin=value)
    assert done.returncode != 0
    assert problem in done.stderr


@pytest.mark.parametrize("options", [["--local"], []])
def test_a_private_run_takes_secrets_from_variables(
    tmp_path: Path, fresh: Command, options: list[str]
) -> None:
    recipe = tmp_path / "recipe.yaml"
    env = {"API_KEY": {"secret": "api-key"}}
    pay = {"source": {"code": CODE}, "sockets": {"digest": "digest"}, "env": env}
    recipe.write_text(json.dumps({"network": "shop", "processors": {"pay": pay}}))
    refused = fresh("run", str(recipe), *options)
    assert refused.code != 0
    assert 'secret "api-key" has no value in this run' in refused.err
    assert "set the environment variable API_KEY" in refused.err
    answer = fresh("run", str(recipe), *options, API_KEY=SECOND)
    assert digest_of(SECOND) in answer.out, answer
