"""The nightly backups of installed hosts, and the recovery of a cluster from one."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
