"""Operations on the cluster, one module for each kind of object, used by all interfaces and daemons."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
