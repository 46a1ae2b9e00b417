"""What a worker does differently for each kind of application.

`interface.py` has the methods, with the behaviour for an `App`. Other packages get an
implementation from `registry.py`. `agentd/runtime/application.py` is the counterpart for executors.
"""
