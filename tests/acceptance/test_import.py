"""Networks that were written for PYFI: their recipes run the processors unchanged."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.acceptance.network_driver import Stage
from tests.support.cluster import Cluster
from tests.support.cluster_fixtures import start_cluster
from tests.support.needs import SERVERS, need_program

STEPS = '''\
"""Functions in the convention of PYFI's processors."""


def parcel(number, *args, plugs={}, output={}, **kwargs):
    output["parcel"] = number
    return {"number": number or 7, "grams": 100 * (number or 7)}


def stamp(number, *args, plugs={}, output={}, **kwargs):
    return {"cents": 85}


def label(parcel, stamp, *args, plugs={}, output={}, **kwargs):
    return {**parcel, **stamp}


def sort(parcel, *args, plugs={}, output={}, **kwargs):
    if parcel["grams"] > 1000:
        raise ValueError("too heavy")
    plugs["letter" if parcel["grams"] < 500 else "box"] = parcel


def deliver(parcel, *args, plugs={}, output={}, **kwargs):
    return parcel["number"]


def refuse(error, *args, plugs={}, output={}, **kwargs):
    return error["message"]
'''
BY_NODE = """\
version: '1.0'
network:
  name: labels
  queues:
    labels.parcels: {message_ttl: 600000, durable: true}
  nodes:
    one:
      hostname: a1
      agents:
        agent1:
          processors:
            desk:
              gitrepo: 'file://REPO#egg=post'
              module: post.steps
              cpus: 1
              sockets:
                post.steps.parcel:
                  queue: {name: labels.parcels}
                  task: {function: {name: parcel}}
                post.steps.stamp:
                  queue: {name: labels.stamps}
                  task: {function: {name: stamp}}
    two:
      hostname: a2
      agents:
        agent1:
          processors:
            printer:
              gitrepo: 'file://REPO#egg=post'
              module: post.steps
              sockets:
                post.steps.label:
                  queue: {name: labels.labels}
                  task: {function: {name: label, arguments: true, resetonexecute: true}}
  deployments:
    desk.d2: {processor: desk, hostname: a2, cpus: 2}
  plugs:
    parcel: {source: post.steps.parcel, target: post.steps.label, argument: parcel}
    stamp: {source: post.steps.stamp, target: post.steps.label, argument: stamp}
"""
BY_SCHEDULER = """\
network:
  name: sorting
  scheduler: {name: s1, strategy: BALANCED}
  processors:
    source:
      gitrepo: 'file://REPO#egg=post'
      module: post.steps
      beat: true
      cpus: 1
      sockets:
        post.steps.parcel: {interval: 1, task: {function: {name: parcel}}}
    sorter:
      gitrepo: 'file://REPO#egg=post'
      module: post.steps
      cpus: 2
      sockets:
        post.steps.sort: {task: {function: {name: sort}}}
        post.steps.deliver: {task: {function: {name: deliver}}}
        post.steps.refuse: {task: {function: {name: refuse}}}
  plugs:
    read: {source: post.steps.parcel, target: post.steps.sort}
    letter: {source: post.steps.sort, target: post.steps.deliver}
    box: {source: post.steps.sort, target: post.steps.deliver}
    failed: {type: ERROR, source: post.steps.sort, target: post.steps.refuse}
"""
ODD = """\
network:
  name: odd
  queues:
  processors:
    a:
      gitrepo: 'file://REPO#egg=post'
      commit:
      module: post.steps
      workers: 1
      sockets:
        post.steps.deliver: {task: {function: {name: deliver}}}
  plugs:
    self: {enabled: false, source: post.steps.deliver, target: post.steps.deliver}
    wrong: {source: post.steps.deliver, target: post.steps.deliver, argument: color}
work:
jobs:
executions:
"""


@pytest.fixture(scope="module")
def repository(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a git repository with the processors."""
    need_program("git", SERVERS)
    folder = tmp_path_factory.mktemp("git") / "post.git"
    (folder / "post").mkdir(parents=True)
    (folder / "post" / "__init__.py").touch()
    (folder / "post" / "steps.py").write_text(STEPS)
    who = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    for words in (("init", "-q", "-b", "main"), ("add", "."), (*who, "commit", "-qm", "Add steps")):
        subprocess.run(["git", "-C", str(folder), *words], check=True, timeout=60)
    return folder


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, agents=2, slots=6)


def recipe(cluster: Cluster, repository: Path, description: str) -> Path:
    """Convert a description as a person does, and return the recipe."""
    file, saved = cluster.home / "pyfi.yaml", cluster.home / "recipe.yaml"
    file.write_text(description.replace("REPO", str(repository)))
    cluster.flowctl("import", str(file), "--output", str(saved))
    return saved


def locally(cluster: Cluster, file: Path, *inputs: str) -> dict[str, list[object]]:
    """Run a recipe in one process and return its results by socket."""
    given = [word for text in inputs for word in ("--input", text)]
    done = cluster.invoke("run", str(file), "--local", *given, "-o", "json")
    results: dict[str, list[object]] = json.loads(done.stdout)["results"]
    return results


def apply(cluster: Cluster, file: Path) -> None:
    cluster.flowctl("apply", str(file), "-y", "--wait", "--timeout", "180s")


def test_an_argument_from_each_of_two_plugs(cluster: Cluster, repository: Path) -> None:
    file = recipe(cluster, repository, BY_NODE)
    label = {"number": 3, "grams": 300, "cents": 85}
    given = ("desk.parcel=3", "desk.stamp=3")
    assert locally(cluster, file, *given) == {"printer.label": [label]}
    apply(cluster, file)
    with cluster.control() as control:
        places = {(item.processor, item.agent) for item in control.store.fleet.deployments()}
        assert places == {("desk", "a1"), ("desk", "a2"), ("printer", "a2")}
        net = Stage(cluster, control, "labels")
        net.send("desk.parcel", [3, 4])
        net.send("desk.stamp", [3, 4])
        calls = net.wait_for_finished("printer.label", 2)
        found = sorted(value["number"] for value in net.values([call.id for call in calls]))
        assert found == [3, 4]


def test_values_for_single_plugs_errors_and_a_schedule(cluster: Cluster, repository: Path) -> None:
    file = recipe(cluster, repository, BY_SCHEDULER)
    given = [f"sorter.sort={json.dumps({'number': n, 'grams': 100 * n})}" for n in (2, 8, 12)]
    found = locally(cluster, file, *given)
    assert sorted(found["sorter.deliver"]) == [2, 8]
    assert found["sorter.refuse"] == ["too heavy"]
    apply(cluster, file)
    with cluster.control() as control:
        net = Stage(cluster, control, "sorting")
        box, *_ = net.wait_for_finished("sorter.deliver", 1)  # the schedule has sent a parcel
        assert (box.plug, net.value(box.id)) == ("box", 7)


def test_unsupported_sections(cluster: Cluster, repository: Path) -> None:
    file = recipe(cluster, repository, ODD)
    assert locally(cluster, file, 'a.deliver={"number": 5}') == {"a.deliver": [5]}
    apply(cluster, file)
    assert json.loads(cluster.flowctl("-n", "odd", "call", "a.deliver", '{"number": 6}')) == 6


def test_import_changes_nothing_else(cluster: Cluster, repository: Path) -> None:
    before = cluster.flowctl("ls", "networks", "-o", "name")
    description = cluster.home / "other.yaml"
    text = ODD.replace("name: odd", "name: other").replace("REPO", str(repository))
    description.write_text(text)
    refused = cluster.invoke("import", str(description), "--output", str(description))
    assert (refused.returncode, "is the description itself" in refused.stderr) == (2, True)
    printed = cluster.flowctl("import", "-", "-o", "json", stdin=description.read_text())
    assert json.loads(printed)["network"] == "other"
    for verb in ("plan", "apply", "diff", "run"):
        refused = cluster.invoke(verb, str(description))
        assert refused.returncode == 10
        assert f"flowctl import {description}" in refused.stderr
    assert cluster.flowctl("ls", "networks", "-o", "name") == before
