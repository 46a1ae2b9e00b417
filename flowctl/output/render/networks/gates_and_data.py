"""Tables of gates and of the objects of data processors.

A gate holds its messages while it is closed. A data processor sends named objects, without running
a function.
"""

from functools import partial

from flowctl.output.render.basics.table import Field, attributes, build

GATES = (
    *attributes("name network gate"),
    Field("waiting", right=True),
    Field("status"),
)
OBJECTS = (
    Field("name", title="OBJECT"),
    Field("socket"),
)
gates = partial(build, "gates", GATES)

objects = partial(build, "objects", OBJECTS)
