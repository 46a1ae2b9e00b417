"""A running processor gets a further task, whose code is in a new upload of its project."""

import json

import psutil

from tests.support.cluster_fixtures import start_cluster
from tests.support.freezing import freeze


def write_project(folder, tasks):
    code = "".join(f"def {task}(value):\n    return '{task}'\n" for task in tasks)
    (folder / "project" / "shop.py").write_text(code)
    processor = {
        "source": {"project": "project", "module": "shop"},
        "sockets": {task: task for task in tasks},
    }
    recipe = {"version": 1, "network": "shop", "processors": {"p": processor}}
    (folder / "shop.yaml").write_text(json.dumps(recipe))
    return str(folder / "shop.yaml")


def test_calls_of_a_new_task_wait_until_its_project_is_built(request, tmp_path):
    (tmp_path / "project").mkdir()
    (tmp_path / "home").mkdir()
    cluster = start_cluster(request, home=tmp_path / "home")
    cluster.flowctl("apply", write_project(tmp_path, ["pay"]), "--wait")
    with cluster.control() as control:
        agent = psutil.Process(control.store.fleet.agent("a1").pid)
    freeze(agent.pid)  # so that the worker learns of the task first
    try:
        cluster.flowctl("apply", write_project(tmp_path, ["pay", "ship"]), "-y")
        call = cluster.flowctl("send", "p.ship", "1").strip()
        early = cluster.invoke("result", call, "--wait", "--timeout", "2")
    finally:
        agent.resume()
    assert "failed" not in early.stderr
    assert cluster.flowctl("result", call, "--wait", "--timeout", "180").strip() == '"ship"'
