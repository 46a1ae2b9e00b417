"""Ray Serve with `serve.batch`; runs in an environment of its own: `on_ray_serve.py COUNT SIZE`."""

import asyncio
import json
import os
import sys
import tempfile
import time

from on_ray import ray  # with its settings
from ray import serve

COUNT, SIZE = map(int, sys.argv[1:])


# Its manual advises at least as many ongoing requests as a batch has; the default is 5.
@serve.deployment(max_ongoing_requests=4 * SIZE, logging_config={"enable_access_log": False})
class Model:
    @serve.batch(max_batch_size=SIZE, batch_wait_timeout_s=0.01)
    async def __call__(self, values):
        await asyncio.to_thread(time.sleep, 0.02 + 0.0001 * len(values))
        return values


async def send(handle, count):
    values = iter(range(count))

    async def caller():
        for value in values:
            assert await handle.remote(value) == value

    began = time.perf_counter()
    await asyncio.gather(*(caller() for _ in range(4 * SIZE)))
    return count / (time.perf_counter() - began)


async def measure(handle):
    await send(handle, 4 * SIZE)
    return await send(handle, COUNT)


with tempfile.TemporaryDirectory(prefix="ray", dir="/tmp") as folder:  # short, for its sockets
    os.environ["HOME"] = folder  # for its token
    options = {"include_dashboard": False, "log_to_driver": False, "_temp_dir": folder}
    with ray.init(address="local", num_cpus=2, **options):
        serve.start(proxy_location="Disabled")
        print(json.dumps(asyncio.run(measure(serve.run(Model.bind(), route_prefix=None)))))
