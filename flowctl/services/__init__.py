"""Operations on the cluster, used by all interfaces and daemons.

There is one module for each kind of object.
"""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
