"""Starts hosts for trials by hand: `python -m tests.bare_hosts h1 h2 h3`. Ctrl-C destroys them.

A host that shuts down, as after `sudo reboot`, boots again.
"""

import shlex
import sys
import time
from contextlib import closing, suppress

from tests.bare_hosts.machines import ADMIN, HOSTS, Site


def main(names: list[str]) -> None:
    if not set(names) <= set(HOSTS):
        sys.exit(f"the hosts are called {', '.join(HOSTS)}")
    with closing(Site()) as site, suppress(KeyboardInterrupt):
        site.start(*names)
        settings = [f"{key}={value}" for key, value in site.engine.environ.items()]
        print(f"export {shlex.join(settings)}")
        print(f"podman exec -it {ADMIN} bash    # has flowctl, ssh and the folder {site.shared}")
        sys.stdout.flush()
        while True:
            ended = site.engine.run("ps", "--filter=status=exited", "--format={{.Names}}")
            for name in ended.split():
                site.power_on(name)
            time.sleep(2)


main(sys.argv[1:])
