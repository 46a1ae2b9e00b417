"""Ray in the race; runs in an environment of its own: `on_ray.py VERB COUNT [PROCESSES]`.

The program that sends calls owns them and their results, so it starts the cluster, too.
"""

import json
import os
import sys
import tempfile
import time

# Read at the import: no reports to the makers, and no address but the loopback.
os.environ |= {"RAY_USAGE_STATS_ENABLED": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}

import passing
import ray
import work
from ray._private.node import Node

# Even without dashboard and reports, that server queries the metadata addresses of clouds.
assert callable(Node.start_api_server)
Node.start_api_server = lambda *_, **__: None

mark, first, second, through, more = map(
    ray.remote, (work.mark, work.first, work.second, work.through, work.more)
)


@ray.remote
def total(*values):
    return work.total(values)


def send(count):
    ray.get([mark.remote(number) for number in range(count)])


def flows(count):
    ray.get([second.remote(first.remote(number)) for number in range(count)])


def trips(count):
    took = []
    for number in range(count + 10):
        began = time.perf_counter()
        ray.get(mark.remote(number), timeout=60)
        took.append(time.perf_counter() - began)
    print(json.dumps(took[10:]))


def wide(count):
    time_canvas(lambda: total.remote(*[through.remote(number) for number in range(count)]), count)


def deep(count):
    def chain():
        value = 0
        for _ in range(count):
            value = more.remote(value)
        return value

    time_canvas(chain, count)


def large(size):
    """Pass bytes from one worker process to another."""
    first, second = (ray.remote(passing.Steps).remote() for _ in range(2))
    for count in (1, size):
        took = ray.get(second.take.remote(first.make.remote(count)), timeout=300)
    print(json.dumps(took))


def time_canvas(canvas, count):
    ray.get(mark.remote(0), timeout=60)
    began = time.perf_counter()
    assert ray.get(canvas(), timeout=300) == count
    print(json.dumps(time.perf_counter() - began))


def main(verb, count, processes="1"):
    with tempfile.TemporaryDirectory(prefix="ray", dir="/tmp") as folder:  # short, for its sockets
        os.environ["HOME"] = folder  # for its token
        options = {"include_dashboard": False, "log_to_driver": False, "_temp_dir": folder}
        with ray.init(address="local", num_cpus=int(processes), **options):
            {item.__name__: item for item in (send, flows, trips, wide, deep, large)}[verb](
                int(count)
            )


if __name__ == "__main__":
    main(*sys.argv[1:])
