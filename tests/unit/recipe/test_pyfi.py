"""Network descriptions for PYFI and the recipes that they become."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import Join, JoinMode, NetworkSpec, PlugKind, SourceKind
from flowctl.recipe.load.parse import parse
from flowctl.recipe.pyfi.convert import convert

BAKERY = """\
version: '1.0'
network:
  name: bakery
  scheduler: {name: night, strategy: EFFICIENT}
  queues:
    bakery.dough: {message_ttl: 90000, max_length: 40, durable: yes}
    bakery.spare: {expires: 60}
  processors:
    oven:
      gitrepo: git+https://ana:secret@example.org/bakery.git#egg=bakery&subdirectory=src
      commit: 4f2a91c
      branch: main
      module: bakery.steps
      workers: 3
      beat: yes
      sockets:
        bakery.steps.bake:
          interval: 45
          queue: {name: bakery.dough}
          task: {function: {name: bake}}
        bakery.steps.pair:
          queue: {name: bakery.pair}
          task: {function: {name: pair, arguments: true, resetonexecute: false}}
        bakery.steps.burnt:
          task: {function: {name: burnt}}
  plugs:
    big: {source: bakery.steps.bake, target: bakery.steps.pair, argument: left}
    small: {source: bakery.steps.bake, target: bakery.steps.pair, argument: left}
    smoke: {type: ERROR, source: bakery.steps.bake, target: bakery.steps.burnt}
    old: {enabled: no, source: bakery.steps.burnt, target: bakery.steps.pair}
jobs: {nightly: {cron: '0 3 * * *'}}
work:
"""
MILL = """\
network:
  name: mill
  nodes:
    west:
      hostname: mill1
      clean: false
      ini: /etc/mill.ini
      ssh: {user: miller, key: /keys/mill}
      path: /opt/mill
      agents:
        a:
          parameters: {pool: 2}
          processors:
            grind: &grind
              gitrepo: /srv/git/mill.git
              module: mill.steps
              cpus: 2
              sockets: {mill.steps.grind: {interval: 10, task: {function: {name: grind}}}}
            sift:
              gitrepo: /srv/git/mill.git
              module: mill.steps
              sockets: {mill.steps.sift: {task: {function: {name: sift}}}}
    east:
      hostname: mill2
      enabled: false
      agents: {a: {processors: {grind: *grind}}}
  deployments:
    more.sift: {processor: sift, hostname: mill2, cpus: 4}
    lost: {processor: weigh, hostname: mill2}
  plugs:
    down: {source: mill.steps.grind, target: mill.steps.sift}
    up: {source: mill.steps.sift, target: mill.steps.grind}
"""


def recipe(text: str) -> tuple[NetworkSpec, str, list[str]]:
    """Convert a description; return the network, the text of the recipe, and the remarks."""
    found = convert(text, source="/etc/flows/pyfi.yaml")
    return parse(found.text), found.text, [str(remark) for remark in found.remarks]


def line_of(text: str, part: str) -> int:
    return next(number for number, line in enumerate(text.splitlines(), 1) if part in line)


def test_processors_sockets_and_queues_keep_their_settings() -> None:
    spec, text, remarks = recipe(BAKERY)
    (oven,) = spec.processors
    assert (spec.name, spec.strategy, oven.name, oven.concurrency) == (
        "bakery",
        "EFFICIENT",
        "oven",
        3,
    )
    source = oven.source
    assert source.kind is SourceKind.GIT
    assert source.url == "https://example.org/bakery.git"
    assert (source.ref, source.path, source.module) == ("4f2a91c", "src", "bakery.steps")
    bake, burnt, pair = oven.sockets
    assert (bake.task, burnt.task, pair.task) == ("bake", "burnt", "pair")
    assert bake.schedule is not None
    assert (bake.schedule.every, bake.schedule.paused) == (45.0, False)
    assert (bake.queue.ttl, bake.queue.max_length) == (90_000.0, 40)
    assert pair.join == Join(mode=JoinMode.LATEST)
    assert "  # formerly queue bakery.dough\n" in text
    assert "secret" not in text + "".join(remarks)


@pytest.mark.parametrize(
    ("address", "kept"),
    [
        ("https://ghp_token@example.org/b.git", "https://example.org/b.git"),
        ("git+ssh://git@example.org/b.git", "ssh://git@example.org/b.git"),
        ("ssh://git:token@example.org/b.git", "ssh://git@example.org/b.git"),
    ],
)
def test_no_token_is_copied(address: str, kept: str) -> None:
    text = BAKERY.replace("git+https://ana:secret@example.org/bakery.git", address)
    spec, recipe_text, remarks = recipe(text)
    assert spec.processors[0].source.url == kept
    assert any("left out" in remark for remark in remarks) == ("token" in address)
    assert "token" not in recipe_text


def test_a_container_is_a_comment_that_becomes_a_key() -> None:
    image = "container_image: post/bake\n      container_version: 3\n      use_container: yes"
    _, text, remarks = recipe(BAKERY.replace("workers: 3", f"workers: 3\n      {image}"))
    assert any("runs without a container" in remark for remark in remarks)
    (oven,) = parse(text.replace("# container:", "container:")).processors
    assert oven.container.image == "post/bake:3"


def test_plugs_keep_the_names_that_the_code_writes_to() -> None:
    spec, text, _ = recipe(BAKERY)
    ends = {plug.name: (plug.source, plug.target, plug.kind, plug.argument) for plug in spec.plugs}
    assert ends == {
        "big": ("oven.bake", "oven.pair", PlugKind.RESULT, "left"),
        "small": ("oven.bake", "oven.pair", PlugKind.RESULT, "left"),
        "smoke": ("oven.bake", "oven.burnt", PlugKind.ERROR, ""),
    }
    assert "# - {from: oven.burnt, to: oven.pair, name: old} (disabled)\n" in text


def test_unsupported_setting_is_reported_with_its_line() -> None:
    _, _, remarks = recipe(BAKERY)
    found = {int(remark.partition(":")[0]): remark for remark in remarks}
    assert found.keys() == {
        line_of(BAKERY, part)
        for part in ("scheduler:", "message_ttl", "bakery.spare", "gitrepo", "old:", "jobs:")
    }
    assert "network.queues.bakery.spare.expires: has no equivalent" in found[7]


def test_processors_of_nodes_run_where_they_ran() -> None:
    spec, text, remarks = recipe(MILL)
    grind, sift = spec.processors
    assert (grind.concurrency, grind.host, sift.concurrency, sift.host) == (4, "", 5, "")
    places = {(item.processor, item.agent): item.concurrency for item in spec.deployments}
    assert places == {
        ("grind", "mill1"): 2, ("grind", "mill2"): 2, ("sift", "mill1"): 1, ("sift", "mill2"): 4,
    }  # fmt: skip
    (west, east) = spec.agents
    assert (west.name, west.ssh_user, west.ssh_key) == ("mill1", "miller", "/keys/mill")
    assert (west.path, east.name, east.enabled) == ("/opt/mill", "mill2", False)
    assert any('there is no processor "weigh"' in remark for remark in remarks)
    schedule = grind.sockets[0].schedule
    assert schedule is not None
    assert schedule.paused  # there is no `beat`
    assert "only with `beat: true`" in text


def test_a_processor_of_one_node_gets_its_host() -> None:
    text = MILL.partition("  deployments:")[0].replace("grind: *grind", "")
    spec, _, _ = recipe(text)
    assert [(item.host, item.concurrency) for item in spec.processors] == [
        ("mill1", 2),
        ("mill1", 1),
    ]
    assert spec.deployments == ()


def test_plugs_may_close_a_cycle() -> None:
    spec, text, _ = recipe(MILL)
    assert {plug.name: plug.allow_cycle for plug in spec.plugs} == {"down": False, "up": True}
    assert "  # closes a cycle\n" in text


def test_of_duplicate_keys_the_last_is_used_as_by_pyfi() -> None:
    spec, _, remarks = recipe(BAKERY.replace("workers: 3", "workers: 3\n      workers: 5"))
    assert spec.processors[0].concurrency == 5
    (remark,) = [remark for remark in remarks if "duplicate" in remark]
    assert remark.startswith("15:7: ")
    assert remark.endswith('duplicate key "workers" (the first is in line 14; the last is used)')


def test_names_that_recipes_do_not_allow_are_changed() -> None:
    text = BAKERY.replace("name: bakery\n", 'name: "my bakery\\n# x"\n').replace(" big:", " 1.big:")
    spec, recipe_text, remarks = recipe(text)
    assert spec.name == "my-bakery-x"
    assert 'formerly "my bakery # x"\n' in recipe_text
    assert {plug.name for plug in spec.plugs} == {"n1-big", "small", "smoke"}
    assert any('plugs["1.big"] must use plugs["n1-big"]' in remark for remark in remarks)


@pytest.mark.parametrize("empty", ["", " {}", " null"])
def test_empty_sections_are_ignored(empty: str) -> None:
    names = ("queues", "nodes", "deployments", "plugs", "scheduler")
    lines = [f"  {name}:{empty}" for name in names]
    text = "\n".join(["network:", "  name: calm", *lines, "work:", f"executions:{empty}"])
    spec, _, remarks = recipe(text)
    assert (spec, remarks) == (NetworkSpec(name="calm"), [])


def test_a_network_without_a_name_gets_one() -> None:
    spec, _, (remark,) = recipe("network:\n  processors:\n")
    assert spec.name == "imported"
    assert remark == '1:1: network: the network has no name (it is called "imported" now)'


def test_an_invalid_value_is_reported_at_its_place() -> None:
    text = BAKERY.replace("git+https://", "http://")
    with pytest.raises(RecipeError) as raised:
        convert(text, source="pyfi.yaml")
    (problem,) = raised.value.problems
    assert problem.line == line_of(BAKERY, "    oven:")
    assert 'git over "http" is not allowed' in problem.message


def test_a_recipe_is_not_converted() -> None:
    with pytest.raises(RecipeError) as raised:
        convert("version: 1\nnetwork: shop\n", source="recipe.yaml")
    assert "not a description for PYFI" in str(raised.value.problems[0])


def test_a_description_is_not_a_recipe() -> None:
    with pytest.raises(RecipeError) as raised:
        parse(MILL, source="flows/pyfi.yaml")
    (problem,) = raised.value.problems
    assert (problem.line, problem.column) == (1, 1)
    assert problem.remedy == "convert it: flowctl import flows/pyfi.yaml"


@pytest.mark.parametrize("task", ["{function: do_work}", "do_work", "{function: {name: do_work}}"])
def test_a_task_may_name_its_function_directly(task: str) -> None:
    processor = f"{{module: jobs, sockets: {{entry: {{queue: q1, task: {task}}}}}}}"
    agents = f"{{a1: {{processors: {{worker: {processor}}}}}}}"
    text = f"network: {{name: old, nodes: {{one: {{hostname: one, agents: {agents}}}}}}}"
    assert "entry: do_work" in convert(text, source="old.yaml").text


def test_arguments_are_paired_by_arrival() -> None:
    spec, _, _ = recipe(BAKERY.replace("resetonexecute: false", "resetonexecute: true"))
    joins = {socket.name: socket.join for item in spec.processors for socket in item.sockets}
    assert (joins["pair"], joins["bake"]) == (Join(by_arrival=True), Join())
