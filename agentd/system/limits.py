"""Limits of other processes."""

import sys
from contextlib import suppress

from flowctl.base.system.platforms import warn_unenforced

if sys.platform == "linux":
    import resource

    def limit_file_size(pid: int, size: int) -> None:
        """Limit the bytes of each file that a process writes."""
        hard = resource.getrlimit(resource.RLIMIT_FSIZE)[1]
        most = size if hard == resource.RLIM_INFINITY else min(size, hard)
        with suppress(ProcessLookupError):  # it has ended already
            resource.prlimit(pid, resource.RLIMIT_FSIZE, (most, most))

else:

    def limit_file_size(pid: int, size: int) -> None:
        """Warn that the files of a process have no limit."""
        warn_unenforced("the size limit for the files of git and installers")
